"""`metactl pki`: the authority of a cluster, and the certificates of its processes and people. It asks no cluster."""

from datetime import timedelta
from pathlib import Path
from typing import get_args

import click

from groundwork.core.errors import BadInput
from groundwork.runtime.config import Role, TlsConfig
from groundwork.runtime.confirming import confirm
from groundwork.runtime.host_audit import audited
from metactl.access_token import VARIABLE
from metactl.commands.operate import DURATION

DAYS, DAYS_RANGE = 825, click.IntRange(1, 36_500)
TOKEN_DAYS_MAX = 90  # nobody can take one back
HOSTS_FOLDER = "/etc/metasrv/tls"
ONLY_ONCE = "copy it too, where there is none yet. One that is there may have a second authority in it: keep that"
folder_option = click.option(
    "--folder", type=click.Path(file_okay=False, path_type=Path), default="tls", show_default=True,
    help="Where the authority and all that it signs are.",
)  # fmt: skip
days_option = click.option("--days", type=DAYS_RANGE, default=DAYS, show_default=True, help="How long it is good.")


@click.group()
def pki() -> None:
    """Make the certificates of a cluster: its authority, then those of hosts and people."""


@pki.command()
@folder_option
def authority(folder: Path) -> None:
    """Make the authority that signs all others."""
    from metactl.pki import Authority  # its library takes a while to load

    with audited(f"make an authority in {folder}"):
        Authority.begin(folder)
    click.echo(
        f"{folder}/authority.key signs whoever may join the cluster: keep it on a machine that is none of the hosts"
    )


@pki.command()
@click.argument("host")
@click.argument("node_ids", nargs=-1, metavar="[NODE_ID]...")
@click.option(
    "--frontend", "frontends", multiple=True, metavar="NODE_ID", help="A frontend on HOST. All others are nodes."
)
@click.option("--also", multiple=True, metavar="HOST", help="Another name or address under which others reach HOST.")
@folder_option
@days_option
def host(
    host: str, node_ids: tuple[str, ...], frontends: tuple[str, ...], also: tuple[str, ...], folder: Path, days: int
) -> None:
    """Sign for the processes on HOST: one certificate for each NODE_ID."""
    from metactl.pki import Authority

    roles: dict[str, Role] = dict.fromkeys(node_ids, "node")
    roles.update(dict.fromkeys(frontends, "frontend"))
    if not roles:
        raise BadInput("NODE_ID", f"name the processes on {host}")
    with audited(f"sign certificates for {', '.join(roles)} on {host}"):
        signing = Authority(folder)
        made = signing.issue(roles, [host, *also], days)
    click.echo(f"{_files(made)}: copy them to {HOSTS_FOLDER} on {host}. Only the account of its program may read a key")
    click.echo(f"{made[0].authority}: {ONLY_ONCE}")
    _warn(signing.why_shorter(made))


@pki.command()
@click.argument("name")
@click.argument("role", type=click.Choice([role for role in get_args(Role) if role not in ("frontend", "node")]))
@folder_option
@days_option
def person(name: str, role: Role, folder: Path, days: int) -> None:
    """Sign for somebody who uses metactl.

    A reader may look, an operator may also move regions and pause, and an administrator may do everything.
    """
    from metactl.pki import Authority

    with audited(f"sign a certificate for {name}, with the role {role}"):
        signing = Authority(folder)
        (made,) = signing.issue({name: role}, [], days)
    _warn(signing.why_shorter([made]))
    click.echo(f"{made.authority}: {ONLY_ONCE}")
    click.echo(f"{_files([made])}: for {name} alone, whose shell names them to metactl:")
    for option, path in (("CERTIFICATE", made.certificate), ("KEY", made.key), ("AUTHORITY", made.authority)):
        click.echo(f"export METASRV_TLS_{option}={Path(path).resolve()}")


@pki.command()
@click.argument("name")
@click.argument("role", type=click.Choice([role for role in get_args(Role) if role != "node"]))
@folder_option
@click.option("--for", "for_ms", type=DURATION, default="1d", show_default=True, help="How long it is good.")
def token(name: str, role: Role, folder: Path, for_ms: int) -> None:
    """Print an access token: one line that lets a script or a guest in, in the place of three files.

    metactl reads it from METASRV_ACCESS_TOKEN.
    """
    from metactl.pki import Authority

    if not 1_000 <= for_ms <= TOKEN_DAYS_MAX * 86_400_000:
        raise BadInput(
            "--for", f"an access token is good for 1s to {TOKEN_DAYS_MAX}d: `metactl pki person` signs for longer"
        )
    with audited(f"sign an access token for {name}, with the role {role}"):
        made, until = Authority(folder).token(name, role, timedelta(milliseconds=for_ms))
    click.echo(made)
    click.echo(f"whoever has this in {VARIABLE} has the role {role} until {until:%Y-%m-%d %H:%M:%S} UTC", err=True)


@pki.command()
@click.argument("names", nargs=-1, metavar="[NAME]...")
@folder_option
@click.option("--days", type=DAYS_RANGE, help="How long it is good. [default: as long as the old one was]")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def renew(names: tuple[str, ...], folder: Path, days: int | None, yes: bool) -> None:
    """Sign anew for each NAME, or for all: a new key and certificate in the place of the old ones."""
    from metactl.pki import Authority

    signing = Authority(folder)
    whose = names or signing.names()
    if not whose:
        raise BadInput("NAME", f"there is no certificate in {folder}")
    signing.check_renewable(whose)
    plan = f"replace the key and the certificate of {', '.join(whose)} in {folder}"
    confirm(yes, plan)
    with audited(plan):
        made = signing.renew(whose, days)
    click.echo(f"{_files(made)}: copy each to where the old one is")
    _warn(signing.why_shorter(made))


def _warn(what: str) -> None:
    if what:
        click.echo(what, err=True)


def _files(made: list[TlsConfig]) -> str:
    """What has to be copied."""
    return ", ".join(path for one in made for path in (one.certificate, one.key))


COMMANDS = (pki,)

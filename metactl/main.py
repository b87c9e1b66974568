"""`metactl`: look at a cluster, change it, run one on this machine, and drill it.

Exit codes: 0 done, 1 the drill found a loss or the operator said no, 2 bad input or refused, 3 metasrv is unreachable.
"""

import errno
import io
import os
import sys
from typing import Any, NoReturn

import click

from groundwork.core.errors import BadInput, ForeignCluster, MetasrvError, Refused
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.extras import brought_by
from groundwork.runtime.folder import broken
from groundwork.runtime.names import keep_look_ups_short
from metactl import access_token
from metactl.asking import DEADLINE_S, Unreachable
from metactl.slips import check_given

with brought_by("metactl"):
    from metactl.commands import (
        again,
        backup,
        cost,
        dashboard,
        doctor,
        drill,
        export,
        local,
        look,
        meta,
        operate,
        pki,
        proof,
        restore,
        users,
        webhook,
    )
    from metactl.context import Settings
    from metactl.render import harmless

EXIT_FAILED = 1
EXIT_BAD_INPUT = 2
EXIT_UNREACHABLE = 3
EXIT_INTERRUPTED = 130
OF_FILES = {  # what is wrong with a file or a folder that somebody named, and what helps
    errno.EACCES: "name a place where this account may write, or use the account that owns this one",
    errno.EPERM: "name a place where this account may write, or use the account that owns this one",
    errno.EROFS: "name a place on a disk that can be written to",
    errno.ENOENT: "name another place",
    errno.ENOTDIR: "name another place",
    errno.ENOSPC: "make room there, and type the same again",
    errno.EDQUOT: "make room there, and type the same again",
}


class Metactl(click.Group):
    """The group of all commands: turns our typed errors into one line and an exit code."""

    def resolve_command(self, ctx: click.Context, args: list[str]) -> Any:
        """The command that is named, unless there is a slip in what follows it."""
        if not ctx.resilient_parsing:  # as for a shell that completes
            check_given(ctx, self, args)
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command."""
        try:
            with brought_by("all"):  # the local cluster and the demo load what they need when they are asked for
                return super().invoke(ctx)
        except (BadInput, Refused, ForeignCluster) as error:
            _end(str(error), EXIT_BAD_INPUT)
        except Unreachable as error:
            _end(str(error), EXIT_UNREACHABLE)
        except MetasrvError as error:
            _end(str(error), EXIT_FAILED)
        except OSError as error:
            if error.errno not in OF_FILES:
                _end(broken(error), EXIT_FAILED)
            _end(f"{error.filename or 'a file'}: {error.strerror}: {OF_FILES[error.errno]}", EXIT_BAD_INPUT)
        except UnicodeEncodeError as error:
            if error.encoding != "utf-8":
                raise
            _end("an argument or a variable of the environment is not UTF-8: write it in that encoding", EXIT_BAD_INPUT)
        except KeyboardInterrupt as error:
            _end(f"interrupted: {str(error) or 'everything that was started here is ended'}", EXIT_INTERRUPTED)


def _fit_output(is_json: bool) -> None:
    """A name may have signs that the terminal's encoding lacks. People see their numbers, and JSON is always UTF-8."""
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding.lower() != "utf-8":
        sys.stdout.reconfigure(encoding="utf-8" if is_json else None, errors="backslashreplace")


def _end(message: str, code: int) -> NoReturn:
    click.echo(f"error: {harmless(message)}", err=True)
    sys.exit(code)


@click.group(cls=Metactl, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@click.option("--metasrv", envvar="METASRV_ADDR", default="", metavar="ADDR[,ADDR]", help="Replicas to ask.")
@click.option("--cluster-id", envvar="METASRV_CLUSTER_ID", default="", help="Refuse to talk to any other cluster.")
@click.option("-o", "--output", type=click.Choice(["table", "json"]), default="table", help="For people or programs.")
@click.option("--deadline", "deadline_s", type=click.FloatRange(0.1, 600), default=DEADLINE_S, show_default=True,
              help="Seconds to wait for an answer.")  # fmt: skip
@click.option("--tls-certificate", envvar="METASRV_TLS_CERTIFICATE", default="",
              help="PEM file; with --tls-key and --tls-authority.")  # fmt: skip
@click.option("--tls-key", envvar="METASRV_TLS_KEY", default="", help="PEM file.")
@click.option("--tls-authority", envvar="METASRV_TLS_AUTHORITY", default="", help="PEM file.")
@click.version_option(package_name="metasrv")
@click.pass_context
def cli(ctx: click.Context, metasrv: str, cluster_id: str, output: str, deadline_s: float, tls_certificate: str,
        tls_key: str, tls_authority: str) -> None:  # fmt: skip
    """Operate a metasrv cluster: look at it, move its regions, explain it, and drill it.

    An access token in METASRV_ACCESS_TOKEN takes the place of the three files of TLS.

    Shell completion: eval "$(_METACTL_COMPLETE=bash_source metactl)"
    """
    _fit_output(is_json=output == "json" or ctx.invoked_subcommand == "audit")
    given = (tls_certificate, tls_key, tls_authority)
    if any(given) and not all(given):
        raise BadInput("--tls-certificate", "certificate, key and authority go together")
    tls = TlsConfig(*given) if all(given) else None
    token = os.environ.get(access_token.VARIABLE)  # never an option: all accounts of a host can read those
    if token and ctx.invoked_subcommand != "pki":  # which makes the next one when this one has ended
        if tls is not None:
            raise BadInput(access_token.VARIABLE, "a certificate is named too: unset this, or METASRV_TLS_*")
        tls = ctx.with_resource(access_token.opened(token))
    ctx.obj = Settings(metasrv, cluster_id, output, deadline_s, tls)


for _command in (
    *look.COMMANDS,
    *doctor.COMMANDS,
    *cost.COMMANDS,
    *operate.COMMANDS,
    *meta.COMMANDS,
    *again.COMMANDS,
    *dashboard.COMMANDS,
    *users.COMMANDS,
    *pki.COMMANDS,
    *webhook.COMMANDS,
    *backup.COMMANDS,
    *restore.COMMANDS,
    *proof.COMMANDS,
    *export.COMMANDS,
    *drill.COMMANDS,
    *local.COMMANDS,
):
    cli.add_command(_command)


def main() -> None:
    """The console script."""
    keep_look_ups_short()
    try:
        sys.exit(cli(prog_name="metactl", standalone_mode=False))
    except click.exceptions.NoArgsIsHelpError as error:
        click.echo(error.format_message(), err=True)
        sys.exit(EXIT_BAD_INPUT)
    except click.UsageError as error:
        command = error.ctx.command_path if error.ctx is not None else "metactl"
        _end(f"{error.format_message()} (see {command} --help)", EXIT_BAD_INPUT)
    except click.Abort:
        _end("nothing was changed", EXIT_FAILED)


if __name__ == "__main__":
    main()

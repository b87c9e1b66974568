"""`metactl backup schedule` and `metactl proof schedule`: they come by themselves, as units of systemd.

What is done to this machine is a shell script. So it can be read before, and carried out on another one.
"""

import os
import pwd
import shlex
import subprocess
import sys
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

import click
from msgspec import Struct

from groundwork.core.errors import BadInput, MetasrvError
from groundwork.runtime.confirming import confirm
from groundwork.runtime.disk import exists
from groundwork.runtime.host_audit import audited
from groundwork.runtime.mounts import check_mounted
from metactl import render
from metactl.access_token import VARIABLE, is_of_a_token
from metactl.backup_units import ACCOUNT, KEPT, PROOF, SETTINGS, STANDALONE, units
from metactl.commands.backup import as_json, backup, endpoint, rate, speed
from metactl.context import Settings, called, console, settings

FOLDER = "/etc/systemd/system"
RUNNING = "/run/systemd/system"  # is there where systemd runs, as sd_booted(3) has it
HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108 - from services, by the settings of their units
SHOWN = ("ActiveState", "InactiveEnterTimestamp", "NextElapseUSecRealtime", "Result", "StatusText", "UnitFileState")
OF_S3 = ("AWS_REGION", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3")  # these are about the store of the cluster, too
BACKUPS = {
    "nightly": ("metasrv-backup.timer",),
    "always": ("metasrv-backup.timer", "metasrv-backup-follow.service"),
    "off": (),
}
PROOFS = {"nightly": ("metasrv-proof.timer",), "off": ()}
printed = click.option("--print", "printed", is_flag=True, help="Show the script that does it, and stop.")
unasked = click.option("-y", "--yes", is_flag=True, help="Do not ask.")


class Scheduled(Struct, frozen=True):
    """A unit as systemd has it. Times are as systemd writes them."""

    unit: str
    on: bool
    last: str  # what became of its last run
    next: str


@backup.command()
@click.argument("when", type=click.Choice(list(BACKUPS)), required=False)
@click.argument("place", metavar="[PLACE]", default="")
@endpoint
@rate
@printed
@unasked
@click.pass_context
def schedule(
    ctx: click.Context, when: str | None, place: str, endpoint: str, rate: str, printed: bool, yes: bool
) -> None:
    """Have systemd take backups on this machine, the first one now. Without arguments, say how that stands.

    nightly: one at half past two, and old ones go. always: another one every ten seconds, too, with the log behind it.
    They ask the cluster that this command is told of.
    """
    speed(rate)
    for option in ("endpoint", "rate"):
        if not place and ctx.get_parameter_source(option) is click.core.ParameterSource.COMMANDLINE:
            raise BadInput(
                f"--{option}", "it counts only with a PLACE: name that, too, and the options that shall stay"
            )
    written = _written(settings(ctx), place, {"BACKUP_ENDPOINT": endpoint, "BACKUP_RATE": rate}) if place else ""
    _schedule(ctx, "backup", when, written, printed, yes)


@click.command("schedule")
@click.argument("when", type=click.Choice(list(PROOFS)), required=False)
@printed
@unasked
@click.pass_context
def schedule_proofs(ctx: click.Context, when: str | None, printed: bool, yes: bool) -> None:
    """Have systemd prove the backups of this machine each night, the first time now. Without WHEN, say how that stands.

    It opens the last backup, and reads the live cluster as it would be after the loss of each site.
    """
    _schedule(ctx, "proof", when, "", printed, yes)


def _written(mine: Settings, place: str, more: Mapping[str, str]) -> str:
    """What the units read: where backups are, and what this command was told of the cluster."""
    found = {
        "BACKUP_PLACE": place if place.startswith("s3://") else str(Path(place).absolute()),
        "METASRV_ADDR": mine.metasrv, "METASRV_CLUSTER_ID": mine.cluster_id,
        **{name: os.environ.get(name, "") for name in OF_S3}, **more,
    }  # fmt: skip
    if is_of_a_token(mine.tls):
        raise BadInput(VARIABLE, "an access token ends, and backups would end with it: name a certificate instead")
    if mine.tls is not None:
        for name in ("certificate", "key", "authority"):
            found[f"METASRV_TLS_{name.upper()}"] = str(Path(getattr(mine.tls, name)).absolute())
    return "".join(f"{name}={shlex.quote(value)}\n" for name, value in found.items() if value)


def _schedule(ctx: click.Context, kind: str, when: str | None, written: str, printed: bool, yes: bool) -> None:
    program, choices = Path(sys.executable).with_name("metactl"), BACKUPS if kind == "backup" else PROOFS
    if when is not None and printed:
        click.echo(_script(kind, choices[when], written, program), nl=False)
        return
    if not Path(RUNNING).is_dir():
        raise BadInput("systemd", "it does not run here: have cron, or whatever starts programs here, type"
                       " `metactl backup create PLACE` and `metactl proof PLACE --all` every night")  # fmt: skip
    if when is not None:
        _check(when, written, program)
        plan = _plan(kind, when, _place(written))
        confirm(yes, plan)
        with audited(plan):
            _carry_out(kind, _script(kind, choices[when], written, program))
    _say(ctx, {unit for units_on in choices.values() for unit in units_on})


def _plan(kind: str, when: str, place: str) -> str:
    """What would be done. The first run begins at once, and that of backups deletes old ones."""
    if when == "off":
        return f"end the {kind}s that this machine has scheduled"
    if kind == "proof":
        return f"prove the last backup in {place}, now and every night"
    often = "every night" if when == "nightly" else "all the time"
    return (
        f"take backups into {place}, now and {often}. Now and every night it would also delete those that are there, "
        f"except what `backup prune {KEPT}` keeps"
    )


def _check(when: str, written: str, program: Path) -> None:
    """Raises BadInput where services could not do it."""
    if os.geteuid():
        raise BadInput("account", f"only root changes services: type the same behind `sudo {called()}`")
    if when == "off":
        return
    if not written and not exists(Path(SETTINGS)):
        raise BadInput("PLACE", "no backups are scheduled here yet: begin by `metactl backup schedule nightly PLACE`")
    if written and "METASRV_ADDR=" not in written and not exists(Path(STANDALONE)):
        raise BadInput("--metasrv", "no cluster named, and no standalone is a service here: set METASRV_ADDR")
    if ACCOUNT not in {account.pw_name for account in pwd.getpwall()}:
        raise BadInput("account", f"services need one that is called {ACCOUNT}: `useradd --system --user-group"
                       f" --no-create-home --shell /usr/sbin/nologin {ACCOUNT}`")  # fmt: skip
    place = Path(_place(written))  # a bucket is no path that exists
    if place.is_absolute():
        check_mounted(place, "PLACE")
    may_write = ["runuser", "-u", ACCOUNT, "--", "test", "-d", str(place), "-a", "-w", str(place)]
    if exists(place) and subprocess.run(may_write, check=False).returncode:
        raise BadInput(
            "PLACE", f"{place} is no folder in which the account {ACCOUNT} may write: `chown {ACCOUNT}: {place}`"
        )
    for file in (program, Path(sys.executable).resolve()):
        if any(file.is_relative_to(folder) for folder in HIDDEN):
            raise BadInput(
                "metactl", f"services do not see {file}: put it elsewhere by `make install PREFIX=/opt/metasrv`"
            )


def _script(kind: str, on: Sequence[str], written: str, program: Path) -> str:
    """What is to be done, as root."""
    lines = ["set -e"]
    if written:
        place = _place(written)
        lines += [f"install -d {Path(SETTINGS).parent}", f"cat > {SETTINGS} <<'END'\n{written}END"]
        if not place.startswith("s3://"):
            folder = shlex.quote(place)
            lines.append(f"test -d {folder} || install -d -o {ACCOUNT} -g {ACCOUNT} {folder}")
    mine = units(str(program), _place(written))
    files = {name: text for name, text in mine.items() if name.startswith(f"metasrv-{kind}")}
    if written:
        files[PROOF] = mine[PROOF]  # it writes there, too
    lines += [f"cat > {FOLDER}/{name} <<'END'\n{text}END" for name, text in files.items()]
    off = [name for name, text in files.items() if "[Install]" in text and name not in on]
    lines += ["systemctl daemon-reload", *(f"systemctl disable --quiet --now {name}" for name in off)]
    if on:
        lines += [f"systemctl {verb} {' '.join(on)}" for verb in ("enable --quiet", "restart")]
        lines.append(f"systemctl start metasrv-{kind}")
    return "\n".join([*lines, ""])


def _carry_out(kind: str, script: str) -> None:
    """Raises MetasrvError with what a service said where its first run failed."""
    try:
        done = subprocess.run(["/bin/sh"], input=script, stderr=subprocess.PIPE, text=True, check=False)
    except KeyboardInterrupt:
        click.echo("what has begun goes on without this command", err=True)
        return
    if done.returncode and "Job for " not in done.stderr:
        raise MetasrvError(f"not scheduled: {done.stderr.strip()}")
    if done.returncode:
        services = [f"_SYSTEMD_UNIT={name}" for name in units() if name.startswith(f"metasrv-{kind}")]
        said = _output("journalctl", "--lines=1", "--output=cat", "--no-pager", *services)
        raise MetasrvError(f"it is scheduled, and its first run failed: {said.removeprefix('error: ')}")


def _output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()


def _say(ctx: click.Context, units_on: Collection[str]) -> None:
    found = [_stands(unit) for unit in sorted(units_on)]
    if settings(ctx).output == "json":
        click.echo(as_json(found))
        return
    rows = [(one.unit, "on" if one.on else "off", one.last, one.next) for one in found]
    console().print(render.grid(_place(), ["unit", "is", "last", "next"], rows))


def _place(written: str = "") -> str:
    """Where backups are, by these settings or by those that the units have; empty before the first schedule."""
    if not written and exists(Path(SETTINGS)):
        written = Path(SETTINGS).read_text()
    return "".join(line.partition("=")[2] for line in shlex.split(written) if line.startswith("BACKUP_PLACE="))


def _stands(unit: str) -> Scheduled:
    """How a timer or a service is, and what its last run came to."""
    timer, service = _shown(unit), _shown(unit.replace(".timer", ".service"))
    ended = service["InactiveEnterTimestamp"]
    if service["ActiveState"] != "inactive" and service["Result"] == "success":
        last = service["StatusText"] or "runs now"
    elif service["Result"] != "success":
        last = f"failed: journalctl -u {unit.partition('.')[0]} -n 5"
    else:
        last = f"done {ended}" if ended else ""
    return Scheduled(unit, timer["UnitFileState"] == "enabled", last, timer.get("NextElapseUSecRealtime", ""))


def _shown(unit: str) -> dict[str, str]:
    lines = _output("systemctl", "show", unit, f"--property={','.join(SHOWN)}").splitlines()
    return dict.fromkeys(SHOWN, "") | {name: value for name, _, value in (line.partition("=") for line in lines)}

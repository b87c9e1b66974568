"""`metactl backup` and `metactl restore`: to a second object store, and back."""

import asyncio
import logging
import re
import signal
import threading
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec
import uvloop

from groundwork.core.errors import BadInput, Damaged
from groundwork.core.words import counted
from groundwork.runtime.confirming import confirm
from groundwork.runtime.host_audit import audited
from metactl import render
from metactl.commands.operate import DURATION
from metactl.context import console, settings
from metactl.logs import logs_from
from metactl.progress import Line

if TYPE_CHECKING:
    from metactl.backups import Surroundings, World
    from metasrv_backup.core.documents import Record
    from metasrv_backup.core.ports import Progress
    from metasrv_backup.shelf import Shelf
    from metasrv_backup.taking import Taking

_SPEED = re.compile(r"(\d+)(KB|MB|GB)")
_UNITS = {"KB": 10**3, "MB": 10**6, "GB": 10**9}
NAMED_MAX = 20  # of the regions that are incomplete
EVERY_MS_MIN = 1_000
QUIET_S, CLOSE_S = 2.0, 58.0  # for workers to finish their files at the end: one may hang in a mount


def speed(text: str) -> int:
    """`50MB` in bytes. Raises BadInput."""
    found = _SPEED.fullmatch(text)
    if text and found is None:
        raise BadInput("--rate", f"{text!r} is not a number with a unit, for each second: 500KB, 50MB, 1GB")
    return int(found[1]) * _UNITS[found[2]] if found else 0


place = click.argument("place", metavar="PLACE")
number = click.argument("number", type=click.IntRange(1), required=False)
endpoint = click.option("--endpoint", envvar=["BACKUP_ENDPOINT", "AWS_ENDPOINT_URL"], default="", metavar="URL",
                        help="The S3 server of PLACE, where it is not that of AWS.")  # fmt: skip
config = click.option("--config", type=click.Path(dir_okay=False, path_type=Path), default=None,
                      help="Of a datanode or metasrv, for its object store. [default: that of this host]")  # fmt: skip
rate = click.option("--rate", envvar="BACKUP_RATE", default="", metavar="BYTES",
                    help="Copy no more in a second, such as 50MB.")  # fmt: skip


@click.group()
def backup() -> None:
    """Keep copies of all tables in PLACE: a directory, or s3://BUCKET/PREFIX."""


def run(work: Callable[["World"], Awaitable[None]], interrupted: str = "nothing was changed") -> None:
    """With what backups need, which is slow to load: the other commands do without.

    Who interrupts it is told what that means.
    """
    from metactl.backups import World

    async def main() -> None:
        world = World()
        try:
            await work(world)
        finally:
            closing = threading.Thread(target=world.workers.close, daemon=True)
            closing.start()
            closing.join(QUIET_S)
            if closing.is_alive():
                click.echo("ends within a minute: it waits for a file, and a disk or a mount may hang", err=True)
                closing.join(CLOSE_S)

    with logs_from(logging.ERROR):
        try:
            uvloop.run(main())
        except KeyboardInterrupt as error:
            raise KeyboardInterrupt(interrupted) from error
        finally:
            Line.end()


@backup.command()
@place
@endpoint
@config
@rate
@click.option("--no-sums", is_flag=True, help="Do not have datanodes read what changed, for `proof` to compare with.")
@click.pass_context
def create(ctx: click.Context, place: str, endpoint: str, config: Path | None, rate: str,
           no_sums: bool) -> None:  # fmt: skip
    """Take one. Writers go on; what an earlier backup has is not copied again."""
    bytes_a_second = speed(rate)

    async def work(world: "World") -> None:
        line, reasons = Line(), list[str]()

        def again(why: str) -> None:
            reasons.append(why)
            line.say(why)

        def told(now: "Progress") -> None:
            line.tell(f"{now.regions:,} of {now.of_regions:,} regions; copied {render.bytes_text(now.bytes)}")

        async with world.cluster(settings(ctx), config) as there:
            shelf = await world.shelf(place, endpoint, new=True)
            began_ms = world.clock.now_ms()
            record = await _taking(world, there, shelf, bytes_a_second, told, not no_sums, pinned=True).run(again)
            took = f"{(world.clock.now_ms() - began_ms) / 1000:,.1f} s in {len(reasons) + 1} attempts, and the last "
        line.end()
        _say(ctx, record, f"backup {record.number} is done: {_described(record, took if reasons else '')}")

    run(work, "the next backup goes on with what was copied")


def _taking(
    world: "World", there: "Surroundings", shelf: "Shelf", bytes_a_second: int, told: Callable[["Progress"], None],
    sums: bool, every: bool = True, pinned: bool = False,
) -> "Taking":  # fmt: skip
    from metactl.backups import KeptLogs, StoreLogs
    from metasrv_backup.kept_log import KeptLog
    from metasrv_backup.taking import Taking
    from metasrv_backup.traffic import Traffic

    traffic = Traffic(world.clock, bytes_a_second)
    return Taking(
        there.cluster,
        there.cluster_id,
        there.store,
        StoreLogs(there.lanes, world.workers),
        KeptLogs(KeptLog(shelf), world.workers),
        shelf,
        traffic,
        world.clock,
        world.workers,
        told,
        sums,
        every,
        pinned,
    )


@backup.command()
@place
@click.option("--every", "every_ms", type=DURATION, default="10s", show_default=True,
              help="From the beginning of one to that of the next.")  # fmt: skip
@endpoint
@config
@rate
@click.pass_context
def follow(ctx: click.Context, place: str, every_ms: int, endpoint: str, config: Path | None, rate: str) -> None:
    """Take one after the other, and copy the log.

    It goes on until it is ended, and copies each second what datanodes have added to their log since the last backup.
    All of the last hour stay, one of each hour of the last day, and one of each of 14 days, 8 weeks and 12 months.
    It deletes the others. Those of `backup create` it leaves to `backup prune`.
    """
    bytes_a_second = speed(rate)
    if every_ms < EVERY_MS_MIN:
        raise BadInput("--every", f"each one has datanodes write files: {EVERY_MS_MIN // 1000}s is the least")

    async def work(world: "World") -> None:
        from groundwork.runtime.systemd import kept_informed
        from metasrv_backup.archive import Archive
        from metasrv_backup.core.keeping import FOLLOWED
        from metasrv_backup.following import Following
        from metasrv_backup.traffic import Traffic

        line, why, late = Line(), "the first backup is being taken", False

        def begin(every: bool) -> "Taking":
            there.check()
            return _taking(world, there, shelf, bytes_a_second, lambda _: None, sums=False, every=every)

        def told(now: "Record | str") -> None:
            nonlocal why, late
            why = now if isinstance(now, str) else ""
            if isinstance(now, str):
                line.say(now)
            else:
                line.tell(f"backup {now.number} is {'incomplete' if now.incomplete else 'done'}: {_described(now)}")
                before, late = late, now.ended_ms - now.began_ms > every_ms
                if late and not before:
                    line.say(f"backup {now.number} took {_took(now)}, which is longer than --every")

        async with kept_informed(lambda: why, lambda: None), world.cluster(settings(ctx), config) as there:
            shelf = await world.shelf(place, endpoint, new=True)
            traffic = Traffic(world.clock, bytes_a_second)
            archive = Archive(there.cluster, there.store, there.lanes, shelf, traffic, world.clock)
            following = Following(begin, shelf, archive, there.cluster, world.clock, told)
            await following.run_until(_first_sigterm(), FOLLOWED, every_ms)

    run(work, "from now on no backups are taken here")


def _first_sigterm() -> asyncio.Event:
    """The second one ends the process at once: its end may wait for a mount that hangs."""
    stop, loop = asyncio.Event(), asyncio.get_running_loop()

    def heard() -> None:
        loop.remove_signal_handler(signal.SIGTERM)
        stop.set()

    loop.add_signal_handler(signal.SIGTERM, heard)
    return stop


@backup.command("list")
@place
@endpoint
@click.pass_context
def list_(ctx: click.Context, place: str, endpoint: str) -> None:
    """Those that are there."""

    async def work(world: "World") -> None:
        from metactl.backup_views import listing
        from metactl.views import age

        records = await (await world.shelf(place, endpoint)).records()
        if not records:
            raise BadInput("backup", f"there is none in {place}")
        if settings(ctx).output == "json":
            click.echo(as_json(records))
            return
        console().print(listing(records))
        console().print(f"the last one is {age((world.clock.wall_ms() - records[-1].ended_ms) / 1000)} old")

    run(work)


@backup.command()
@place
@number
@endpoint
@click.pass_context
def show(ctx: click.Context, place: str, number: int | None, endpoint: str) -> None:
    """What is in a backup: in that one, or in the last."""

    async def work(world: "World") -> None:
        from metactl.backup_views import tables_in, views_in
        from metasrv_backup.core.returning import incomplete, moment, returns

        shelf = await world.shelf(place, endpoint)
        record = await shelf.record(number)
        contents = await shelf.contents(record)
        if settings(ctx).output == "json":
            click.echo(as_json(contents))
            return
        console().print(
            f"backup {record.number} of {moment(record.began_ms)} UTC, of cluster {record.cluster_id}: {_has(record)}",
            tables_in(returns(contents)),
            *views_in(contents),
        )
        say_incomplete(incomplete(returns(contents)))

    run(work)


@backup.command()
@place
@number
@endpoint
@rate
@click.pass_context
def verify(ctx: click.Context, place: str, number: int | None, endpoint: str, rate: str) -> None:
    """Read every file of a backup, the last one unless told, and say which are missing or altered.

    Without a NUMBER it also reads the log that `backup follow` has copied.
    """
    bytes_a_second = speed(rate)

    async def work(world: "World") -> None:
        from metasrv_backup.checking import check_log, damage
        from metasrv_backup.core.returning import incomplete, returns
        from metasrv_backup.traffic import Traffic

        shelf = await world.shelf(place, endpoint)
        record = await shelf.record(number)
        line, traffic = Line(), Traffic(world.clock, bytes_a_second)
        contents = await shelf.contents(record)
        found = await damage(
            shelf, contents, traffic, world.workers,
            lambda read: line.tell(f"read {render.bytes_text(read)} of {render.bytes_text(record.bytes)}"),
        )  # fmt: skip
        line.end()
        if found:
            await shelf.record(record.number)  # raises where it was pruned meanwhile, which is no damage
            lost = "; ".join(f"{name}: {', '.join(files)}" for name, files in found.items())
            raise Damaged(
                f"backup {record.number} cannot bring back {len(found)} of {record.tables} tables: {lost}."
                " The others can be restored, each by --table. `metactl proof` marks these files, and then"
                " `metactl backup create` replaces those that the cluster still has"
            )
        _say(ctx, record, f"every file of backup {record.number} is whole: {_has(record)}")
        say_incomplete(incomplete(returns(contents)), err=settings(ctx).output == "json")
        if number is None:
            log = await check_log(
                shelf, traffic, world.workers,
                lambda read: line.tell(f"read {counted(read, 'object')} of the copied log"),
            )  # fmt: skip
            line.end()
            if log.damaged:
                raise Damaged(log.complaint())
            if log.objects:
                said = f"the copied log is whole: {counted(log.objects, 'object')}"
                click.echo(said, err=settings(ctx).output == "json")

    run(work)


@backup.command()
@place
@click.option("--last", type=click.IntRange(1), default=7, show_default=True, help="So many of the last stay.")
@click.option("--days", type=click.IntRange(0), default=0, help="And the last one of so many days,")
@click.option("--weeks", type=click.IntRange(0), default=0, help="of so many weeks,")
@click.option("--months", type=click.IntRange(0), default=0, help="and of so many months, by UTC.")
@click.option("--recent", is_flag=True, help="And all of the last hour, and one of each hour of the last day.")
@endpoint
@click.option("--dry-run", is_flag=True, help="Show the plan and stop.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@click.pass_context
def prune(ctx: click.Context, place: str, last: int, days: int, weeks: int, months: int, recent: bool,
          endpoint: str, dry_run: bool, yes: bool) -> None:  # fmt: skip
    """Give up old backups by a rule, with the files that no other one needs."""

    async def work(world: "World") -> None:
        from metasrv_backup.core.keeping import Rule, staying
        from metasrv_backup.pruning import bytes_freed, going_of, prune

        shelf = await world.shelf(place, endpoint, changes=not dry_run)
        records = await shelf.records()
        if not records:
            raise BadInput("backup", f"there is none in {place}")
        numbers = staying(records, Rule(last, days, weeks, months, recent), world.clock.wall_ms())
        say = partial(click.echo, err=True)
        going = await going_of(shelf, records, numbers, say)
        size = await bytes_freed(shelf, records, going, say)
        said = ", ".join(str(record.number) for record in going) or "none"
        plan = f"backups that go: {said}; {len(records) - len(going)} stay; {render.bytes_text(size)} become free"
        in_json = settings(ctx).output == "json"
        click.echo(f"plan: {plan}", err=in_json)
        click.echo("also to go: files that no backup needs, and log that no moment of the last hour needs", err=in_json)
        if not dry_run:
            confirm(yes)
            if records[-1] not in await shelf.records():  # the disk may have been changed during the question
                raise BadInput("PLACE", f"{place} has other backups by now, so nothing was deleted: type it again")
            with audited(plan):
                deleted = await prune(shelf, going, world.clock.wall_ms())
                click.echo(f"done: deleted {counted(deleted, 'file')}", err=in_json)
        if in_json:
            click.echo(as_json({"done": not dry_run, "going": [record.number for record in going], "bytes": size}))

    run(work, "the next time it goes on")


def _say(ctx: click.Context, record: "Record", text: str) -> None:
    click.echo(as_json(record) if settings(ctx).output == "json" else text)


def as_json(value: object) -> str:
    return render.harmless_json(msgspec.json.format(msgspec.json.encode(value)).decode())


def _has(record: "Record") -> str:
    has = f"{counted(record.tables, 'table')} with {counted(record.rows, 'row')}, {render.bytes_text(record.bytes)}"
    return f"{has} in {counted(record.files, 'file')}"


def _described(record: "Record", in_all: str = "") -> str:
    copied = render.bytes_text(record.copied_bytes)
    lacking = f"; incomplete: {counted(record.incomplete, 'region')}, and `metactl backup show` says why"
    said = f"{_has(record)}, of which {copied} were new; it took {in_all}{_took(record)}"
    return said + lacking if record.incomplete else said


def say_incomplete(regions: Sequence[str], err: bool = False) -> None:
    """Name the regions of which a backup has only the beginning, or the first of them."""
    for region in regions[:NAMED_MAX]:
        click.echo(f"incomplete: {region}", err=err)
    if len(regions) > NAMED_MAX:
        click.echo(f"incomplete: and {len(regions) - NAMED_MAX:,} more; -o json has all", err=err)


def _took(record: "Record") -> str:
    return f"{(record.ended_ms - record.began_ms) / 1000:,.1f} s"


COMMANDS = (backup,)

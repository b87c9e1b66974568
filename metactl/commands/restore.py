"""`metactl restore`: what backups are for."""

import shlex
from collections.abc import Sequence
from datetime import UTC
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from groundwork.core.errors import BadInput, Damaged
from groundwork.core.iso_times import iso_time
from groundwork.core.words import counted
from groundwork.runtime.confirming import confirm
from metactl import render
from metactl.commands.backup import (
    as_json,
    config,
    endpoint,
    number,
    place,
    rate,
    run,
    say_incomplete,
    speed,
)
from metactl.commands.operate import Form
from metactl.context import settings
from metactl.progress import Line
from metasrv.core.replicated.audit import listed

if TYPE_CHECKING:
    from metactl.backups import KeptLogs, Surroundings, World
    from metasrv_backup.core.documents import Record
    from metasrv_backup.core.returning import Return
    from metasrv_backup.shelf import Shelf


def wall_ms(text: str) -> int:
    """`2026-12-17 09:00:00`, and perhaps a zone, in milliseconds. Raises BadInput."""
    try:
        found = iso_time(text)
    except ValueError as error:
        raise BadInput("--to", f"{text!r} is no moment: write 2026-12-17 09:00:00, or with a zone +01:00") from error
    return int((found if found.tzinfo else found.replace(tzinfo=UTC)).timestamp() * 1000)


@click.command()
@place
@number
@click.option("--to", "to_ms", type=Form("MOMENT", wall_ms), default=None,
              help="As it was then: '2026-12-17 09:00:00', in UTC unless a zone follows. With a NUMBER, the log"
              " behind that backup comes back up to then.")  # fmt: skip
@click.option("--table", "tables", multiple=True, metavar="NAME",
              help="That one alone, beside those that are there. May be repeated.")  # fmt: skip
@click.option("--database", default="", metavar="NAME", help="All tables of that one, beside those that are there.")
@click.option("--as", "new_name", default="", metavar="NAME", help="Another name for that table, or that database.")
@endpoint
@config
@rate
@click.option("--dry-run", is_flag=True, help="Show the plan and stop.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@click.pass_context
def restore(ctx: click.Context, place: str, number: int | None, to_ms: int | None,
            tables: tuple[str, ...], database: str, new_name: str, endpoint: str, config: Path | None, rate: str,
            dry_run: bool, yes: bool) -> None:  # fmt: skip
    """Bring a backup back, the last one unless told: all of it into an empty cluster, or some tables, or a database."""
    bytes_a_second, in_json = speed(rate), settings(ctx).output == "json"
    _check_choice(tables, database, new_name)

    async def work(world: "World") -> None:
        from metasrv_backup.core.returning import expired, incomplete, of_database, returns
        from metasrv_backup.restoring import Restored, Restoring
        from metasrv_backup.traffic import Traffic

        line = Line()

        def told(now: Restored) -> None:
            done, all_of = render.bytes_text(now.bytes), render.bytes_text(now.of_bytes)
            line.tell(f"{now.tables:,} of {now.of_tables:,} tables serve; {done} of {all_of}")

        shelf = await world.shelf(place, endpoint)
        record, as_of_ms, newest_ms, log, aside = await _chosen(world, shelf, number, to_ms)
        contents = await shelf.contents(record)
        if database:
            contents = of_database(contents, database, new_name)
        wanted, databases = returns(contents, tables, new_name), () if tables else contents.databases
        await _check_files(shelf, record, wanted)
        async with world.cluster(settings(ctx), config) as there:
            restoring = Restoring(
                there.cluster, there.store, shelf, record, log, Traffic(world.clock, bytes_a_second), world.workers,
                told, to_ms,
            )  # fmt: skip
            goes_on = await restoring.check(wanted, databases, whole=not tables and not database)
            if not goes_on:
                _check_room(wanted, await world.workers.run(there.room))
            behind = ", and the log behind them" if log else ""
            said = f"{_described(wanted)}{behind}, {_as_of(record, as_of_ms, newest_ms, to_ms)}"
            click.echo(f"plan: {said}, into cluster {there.cluster_id}", err=in_json)
            if log or as_of_ms > record.ended_ms:
                click.echo(_catalog_of(record), err=in_json)
            if goes_on:  # a trial would copy what is there already once more, and room may be what it ran out of
                click.echo("it goes on where it was interrupted", err=in_json)
            else:
                takes = render.duration_text(await _copying_ms(world, shelf, there, wanted, bytes_a_second))
                click.echo(_how_long(takes, len(wanted), log is not None), err=in_json)
            say_incomplete([*aside, *incomplete(wanted)], err=in_json)
            _say_expired(expired(wanted, record.began_ms, world.clock.wall_ms()), err=in_json)
            plan = {"done": False, "backup": record.number, "as_of_ms": as_of_ms, "tables": len(wanted)}
            if dry_run:
                return _answer(in_json, plan, [*aside, *incomplete(wanted)])
            confirm(yes)
            began_ms = world.clock.now_ms()
            await restoring.run(wanted, databases)
        line.end()
        took_s = (world.clock.now_ms() - began_ms) / 1000
        click.echo(f"done in {took_s:,.1f} s: {_came_back(len(wanted), restoring.earlier)}", err=in_json)
        missing = list(dict.fromkeys([*aside, *incomplete(wanted), *restoring.lacking]))
        say_incomplete(missing, err=in_json)
        return _answer(in_json, {**plan, "done": True}, missing)

    run(work, "type the same again, and it goes on")


def _check_choice(tables: Sequence[str], database: str, new_name: str) -> None:
    """Raises BadInput."""
    if tables and database:
        raise BadInput("--table", "names a table by itself, as DATABASE/NAME outside of public: leave --database out")
    if new_name and len(tables) != 1 and not database:
        raise BadInput("--as", "is another name for one table or database: say which by --table or --database")


def _answer(in_json: bool, said: dict[str, Any], incomplete: list[str]) -> None:
    if in_json:
        click.echo(as_json({**said, "incomplete": incomplete}))


def _came_back(wanted: int, earlier: list[str]) -> str:
    """Those of an earlier attempt may have been renamed or changed since, so they do not count as restored now."""
    said = f"{counted(wanted - len(earlier), 'table')} came back"
    if not earlier:
        return said
    return (
        f"{said}. An earlier attempt had brought back {listed(sorted(earlier))}: nothing was changed there now. To have"
        " such a table once more, restore it by --table and --as"
    )


def _described(wanted: "Sequence[Return]") -> str:
    from metasrv_backup.core.returning import title

    rows, size = sum(sst.rows for one in wanted for sst in one.ssts), sum(one.bytes for one in wanted)
    what = f"table {title(wanted[0].table)}" if len(wanted) == 1 else counted(len(wanted), "table")
    return f"{what} with up to {counted(rows, 'row')}, {render.bytes_text(size)}"


def _as_of(record: "Record", as_of_ms: int, newest_ms: int, to_ms: int | None) -> str:
    """The moment that comes back, how far it is from the one that was asked for, and how well that is known.

    Later rows are named, too: one of them may be the very deletion that is to be undone.
    """
    from metasrv_backup.core.returning import moment

    said = f"as they were at {moment(as_of_ms)} UTC"
    if to_ms is not None:
        apart = f"up to {record.clocks.apart_ms:,} ms" if record.clocks is not None else "nobody knows how much"
        said += f" ({(to_ms - as_of_ms) / 1000:,.1f} s before {moment(to_ms)}; clocks differed by {apart})"
    return f"{said}, with some later rows up to {moment(newest_ms)} UTC" if newest_ms > as_of_ms else said


def _how_long(copying: str, tables: int, with_log: bool) -> str:
    """Only copying is measured. With many small tables, or far sites, it is the smaller part."""
    more = f"{'reads the log, and ' if with_log else ''}opens {counted(tables, 'table')}"
    return f"copying its files takes {copying}. The restore also {more}, which is not measured and may take longer"


def _catalog_of(record: "Record") -> str:
    from metasrv_backup.core.returning import moment

    return f"names, columns and views are as they were at {moment(record.ended_ms)} UTC, in backup {record.number}"


def _say_expired(tables: Sequence[str], err: bool) -> None:
    if tables:
        more = f"; so it is with {counted(len(tables) - 1, 'other table')}" if len(tables) > 1 else ""
        click.echo(f"expired: {tables[0]}{more}", err=err)


def _check_room(wanted: "Sequence[Return]", room: int | None) -> None:
    """Raises BadInput where the cluster's object store has too little."""
    needed = sum(one.bytes for one in wanted)
    if room is not None and room < needed:
        size, free = render.bytes_text(needed), render.bytes_text(room)
        raise BadInput("--table", f"it takes {size}, and the cluster's object store has room for {free}: make some, or"
                       " restore the most needed tables alone")  # fmt: skip


async def _copying_ms(
    world: "World", shelf: "Shelf", there: "Surroundings", wanted: "Sequence[Return]", bytes_a_second: int
) -> float:
    """As --rate has it, or as fast as it goes."""
    from metasrv_backup.trial import copying_ms

    if bytes_a_second:
        return 1000 * sum(one.bytes for one in wanted) / bytes_a_second
    return await copying_ms(wanted, shelf.store, there.store, world.clock)


async def _check_files(shelf: "Shelf", record: "Record", wanted: "Sequence[Return]") -> None:
    """Raises Damaged where some are gone."""
    from metasrv_backup.core.returning import lacking

    gone = lacking(wanted, await shelf.files())
    if gone:
        raise Damaged(
            f"backup {record.number} lacks files of {', '.join(gone)}, such as {next(iter(gone.values()))[0]}:"
            " nothing was restored. Restore the other tables, each by --table, or an older backup. With its number and"
            " --to, the log behind it comes back, too"
        )


async def _chosen(
    world: "World", shelf: "Shelf", number: int | None, to_ms: int | None
) -> "tuple[Record, int, int, KeptLogs | None, list[str]]":
    """A backup, the moment up to which everything comes back, that of the last write that does, and the log behind it.

    Last comes what is known to be missing of that log. One that is named by its number alone has no log.
    """
    from metactl.backups import KeptLogs
    from metasrv_backup.core.returning import complete_at
    from metasrv_backup.kept_log import KeptLog

    record = await shelf.record(number)
    if to_ms is not None:
        record = complete_at([record] if number else await shelf.records(), to_ms, world.clock.wall_ms())
    elif number is not None:
        return record, record.began_ms, 0, None, []
    log = KeptLog(shelf, to_ms, partial(_ways_around, shelf.name, record.number))
    kept_ms = await log.kept_ms(record, world.clock)
    newest_ms = await log.newest_ms(record)
    logs = KeptLogs(log, world.workers) if newest_ms else None
    missing = await _passed_over(shelf, record, to_ms)
    # The log behind older backups is pruned, and the plan says which moment comes back.
    for lane in () if missing or to_ms is not None else log.cut_short:
        missing.append(
            f"{shelf.name} does not list all that was copied of lane {lane}, so its last rows may be missing"
        )
    return record, kept_ms, newest_ms, logs, missing


async def _passed_over(shelf: "Shelf", record: "Record", to_ms: int | None) -> list[str]:
    from metasrv_backup.kept_log import KeptLog

    keys = await KeptLog(shelf, to_ms).passed_over(record)
    return [f"{key} was set aside, so rows after the moment of the plan may be missing" for key in keys]


def _ways_around(place: str, number: int, key: str) -> str:
    """What to do about an object of the copied log that cannot be read. A restore passes over a name with `.bad`."""
    path = f"{place.rstrip('/')}/{key}"
    how = f"rename {path} to end in .bad" if ":/" in place else f"`{shlex.join(['mv', path, f'{path}.bad'])}`"
    return (
        f"If only this object is bad, set it aside, and repeat the restore: {how}. That brings back the most, but rows"
        f" after the moment of the new plan may be missing. Or do without the log: `metactl restore"
        f" {shlex.quote(place)} {number}`, with your other options except --to"
    )


COMMANDS = (restore,)

"""`metactl restore` and `metactl proof`: what backups are for."""

import shlex
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from groundwork.core.errors import BadInput, Damaged, MetasrvError, NewerFormat, Refused
from groundwork.core.words import counted
from groundwork.runtime.confirming import confirm
from groundwork.runtime.extras import brought_by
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
from metactl.commands.schedule import schedule_proofs
from metactl.context import connected, settings
from metactl.progress import Line
from metactl.stores import statuses
from metasrv.core.replicated.audit import listed

if TYPE_CHECKING:
    from metactl.backups import KeptLogs, Surroundings, World
    from metasrv_backup.core.documents import Losses, Proof, Record
    from metasrv_backup.core.returning import Return
    from metasrv_backup.shelf import Shelf


def wall_ms(text: str) -> int:
    """`2026-12-17 09:00:00`, and perhaps a zone, in milliseconds. Raises BadInput."""
    try:
        found = datetime.fromisoformat(text)
    except ValueError as error:
        raise BadInput("--to", f"{text!r} is no moment: write 2026-12-17 09:00:00, or with a zone +01:00") from error
    return int((found if found.tzinfo else found.replace(tzinfo=UTC)).timestamp() * 1000)


@click.command()
@place
@number
@click.option("--to", "to_ms", type=Form("MOMENT", wall_ms), default=None,
              help="As it was then: '2026-12-17 09:00:00', in UTC unless a zone follows.")  # fmt: skip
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
    if number and to_ms:
        raise BadInput("--to", "says which backup, and so does its number: give one of them")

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
            if log:
                click.echo(_catalog_of(record), err=in_json)
            if goes_on:  # a trial would copy what is there already once more, and room may be what it ran out of
                click.echo("it goes on where it was interrupted", err=in_json)
            else:
                takes = render.duration_text(await _copying_ms(world, shelf, there, wanted, bytes_a_second))
                click.echo(f"copying its files takes {takes}", err=in_json)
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
        say_incomplete([*aside, *restoring.lacking], err=in_json)
        return _answer(in_json, {**plan, "done": True}, [*aside, *restoring.lacking])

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
            " nothing was restored. Restore the other tables, each by --table, or an older backup"
        )


async def _chosen(
    world: "World", shelf: "Shelf", number: int | None, to_ms: int | None
) -> "tuple[Record, int, int, KeptLogs | None, list[str]]":
    """A backup, the moment up to which everything comes back, that of the last write that does, and the log behind it.

    Last comes what is known to be missing of that log. One that was named by its number has no log.
    """
    from metactl.backups import KeptLogs
    from metasrv_backup.core.returning import complete_at
    from metasrv_backup.kept_log import KeptLog

    if number is not None:
        record = await shelf.record(number)
        return record, record.began_ms, 0, None, []
    record = await shelf.record()
    if to_ms is not None:
        record = complete_at(await shelf.records(), to_ms, world.clock.wall_ms())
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


class _Proof(click.Command):
    """Behind the word `schedule` comes a command of its own."""

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        if args[:1] == ["schedule"]:
            return schedule_proofs.make_context(f"{info_name} schedule", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)


@click.command(cls=_Proof)
@place
@number
@endpoint
@click.option(
    "--sites", is_flag=True, help="No backup, but the live cluster as it would be after the loss of each site."
)
@click.option("--all", "everything", is_flag=True, help="Both, where the cluster has several sites.")
@config
@click.pass_context
def proof(ctx: click.Context, place: str, number: int | None, endpoint: str, sites: bool, everything: bool,
          config: Path | None) -> None:  # fmt: skip
    """Open a backup, the last one with checksums unless told, and compare every region with what its owner had.

    `metactl proof schedule nightly` has systemd do it every night.
    """
    if sites and number:
        raise BadInput("--sites", "is about the live cluster, and a number names a backup: give one of them")

    async def work(world: "World") -> None:
        shelf = await world.shelf(place, endpoint, new=sites, changes=True)
        world.check_room(place, endpoint)
        if not sites:
            await _of_backup(ctx, world, shelf, number)
        if sites or everything:
            await _of_sites(ctx, world, shelf, config, wanted=sites)

    run(work)


async def _of_backup(ctx: click.Context, world: "World", shelf: "Shelf", number: int | None) -> None:
    from metactl.proving import prove
    from metasrv_backup.core.keeping import to_prove
    from metasrv_backup.core.pages import of_backup
    from metasrv_backup.kept_log import all_kept_ms

    line, record = Line(), None
    try:
        kept_ms = await all_kept_ms(shelf, world.clock)
        record = await shelf.record(number) if number is not None else to_prove(await shelf.records())
        regions = record.regions
        found = await prove(
            shelf, record, await shelf.contents(record), kept_ms, world.clock, world.workers,
            lambda done: line.tell(f"{done:,} of {regions:,} regions"),
        )  # fmt: skip
    except (Damaged, Refused) as error:  # what cannot even be opened has failed, too
        if record is not None:
            await shelf.record(record.number)  # raises where it was pruned meanwhile
        if not isinstance(error, NewerFormat) and (record or isinstance(error, Damaged)):  # else PLACE may be mistyped
            tried, cluster_id = (record.number, record.cluster_id) if record else (number or 0, "")
            _note(ctx, cluster_id, kind="proof", number=tried, ended_ms=world.clock.wall_ms(), took_ms=0, incomplete=1)
        raise
    line.end()
    if found.wrong:
        await shelf.record(record.number)  # raises where it was pruned meanwhile, which is no damage
    page = await shelf.keep_proof(found)
    _tell(ctx, "proof", found, found.number, record.cluster_id)
    if found.wrong:
        raise Damaged(f"backup {record.number} failed its proof, as {page} says: {'; '.join(found.wrong)}")
    took = f"{found.took_ms / 1000:,.1f} s, and {render.bytes_text(_most_held())} of memory"
    said = f"backup {record.number} is proven: {of_backup(found)}; it took {took}"
    click.echo(as_json(found) if settings(ctx).output == "json" else f"{said}\nthe record: {page}")


def _most_held() -> int:
    """The most memory that this process ever had, in bytes."""
    lines = Path("/proc/self/status").read_text().splitlines()
    return next(int(line.split()[1]) << 10 for line in lines if line.startswith("VmHWM:"))


async def _of_sites(ctx: click.Context, world: "World", shelf: "Shelf", config: Path | None, wanted: bool) -> None:
    """`wanted` alone: refused where there is only one site."""
    with brought_by("datanode"):
        from metactl.losses import everybody, has_one_site, prove_losses
    from metactl.backups import IN_KAFKA, has_log_in_kafka
    from metasrv_backup.core.pages import of_site

    with connected(ctx) as client:
        addresses = list(client.status().stores)
        status, stores = await everybody(
            client.status, lambda: statuses(addresses, settings(ctx).tls) if addresses else {}, world.clock
        )
    if not wanted and has_one_site(status):
        return
    line = Line()
    async with world.cluster(settings(ctx), config) as there:
        found = await prove_losses(there, status, stores, world.clock, world.workers, line.tell)
    line.end()
    if not wanted and found.wrong and all(IN_KAFKA in why for why in found.wrong) and has_log_in_kafka(config):
        click.echo("the loss of a site is not tried: the log is in Kafka, where only datanodes read it", err=True)
        return
    page = await shelf.keep_proof(found)
    _tell(ctx, "sites", found, 0, there.cluster_id)
    if found.wrong:
        why = "; ".join(found.wrong)
        raise Damaged(f"it is not proven that the loss of each site would be borne, as {page} says: {why}")
    said = [*map(of_site, found.sites), f"the record: {page}"]
    click.echo(as_json(found) if settings(ctx).output == "json" else "\n".join(said))


def _tell(ctx: click.Context, kind: str, found: "Proof | Losses", number: int, cluster_id: str) -> None:
    ended_ms, wrong = found.began_ms + found.took_ms, len(found.wrong)
    _note(ctx, cluster_id, kind=kind, number=number, ended_ms=ended_ms, took_ms=found.took_ms, incomplete=wrong)


def _note(ctx: click.Context, cluster_id: str, **body: str | int) -> None:
    """Tell the cluster, where there is one: a backup is also proven where all else is lost."""
    ctx.obj = replace(settings(ctx), cluster_id=settings(ctx).cluster_id or cluster_id)
    try:
        with connected(ctx) as client:
            client.operate("note-backup", body, "metactl proof")
    except MetasrvError as error:
        click.echo(f"`metactl status` does not know of it: {error}", err=True)


COMMANDS = (restore, proof)

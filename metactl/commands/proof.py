"""`metactl proof`: that a backup can be restored, and that the loss of each site would be borne."""

import contextlib
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from groundwork.core.errors import BadInput, Damaged, MetasrvError, NewerFormat, Refused
from groundwork.runtime.extras import brought_by
from metactl import render
from metactl.commands.backup import (
    as_json,
    config,
    endpoint,
    number,
    place,
    run,
)
from metactl.commands.schedule import schedule_proofs
from metactl.context import connected, settings
from metactl.progress import Line
from metactl.stores import statuses

if TYPE_CHECKING:
    from metactl.backups import World
    from metasrv_backup.core.documents import Losses, Proof
    from metasrv_backup.shelf import Shelf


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
            _tell_not_done(ctx, "proof", world, *((record.number, record.cluster_id) if record else (0, "")))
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
    try:
        async with world.cluster(settings(ctx), config) as there:
            found = await prove_losses(there, status, stores, world.clock, world.workers, line.tell)
    except MetasrvError as error:
        mistyped = wanted and isinstance(error, BadInput)  # whoever typed it reads the error
        if not mistyped and not _is_never_tried(config):
            _tell_not_done(ctx, "sites", world, 0, status.cluster_id)
        raise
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


def _is_never_tried(config: Path | None) -> bool:
    """With the log in Kafka, no later proof of the sites could end the alert. This host may know it, too."""
    from metactl.backups import has_log_in_kafka

    for one in (config, None):
        with contextlib.suppress(BadInput):
            if has_log_in_kafka(one):
                return True
    return False


def _tell(ctx: click.Context, kind: str, found: "Proof | Losses", number: int, cluster_id: str) -> None:
    ended_ms, wrong = found.began_ms + found.took_ms, len(found.wrong)
    _note(ctx, cluster_id, kind=kind, number=number, ended_ms=ended_ms, took_ms=found.took_ms, incomplete=wrong)


def _tell_not_done(ctx: click.Context, kind: str, world: "World", number: int, cluster_id: str) -> None:
    """It counts as a fault. Else the last good proof would stand."""
    _note(ctx, cluster_id, kind=kind, number=number, ended_ms=world.clock.wall_ms(), took_ms=0, incomplete=1)


def _note(ctx: click.Context, cluster_id: str, **body: str | int) -> None:
    """Tell the cluster whose backup it is, where that is there: a backup is also proven where all else is lost."""
    own = settings(ctx)
    ctx.obj = replace(own, cluster_id=cluster_id or own.cluster_id)
    try:
        with connected(ctx) as client:
            client.operate("note-backup", body, "metactl proof")
    except MetasrvError as error:
        click.echo(f"`metactl status` does not know of it: {error}", err=True)
    finally:
        ctx.obj = own  # `--all` goes on with the live cluster, which may be another one


COMMANDS = (proof,)

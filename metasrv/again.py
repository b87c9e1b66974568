"""Two of three replicas are lost for good: what the third begins again with."""

import asyncio

import structlog
from msgspec.structs import replace

from groundwork.core.errors import BadInput, Damaged, StoreUnavailable
from groundwork.core.ids import first_token, generation_of, region_text, table_of
from groundwork.core.manifest import Manifest
from groundwork.core.ports import Clock, ObjectStore
from groundwork.core.table import Table
from groundwork.objects import generations
from groundwork.objects.manifests import newest_manifest
from groundwork.owned import OwnedLog
from groundwork.owned.ended import has_metadata
from groundwork.raft.again import NextGeneration
from groundwork.runtime.accounts import who
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.disk import exists
from metasrv.api.propose import Proposer
from metasrv.config import MetasrvConfig
from metasrv.core import commands
from metasrv.core.lost_changes import for_databases, next_change
from metasrv.core.machine import Machine

log = structlog.get_logger()
READS_AT_ONCE = 128
ASK_AGAIN_MS = 500
ASK_WHILE_AWAY_MS = 5_000
CHECK_TTL = (
    "Rows may expire by a former time to live: if one was raised, check it by SHOW CREATE DATABASE and "
    "SHOW CREATE TABLE while the datanodes are stopped."
)
LOST = (
    "Lost may be what only the two other replicas had committed, in their last moment: a table that was made then, "
    "a new name, or an operator's change. Where this folder is an older copy, all such changes since then are lost. "
    "Of all other tables, the rows that the object store has stay. "
    f"{CHECK_TTL}"
)


def check_may_begin(config: MetasrvConfig) -> None:
    """Raises BadInput where no replica has the state."""
    if config.state != "replicas":
        raise BadInput("state", "it is not on disks of replicas, and none of it is lost: start metasrv on any machine")


def check_not_over(config: MetasrvConfig, begun: int, by: str) -> None:
    """Raises BadInput where a later generation has begun. The replica `by` may have the only metadata."""
    following = NextGeneration(config)
    following.number = begun
    if begun > config.generation and by == config.node_id and exists(following.folder):
        raise BadInput(
            "generation",
            f"this replica is of {config.generation}, and `begin-again` was typed here for {begun}: keep its data_dir, "
            "and type that again. It finishes what was interrupted, and says what is left to do",
        )
    generations.check_not_over(begun, config.generation)


class GenerationWatch:
    """Ends a replica whose cluster went on without it: two that were given up would be a majority of their own.

    It asks the object store at the start, and whenever the replica is elected: each time until there is an answer.
    A leader also asks now and then while a follower is away, since that one may have begun the next generation.
    """

    def __init__(self, config: MetasrvConfig, store: ObjectStore, clock: Clock) -> None:
        self._config, self._store, self._clock = config, store, clock
        self._in_doubt = asyncio.Event()
        self._told = False
        self._asked_ms = clock.now_ms()

    def follower_is_away(self) -> None:
        """Ask the object store again, unless it was asked lately: each request to a bucket is paid for."""
        if self._clock.now_ms() - self._asked_ms >= ASK_WHILE_AWAY_MS:
            self.doubt()

    def doubt(self) -> None:
        """Have it asked again."""
        self._in_doubt.set()

    async def look(self) -> None:
        """Ask once. Raises BadInput, ForeignCluster, Damaged."""
        self._in_doubt.clear()
        self._asked_ms = self._clock.now_ms()
        try:
            begun = await generations.newest(self._store, self._config.cluster_id)
            is_later = begun > self._config.generation
            by = await generations.begun_by(self._store, self._config.cluster_id, begun) if is_later else ""
        except StoreUnavailable as error:
            if not self._told:
                log.warning("object_store_unavailable", reason=str(error), means="it is asked until it answers")
            self._told = True
            self.doubt()
            return
        self._told = False
        if self._config.state != "store":  # there the log says who goes on
            check_not_over(self._config, begun, by)

    async def run(self) -> None:
        """Returns never. Raises BadInput, ForeignCluster."""
        while True:
            await self._in_doubt.wait()
            try:
                await self.look()
            except Damaged as error:  # else it would end one leader after the other
                log.warning("generation_not_known", reason=str(error), means="no replica starts until that is mended")
            await self._clock.sleep(ASK_AGAIN_MS)


def next_generation(config: MetasrvConfig, incomplete: bool = False) -> tuple[int, list[bytes]]:
    """The one after the state on this replica's disk, and its first commands. Raises BadInput, Damaged."""
    slices, behind = NextGeneration(config, incomplete).state()
    machine = Machine()
    if slices:
        machine.restore(slices)
    for command in behind:
        machine.apply(machine.state.revision + 1, command)
    if incomplete and not machine.state.cluster_id:  # it would give out the ids of tables from the first one on
        raise BadInput("data_dir", "it has no metadata yet: use another host, or restore a backup")
    generation, first = generation_after(config, machine), []
    if machine.state.closed:  # by an export that never came into the store: take_generation() refuses any other
        first.append(commands.encode(commands.Close(closed=False, wall_ms=SystemClock().wall_ms())))
    return generation, [*first, first_command(config, generation)]


def generation_after(config: MetasrvConfig, machine: Machine) -> int:
    """The lowest one whose tokens are above all that this state knows of.

    Where a backup was restored, tokens went on from those of its cluster, which may have been of a higher generation.
    """
    return max(config.generation, generation_of(machine.state.next_token)) + 1


async def take_generation(store: generations.Store, config: MetasrvConfig, generation: int, old: bool = False) -> None:
    """Have the object store say that this replica begins it, and no other. Raises BadInput, StoreUnavailable.

    It takes those that it leaves out, too: another replica may know of no restore, and begin one of them.
    `old`: the store begins again, too, and may have missed the markers of some generations.
    """
    if await has_metadata(store):  # else two would give out the same regions
        raise BadInput(
            "object_store",
            "the metadata are there, exported or of a standalone, so nothing of them is lost: start the standalone, or "
            "see `metactl meta import`. Where two stores of the sites are lost, first type `sitestore begin-again`",
        )
    begun = min(generation, await generations.newest(store, config.cluster_id))
    old = old or generations.key_of(begun) + generations.SET_BACK in await store.list(generations.PREFIX)
    first = begun + 1 if old and 0 < begun < config.generation else max(begun, config.generation + 1)
    for number in range(first, generation + 1):
        await generations.begin(store, config.cluster_id, number, config.node_id)


async def export(store: ObjectStore, clock: Clock, config: MetasrvConfig, machine: Machine) -> None:
    """Put the closed state into the store, unless it is there or has gone on from there. Raises as OwnedLog does."""
    found, state, closed = Machine(), machine.state, machine.state.closed

    def opened(into: Machine) -> OwnedLog:
        return OwnedLog(store, clock, into, config.cluster_id, config.node_id)

    await (before := opened(found)).read()
    if 0 < found.state.generation < state.generation:  # it may be of another history, whose revisions say nothing
        if before.ended_by is None:
            await opened(Machine()).finish()
        closed = max(closed, found.state.revision + 1)
    await opened(Machine()).go_on(closed, state.revision, list(machine.snapshot()))


def first_command(config: MetasrvConfig, generation: int, plan: str = "") -> bytes:
    """That of the new generation. It stays in the record of what operators did.

    What the two others did last is unknown: no datanode goes on before it has registered again.
    """
    plan = plan or f"The cluster begins again from {config.node_id}, without the two other replicas. {LOST}"
    begin = commands.Bootstrap(
        cluster_id=config.cluster_id, generation=generation, wall_ms=SystemClock().wall_ms(), who=who(),
        asked=commands.Asked("begin-again", f'{{"generation":{generation}}}', plan),
    )  # fmt: skip
    return commands.encode(begin)


async def make_lost_changes(store: ObjectStore, machine: Machine, proposer: Proposer) -> None:
    """Give each table the newest version that one of its regions has, and drop it where one of them was dropped.

    Tokens go above those of the regions: the lost replicas may have restored a backup of a higher generation.
    Raises StoreUnavailable, NotLeader, Unknown.
    """
    newest, dropped, epoch = await _read_manifests(store, machine)
    for table_id, stored in newest.items():
        while (table := machine.state.tables[table_id]).schema.version < stored.schema.version:
            once = f"lost-{machine.state.generation}-{table_id}-{table.schema.version}"  # an earlier try may still land
            outcome = await proposer.propose_first(replace(next_change(machine.state, table, stored), request_id=once))
            if machine.state.tables[table_id].schema.version == table.schema.version:
                log.error(
                    "lost_change_not_made", table=table.title, reason=outcome.refused,
                    means="its regions have columns that metasrv has not: copy its rows into a new table",
                )  # fmt: skip
                break
            log.warning("lost_change_made_again", table=table.title, version=table.schema.version + 1)
    for change in for_databases(machine.state, newest.values()):
        await proposer.propose_first(change)
    # These come last: they move the next token, and from then on others may decide again.
    if epoch >= machine.state.next_token:
        await proposer.propose_first(commands.ReserveTable(newest_token=first_token(generation_of(epoch) + 1) - 1))
    for table in [machine.state.tables[table_id] for table_id in sorted(dropped)]:
        await proposer.propose_first(commands.DropTable(name=table.name, database=table.database, who="a lost replica"))
        log.warning("lost_drop_made_again", table=table.title)


async def _read_manifests(store: ObjectStore, machine: Machine) -> tuple[dict[int, Table], set[int], int]:
    """By their ids: the tables as their newest manifests have them, and those with a tombstone; the newest epoch.

    A manifest that is older than the state is left out. One that is as new counts: a leader may have been interrupted.
    """
    tables = [table for table in machine.state.tables.values() if not table.dropping]
    versions = {table.table_id: table.schema.version for table in tables}
    regions = [region_id for table in tables for region_id in table.region_ids]
    newest, dropped, epoch = dict[int, Table](), set[int](), 0
    for at in range(0, len(regions), READS_AT_ONCE):
        some = regions[at : at + READS_AT_ONCE]
        found = await asyncio.gather(*(newest_manifest(store, region) for region in some), return_exceptions=True)
        for region_id, manifest in zip(some, found, strict=True):
            table_id = table_of(region_id)
            if isinstance(manifest, Damaged):  # that region does not open, so it takes no row either
                log.warning("manifest_not_read", region=region_text(region_id), reason=str(manifest))
            elif isinstance(manifest, BaseException):
                raise manifest
            elif manifest is not None and manifest.tombstone:
                dropped.add(table_id)
            elif manifest is not None and manifest.schema.version >= versions[table_id]:
                newest[table_id], versions[table_id] = manifest.table, manifest.schema.version
            if isinstance(manifest, Manifest):
                epoch = max(epoch, manifest.epoch)
    return newest, dropped, epoch

"""Metadata that were exported go on in another home: on the disks of the replicas, or in etcd.

They begin a new generation there. So whoever starts a replica of the former home again is told that it is over; its
log, should it be met, is that of strangers; and no datanode believes its tokens.
"""

import shutil
from contextlib import closing
from pathlib import Path

import uvloop

from groundwork.core.errors import BadInput, ForeignCluster, StoreUnavailable
from groundwork.core.ports import Clock, ObjectStore
from groundwork.etcd.beginning import answering
from groundwork.etcd.beginning import begin_with as begin_in_etcd
from groundwork.objects import connected, generations, open_object_store
from groundwork.owned import OwnedLog, has_log
from groundwork.raft import RaftConfig
from groundwork.raft.again import group_id
from groundwork.raft.journal import Journal
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.disk import Disk, exists
from groundwork.runtime.workers import ThreadWorkers
from metasrv.api.folder import DataFolder
from metasrv.config import MetasrvConfig
from metasrv.core import commands
from metasrv.core.machine import Machine
from metasrv.growth import begin_once
from metasrv.main import STORE_THREADS, raft_config

ETCD = "etcd"
PATIENCE_MS = 30_000.0  # for one request: stores elect a leader sooner, and a full one does not get well by itself
UNCHANGED = "Nothing was changed"
UNFINISHED = (
    "The import is not finished, and what was exported is whole in the object store. Do not start metasrv here yet"
)


def move_in(config: MetasrvConfig) -> str:
    """Begin with what was exported, in the home that this configuration names; what comes next, for people.

    Raises BadInput where nothing was exported, or the home has metadata already, StoreUnavailable.
    """
    if config.state == "store":
        raise BadInput("state", "a standalone needs no import: it goes on with what is in the object store")
    folder = DataFolder(Path(config.data_dir), config.cluster_id, config.node_id)
    folder.open()  # no metasrv runs here
    with closing(folder), closing(ThreadWorkers("object-store", STORE_THREADS)) as workers:
        uvloop.run(_import(config, open_object_store(config.object_store, workers, config.tls)))
    if config.state == ETCD:
        return "the metadata are in etcd: start all metasrv"
    return "this replica has the metadata: do the same on the hosts of the others, and start all metasrv"


async def _import(config: MetasrvConfig, store: ObjectStore) -> None:
    async with connected(store):
        await Import(config, store, SystemClock()).run()


class Import:
    """See move_in."""

    def __init__(self, config: MetasrvConfig, store: ObjectStore, clock: Clock) -> None:
        self._config, self._store, self._clock = config, store, clock
        self._machine, me = Machine(), f"the import at {config.node_id}"
        self._log = OwnedLog(store, clock, self._machine, config.cluster_id, me, patience_ms=PATIENCE_MS)
        self._left = UNCHANGED

    async def run(self) -> None:
        """Raises as move_in does."""
        try:
            await self._run()
        except StoreUnavailable as error:
            then = "Make room there, or bring back what does not answer, and type the same again"
            raise StoreUnavailable(f"{error}. {self._left}. {then}") from error

    async def _run(self) -> None:
        config, machine = self._config, self._machine
        if not await has_log(self._store, self._clock, PATIENCE_MS):
            raise BadInput("object_store", "no metadata were exported into it: see `metactl meta export`")
        await self._log.read()
        self._check()
        by = ETCD if config.state == ETCD else ""
        await generations.check_free(self._store, config.cluster_id, config.generation, by)
        if config.etcd is not None:
            await answering(config.etcd)  # behind the end of the log no standalone goes on with them
        self._left = UNFINISHED
        await self._log.finish()
        acts = machine.state.acts or machine.state.audit
        for command in (
            commands.Close(closed=False, wall_ms=acts[-1].wall_ms),  # the same on each replica
            commands.Bootstrap(cluster_id=config.cluster_id, generation=config.generation, wall_ms=acts[-1].wall_ms),
        ):
            done = machine.apply(machine.state.revision + 1, commands.encode(command))
            if done.refused:
                raise BadInput("object_store", done.refused)
        if config.state == ETCD:
            await self._into_etcd()
        else:
            await self._onto_disk(raft_config(config, rejoin=False))

    def _check(self) -> None:
        state = self._machine.state
        if not state.closed and self._log.ended_by is not None:
            raise BadInput("object_store", "its metadata went on elsewhere: first run `metactl meta export`")
        if not state.closed:
            raise BadInput("object_store", "a standalone has its metadata there: start the cluster on it, as it is")
        if self._config.generation != state.generation + 1:
            raise BadInput(
                "generation",
                f"what was exported last is of {state.generation}, so {state.generation + 1} comes next, and not "
                f"{self._config.generation}",
            )

    async def _take(self, by: str) -> None:
        """Nobody begins this generation in another home."""
        await generations.begin(self._store, self._config.cluster_id, self._config.generation, by)

    async def _into_etcd(self) -> None:
        config = self._config
        assert config.etcd is not None  # load() has checked it

        async def take() -> None:
            if ETCD in await self._log.who_began():
                raise BadInput("etcd", "it had these metadata, and lost them with what came later: see docs/etcd.md")
            await self._take(ETCD)

        group = group_id(config.cluster_id, config.generation)
        revision = self._machine.state.revision
        new = await begin_in_etcd(await answering(config.etcd), group, config.node_id, self._machine, revision, take)
        await self._log.begin(ETCD, b"")  # also for an import that was killed just before this
        if not new:
            raise BadInput("etcd", "it has metadata of this cluster and generation already: start metasrv")

    async def _onto_disk(self, raft: RaftConfig) -> None:
        _set_aside(raft, self._config.generation)
        await self._take("")
        if not await begin_once(raft, self._log, self._machine):
            raise BadInput(
                "data_dir",
                "this replica had them, and lost them: start it, and it copies the others'. Or replicas of other "
                "names, or another number of them, have begun with them: then go on there",
            )


def _set_aside(raft: RaftConfig, generation: int) -> None:
    """The log of an older generation. Raises BadInput where there is a state of this generation.

    One without a state is of a replica that was started too early: it goes.
    """
    path = raft.data_dir / "journal"
    if not exists(path):
        return
    try:
        with closing(Journal.open(path, raft.cluster_id, raft.node_id, Disk())) as journal:
            holds = exists(raft.data_dir / "snapshot") or journal.commands(above=0)
    except ForeignCluster:
        raft.data_dir.rename(raft.data_dir.with_name(f"raft.before-{generation}"))
        return
    if holds:
        raise BadInput("data_dir", f"{raft.data_dir} has metadata of generation {generation} already: start metasrv")
    shutil.rmtree(raft.data_dir)

"""A standalone becomes a cluster: its first replicas begin with the state that it had, once each.

Once all of them have started, the standalone's log in the object store is ended (groundwork/owned), which puts the
standalone out. From then on all read the same state there. Who has begun with it is written down in the store: a
replica that has lost its disk later finds its name, begins empty, and copies from the others, as always.
"""

import secrets
from collections.abc import Callable

import structlog
from prometheus_client import CollectorRegistry

from groundwork.core.consensus import StateMachine
from groundwork.core.errors import BadInput
from groundwork.core.ports import Clock, ObjectStore
from groundwork.owned import OwnedLog, has_log, while_moving
from groundwork.raft import EmbeddedRaft, RaftConfig
from groundwork.raft.again import begin_with
from groundwork.raft.journal import DiskFull
from groundwork.raft.storage import BEGINS
from groundwork.runtime.disk import Disk, exists, make_folder
from metasrv.core.machine import Machine

log = structlog.get_logger()
FIRST_INDEX = 2  # 1 is that of an empty log


class GrownRaft(EmbeddedRaft):
    """A replica that first looks whether a standalone has lived in the store."""

    def __init__(
        self, config: RaftConfig, machine: StateMachine, store: ObjectStore, clock: Clock, registry: CollectorRegistry,
        cluster_id: str, generation: int, recovered: Callable[[], None] = lambda: None,
    ) -> None:  # fmt: skip
        """`recovered` is called once its journal is open."""
        super().__init__(config, machine, registry=registry)
        self._store, self._clock, self._cluster_id, self._generation = store, clock, cluster_id, generation
        self._recovered = recovered

    async def start(self) -> None:
        """Recover from disk, or begin with that state, and join. Raises Damaged, ForeignCluster, BadInput."""
        new = not self.config.rejoin and not exists(self.config.data_dir / "journal")
        if new:
            await while_moving(self._store, self._clock, self.config.node_id, self.config.peers)
        if new and await has_log(self._store, self._clock):
            await self._grow()
        await super().start()
        self._recovered()

    async def _grow(self) -> None:
        config, machine, found = self.config, Machine(), Machine()
        me = f"{config.node_id}, a replica of the cluster,"
        standalone = OwnedLog(self._store, self._clock, machine, self._cluster_id, me)
        await OwnedLog(self._store, self._clock, found, self._cluster_id, me).read()
        if self._generation not in (1, found.state.generation):  # it began from another state, or is to be imported
            if exists(config.data_dir / BEGINS):  # with a log of its own it would count as one that lost it
                raise BadInput("data_dir", "`metactl meta import` was interrupted here: type that again")
            return
        if found.state.closed:  # it could change nothing, and behind its END nobody else could go on
            raise BadInput(
                "object_store",
                "its metadata were given up by `metactl meta export`: start a standalone on them, or write "
                f"`generation = {found.state.generation + 1}` into each metasrv.toml and run `metactl meta import`",
            )
        await standalone.end(config.node_id, config.peers)
        if await begin_once(config, standalone, machine):
            log.info("replica_begins_with_state_of_standalone", revision=machine.state.revision)
        else:
            means = "it has lost its disk, and copies from the others; or other `peers` began: then name those"
            log.info("replica_begins_empty", means=means)


async def begin_once(config: RaftConfig, ended: OwnedLog, machine: Machine) -> bool:
    """Have a replica go on with the state of a log that was ended. False where it, or other peers, did so before.

    One that was interrupted does the same again: else three of them would begin without any table.
    Raises BadInput where there is no room.
    """
    mine = config.data_dir / BEGINS
    if not exists(mine):
        make_folder(config.data_dir)
        Disk().put(mine, secrets.token_bytes(16))
    # Replicas of other names would be a second cluster, which gives out the same ids in the same store. So would two
    # that are added to a single one: they are a majority without it. No node id has a dot.
    how_many = f"{len(config.peers)}.replicas"
    may = await ended.who_began() <= {*config.peers, how_many}
    may = may and await ended.begin(config.node_id, mine.read_bytes())
    if may:
        try:
            begin_with(config, max(FIRST_INDEX, machine.state.revision), machine.snapshot())
        except DiskFull as error:
            raise BadInput(
                "data_dir", f"there is no room for the metadata, make some and do this again: {error}"
            ) from None
        await ended.begin(how_many, b"")  # not earlier: who found no room may come again with other peers
    mine.unlink()
    return may

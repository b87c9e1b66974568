"""One site's store: the parts put together."""

import asyncio
import secrets
from pathlib import Path

import grpc.aio
import structlog

from groundwork.core.consensus import DISK_HANGS
from groundwork.core.words import counted
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1 import sitestore_pb2_grpc as pb_grpc
from groundwork.raft import RaftConfig
from groundwork.raft.again import check_not_interrupted, group_id
from groundwork.raft.moved import Moved
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.certificates import check_says_role
from groundwork.runtime.clock import boottime_ms
from groundwork.runtime.disk import exists
from groundwork.runtime.mounts import check_mounted
from groundwork.runtime.pages import ProcessMetrics, Readiness, pages
from groundwork.runtime.release import release
from groundwork.runtime.rpc import listen
from groundwork.runtime.shared_port import shared_server
from sitestore.agreement import Agreement
from sitestore.api import Objects, Operators, Sites
from sitestore.bodies import SYNC_BYTES, Bodies
from sitestore.callers import Callers
from sitestore.config import SitestoreConfig
from sitestore.copies import Copies
from sitestore.differences import Differences
from sitestore.environment import Environment
from sitestore.machine import Machine
from sitestore.metrics import Metrics
from sitestore.neighbours import Neighbours
from sitestore.own_name import OwnName
from sitestore.set_back import REFUSAL
from sitestore.slow_leader import SlowLeader
from sitestore.spot_check import SpotCheck
from sitestore.sweeping import Sweeper
from sitestore.verifying import Verifier
from sitestore.witness import Witness

log = structlog.get_logger()
# An election waits longer than that of metasrv: a disk that syncs much holds a leader up.
ELECTION_MS_MIN, ELECTION_MS_MAX = 1_000, 2_000


class Service:
    """See the module docstring."""

    def __init__(self, config: SitestoreConfig, rejoin: bool, around: Environment) -> None:
        check_not_interrupted(config)
        self.config, self._group_id = config, group_id(config.cluster_id, config.generation)
        self._process = secrets.token_hex(8)
        self._folder, self._disk, self._metrics = Path(config.data_dir), around.disk, Metrics()
        ProcessMetrics(self._metrics.registry, config.tls)
        large = self._folder / "bodies" / "large"
        if not exists(large):  # one that is in use is not locked out
            check_mounted(large, "data_dir")
        self._bodies = Bodies(self._folder / "bodies", around.disk, around.writer, config.reserve_bytes)
        self._workers = around.readers
        self._machine = Machine(self._bodies, config.witness == config.node_id)
        told = RaftConfig(
            cluster_id=self._group_id, node_id=config.node_id, peers=config.peers, data_dir=self._folder / "raft",
            election_ms_min=ELECTION_MS_MIN, election_ms_max=ELECTION_MS_MAX, tls=config.tls, rejoin=rejoin,
            tells_commits=False,  # whoever reads asks for confirm() first
            wants_to_lead=lambda: self._agreement.is_asked_much, try_machine=self._machine.try_disk,
        )  # fmt: skip
        self._bodies.sync_bytes = told.staggered(SYNC_BYTES)
        self._raft = around.consensus(told, self._machine, self._metrics.registry)
        self._channels: dict[str, grpc.aio.Channel] = {
            peer: plain_calls(address, config.tls, server_name=peer)
            for peer, address in config.peers.items()
            if peer != config.node_id
        }
        sites: dict[str, pb_grpc.SitesAsyncStub] = {
            peer: pb_grpc.SitesStub(channel) for peer, channel in self._channels.items()
        }
        self._agreement = agreement = Agreement(self._raft, self._machine, sites, self._group_id)
        self._copies = Copies(
            self._machine, self._bodies, self._workers, sites, agreement, self._raft, self._group_id, config.witness
        )
        operators: dict[str, pb_grpc.OperatorsAsyncStub] = {
            peer: pb_grpc.OperatorsStub(channel) for peer, channel in self._channels.items()
        }
        self._neighbours = Neighbours(
            self.status, operators, config.reserve_bytes, self._both_have, agreement.caught_up,
            self._machine.look_for_lost, Differences(config).look, self._copies.retries.hurry,
        )  # fmt: skip
        complete = self._neighbours.complete
        self._witness = Witness(self._machine, self._bodies, self._workers, sites, complete, self._group_id)
        self._spot_check = SpotCheck(self._machine, self._bodies, large, self._workers)
        self._verifier = Verifier(self._machine, self._copies)
        self._own_name = OwnName(config, self._process, operators.values())
        self._slow_leader = SlowLeader(config.node_id, self._raft, self._machine, agreement, operators)
        check_says_role(config.tls, config.access)
        callers = Callers(config.cluster_id, config.generation, config.peers, config.access)
        self._server = shared_server([callers], config.tls)
        self._raft.register(self._server)
        objects = Objects(
            self._machine, agreement, self._copies, self._neighbours, config.peers, config.cluster_id, config.generation
        )
        self._set_back = objects.set_back
        self._sweeper = Sweeper(self._machine, self._bodies, self._workers, agreement, self._raft, self._set_back)
        pb_grpc.add_ObjectsServicer_to_server(objects, self._server)
        pb_grpc.add_SitesServicer_to_server(Sites(agreement, self._copies), self._server)
        pb_grpc.add_OperatorsServicer_to_server(Operators(self.status, self._raft, operators), self._server)
        self._http = around.http(pages(self._readiness, self._metrics.registry, self._refresh), config.http_listen)
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Recover from disk, listen, and join. Raises BadInput, Damaged, ForeignCluster: one line for the operator."""
        await self._own_name.check()
        listen(self._server, self.config.listen, self.config.tls)
        await self._raft.start()
        await self._server.start()
        await self._http.start()
        endless = (
            self._copies.fill(), self._sweeper.run(), self._verifier.verify(), self._neighbours.watch(),
            self._own_name.watch(), self._verifier.look_for_lost(), self._witness.run(), self._spot_check.run(),
            self._slow_leader.watch(),
        )  # fmt: skip
        self._tasks = [asyncio.create_task(work) for work in endless]
        log.info("started", listen=self.config.listen, http=self.config.http_listen, names=len(self._machine.names))

    def waits_for(self) -> str:
        """What keeps this store from being ready, for people; "" when nothing does."""
        if not self._tasks:
            return "it reads its names from disk"
        if self._raft.leadership().leader_id is None:
            needs = "two of three sites must be up and reach each other, and all three while one has an empty folder"
            return f"it hears no leader: {self._raft.leadership().why_none or needs}"
        if self._set_back.refuses_all:
            return REFUSAL
        if self._machine.bodies_hang:
            return f"it takes no files: {DISK_HANGS}"
        if not self._bodies.may_write_files():
            return "it takes no files: it may not write in bodies/large of its data_dir; look at its owner and rights"
        if self._machine.unseen and (why := self._copies.retries.unwritten):
            return f"it takes no files: the last one could not be written ({why}); look at its disk"
        if not self._raft.counts():
            return "its disk was lost or set back, and it copies everything: until then the store bears no other loss"
        missed = self._neighbours.missed(self._machine.names.revision)
        if missed is None:
            return "it asks the other sites what it missed"
        return f"it missed {counted(missed, 'change')}, which it gets from the others" if missed else ""

    def status(self) -> pb.StatusReply:
        """This site as it is now."""
        machine, names = self._machine, self._machine.names
        told = pb.StatusReply(
            node_id=self.config.node_id, leader_id=self._raft.leadership().leader_id or "", revision=names.revision,
            objects=len(names), bytes=names.size, lacking=len(machine.unseen), lacking_bytes=machine.unseen_bytes,
            lost=len(machine.lost), lost_bytes=machine.lost_bytes, lacks_only_new=machine.lacks_only_new,
            free_bytes=self._free_bytes(), waits_for=self.waits_for(),
            witness=machine.is_witness, cluster_id=self._group_id, reserve_bytes=self.config.reserve_bytes,
            process=self._process, witness_id=self.config.witness or "", release=release(),
        )  # fmt: skip
        if self._copies.times_damaged:
            told.damaged = self._copies.times_damaged
            told.damaged_ms = int(boottime_ms() - self._copies.last_damaged_ms)
        return self._neighbours.tell(told, self.config.peers)

    def _free_bytes(self) -> int:
        """Of the fuller disk: the bodies may have one of their own. Raises Moved where a folder is gone."""
        try:
            free_bytes = self._disk.free_bytes(self._folder)
            return free_bytes if self._machine.bodies_hang else min(free_bytes, self._bodies.free_bytes())
        except FileNotFoundError as error:
            raise Moved(
                f"{error.filename} is gone: it was deleted or moved, or a disk was mounted over it."
                " At its next start this store copies what it lacks. Keep the former folder until that is done"
            ) from error

    def _both_have(self, revision: int) -> None:
        self._machine.both_have(revision, but_for_lost=self._neighbours.have_lost_any)

    def _refresh(self) -> None:
        self._metrics.refresh(self.status(), self._neighbours.away, self._neighbours.one_copy()[0])
        self._metrics.bodies_hang.set(self._machine.bodies_hang)

    def _readiness(self) -> Readiness:
        why = self.waits_for()
        return Readiness(not why, why, self.config.node_id)

    async def failed(self) -> None:
        """Returns never; raises the defect that ended a task."""
        done, _ = await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()

    async def stop(self) -> None:
        """Hand leadership over where there is a follower to take it, then stop."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._raft.stop()
        await self._server.stop(0.1)
        await self._http.stop()
        for channel in self._channels.values():
            await channel.close()
        await self._own_name.close()
        self._workers.close()
        self._bodies.close()

"""Status: what this replica knows of the cluster, and the view of all replicas put together."""

import asyncio
import math
import os
import secrets
import shutil
from collections.abc import Callable
from itertools import permutations
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import msgspec
from zlib_ng.zlib_ng import crc32

from groundwork.core.errors import BadInput, ForeignCluster, NotLeader, Unknown
from groundwork.core.heartbeat import Heartbeat
from groundwork.core.levels import FEATURE_LEVEL
from groundwork.core.routes import Phase
from groundwork.protos.metasrv.v1 import admin_pb2, types_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from groundwork.protos.sitestore.v1 import sitestore_pb2
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import OperatorsStub
from groundwork.raft.unused import is_unused, odd_one_out
from groundwork.runtime.certificates import first_end_s
from groundwork.runtime.release import release
from groundwork.runtime.rpc_errors import typed
from metasrv.api.forward import Peers
from metasrv.api.interceptor import FORWARDED
from metasrv.api.parts import Parts
from metasrv.config import MetasrvConfig, replicated
from metasrv.core.cures import DEV_STATE_FILE
from metasrv.core.inventory import NodeView
from metasrv.core.procedures import undecided
from metasrv.core.replicated.records import NodeRecord, NodeStatus
from metasrv.core.stores import at_risk

PEER_TIMEOUT_S = 0.5
PLAN_TIMEOUT_S = 1.5  # where a change is refused for a replica that does not answer
LEADER_S = 3.0  # a leader whose heartbeats come may be behind a line that passes no answer of this size
START_S = 1.0  # a replica that does not answer puts off the start of this one for so long
STUCK_MAX = UNHEARD_MAX = 100
WATCH_MS, LEARN_MS = 60_000, 5_000  # between two looks at the others: while all answer, and while one does not


class StatusFace:
    """Builds StatusReply. `waits_for` says what keeps this replica from being ready."""

    def __init__(self, parts: Parts, waits_for: Callable[[], str] = lambda: "") -> None:
        self._config, self._clock, self._machine, self._book = parts.config, parts.clock, parts.machine, parts.book
        self._consensus, self._peers, self._forwarder = parts.consensus, parts.peers, parts.forwarder
        self._frontends, self._stores, self._waits_for = parts.frontends, parts.stores, waits_for
        self._by_dev_up = os.access(Path(parts.config.data_dir).parent / DEV_STATE_FILE, os.F_OK)
        self._configured, self._started_ms = _configured(parts.config), parts.clock.now_ms()
        self._localities: dict[str, str] = {}  # of the other replicas, as they last said
        self._refusals: dict[str, str] = {}  # the last answers of those that are of another cluster
        self._unreached: list[str] = []  # they have missed the last two looks
        self._unheard: list[str] = []  # the same, of datanodes
        self._peers_answer_ms: dict[str, int] = {}  # in the quicker of the last two looks: one may have met a pause
        self._metrics, self._parts = parts.metrics, parts
        self._generation = f"{parts.config.generation}-"  # one that was given up may still run, with the same names
        self._process = self._generation + secrets.token_hex(8)

    async def check_no_clone(self) -> None:
        """Raises BadInput where this is a clone. Call it before Raft starts: systemd restarts a clone for ever."""
        # These channels are its own, so that a dial which fails here delays no later call.
        peers = Peers(self._peers.node_id, self._peers.addresses, self._config.tls)
        try:
            await asyncio.gather(*(self._check_own_name(peers.channel(other), START_S) for other in peers.others))
        finally:
            await peers.close()

    async def watch_peers(self) -> None:
        """Ask the others now and then, for ever. Raises BadInput for a clone, ForeignCluster for a mistyped id.

        The links of a follower are needed only once the leader is lost. A lost replica cannot say where it was.
        """
        missed, silent, took_ms = set[str](), set[str](), dict[str, int]()
        while others := self._peers.others:
            await self._clock.sleep(WATCH_MS if len(self._localities) == len(others) and not missed else LEARN_MS)
            answers = await asyncio.gather(*(self._ask(node_id, PLAN_TIMEOUT_S) for node_id in others))
            if self._consensus.leadership().leader_id is None:  # nobody dials a clone, so it hears no leader
                self._check_cluster()
                reached = (self._peers.channel(one.node_id) for one in answers if one.reachable)
                await asyncio.gather(*(self._check_own_name(other, LEADER_S) for other in reached))
            before, missed = missed, {one.node_id for one in answers if not one.reachable}
            self._unreached = sorted(before & missed)
            self._metrics.unreached.set(len(self._unreached))
            before_ms, took_ms = took_ms, {one.node_id: one.answer_ms for one in answers if one.reachable}
            self._peers_answer_ms = {
                name: min(ms, before_ms[name]) for name, ms in took_ms.items() if name in before_ms
            }
            all_say = all(one.HasField("frontends_connected") for one in answers if one.reachable)  # 0.5 does not
            elsewhere = sum(one.frontends_connected for one in answers)
            self._metrics.frontends_elsewhere.set(elsewhere if all_say else math.nan)
            before, silent = silent, set(filter(self._is_unheard, self._machine.state.nodes))
            self._unheard = sorted(before & silent)[:UNHEARD_MAX]
        await asyncio.Future()  # the service ends when one of its tasks does

    def _check_cluster(self) -> None:
        """Raises ForeignCluster where this replica has never taken part, and all others are of one other cluster."""
        said, *more = (self._refusals.get(node_id) for node_id in self._peers.others)
        if said and set(more) == {said} and self._config.state == "replicas" and is_unused(Path(self._config.data_dir)):
            raise odd_one_out(f'answer "{said}"')

    async def _check_own_name(self, other: grpc.aio.Channel, timeout_s: float) -> None:
        """Raises BadInput where that replica, or its leader, reaches another process under the name of this one."""
        me = self._peers.node_id
        request = admin_pb2.StatusRequest(sender=types_pb2.Sender(cluster_id=self._config.cluster_id, node_id=me))
        try:
            reply = await AdminStub(other).Status(request, timeout=timeout_s)
        except grpc.aio.AioRpcError:
            return  # it is asked again
        for one in reply.replicas:
            if one.node_id == me and one.process.startswith(self._generation) and one.process != self._process:
                raise BadInput(
                    "node_id",
                    f"another process answers as {me} where the other replicas look for it. Two with one name would "
                    "push each other out, so this one ends: give its host the files of its own site. To move a "
                    "replica, stop it first, and correct `peers` everywhere",
                )

    def _is_unheard(self, node_id: str) -> bool:
        """Whether this datanode is up, and its heartbeats do not come here."""
        node = self._machine.state.nodes.get(node_id)
        if node is None or node.status is not NodeStatus.UP:
            return False
        return self._book.heard_ago_ms(node_id, node.incarnation, self._clock.now_ms()) > WATCH_MS

    async def of_cluster(self, request: admin_pb2.StatusRequest, context: Any) -> admin_pb2.StatusReply:
        """The leader's view where there is a leader in reach, else this replica's."""
        try:
            async with asyncio.timeout(None if self._consensus.leadership().is_leader else LEADER_S):
                reply = await self.of_leader(request, context)
        except (NotLeader, TimeoutError, Unknown):
            reply = await self.of_replica()
        if self._config.object_store.tls and self._stores.addresses:  # its operators cannot ask them
            reply.stores_hidden = True
            if risk := at_risk(await self.stores()):
                reply.stores_at_risk, reply.stores_down = risk.what, risk.are_down
        return reply

    async def of_leader(self, request: admin_pb2.StatusRequest, context: Any) -> admin_pb2.StatusReply:
        """The leader's view. Raises NotLeader where nobody leads, and others where it does not answer."""
        return await self._forwarder.run(request, context, self._with_peers, lambda c: AdminStub(c).Status)

    def local(self) -> admin_pb2.StatusReply:
        """What this replica knows by itself."""
        state = self._machine.state
        leadership = self._consensus.leadership()
        now_ms = self._clock.now_ms()
        inventory = self._book.inventory(state, now_ms) if leadership.is_leader else None
        reply = admin_pb2.StatusReply(
            cluster_id=self._config.cluster_id,
            revision=state.revision,
            term=leadership.term,
            leader_id=leadership.leader_id or "",
            replicas=[self._myself()],
            tables=sum(1 for t in state.tables.values() if not t.dropping),
            regions=len(state.regions),
            regions_by_phase={name: n for name, n in state.shown_phases(self._clock.wall_ms()).items() if n},
            lease_ms=state.config.lease_ms,
            lease_held_ms=state.config.lease_held_ms,
            # Those of a standalone ask for a certificate that its operators do not have.
            stores=[] if self._config.object_store.tls else sorted(self._config.object_store.sites),
            feature_level=state.feature_level,
            in_etcd=self._config.state == "etcd",
            closed=bool(state.closed),
            settings={name: getattr(state.config, name) for name in state.config.by_hand},
        )
        heard = {h.node_id: h for h in self._book.memory(now_ms)}
        for node_id in sorted(state.nodes):
            node = state.nodes[node_id]
            entry = heard.get(node_id)
            age_ms = entry.age_ms if entry is not None and entry.incarnation == node.incarnation else node.silent_ms
            if inventory is not None:
                age_ms = inventory.silent_ms(node_id)
            reply.nodes.append(self._node(node, inventory[node_id] if inventory is not None else None, age_ms))
        for pause in state.pauses.values():
            reply.pauses.append(
                admin_pb2.Pause(
                    scope=pause.scope, reason=pause.reason, who=pause.who, expires_wall_ms=pause.expires_wall_ms
                )
            )
        stuck = undecided(state)
        reply.stuck.extend(stuck[:STUCK_MAX])
        reply.stuck_opening = sum(state.phase_of(state.regions[r]) is Phase.OPENING for r in stuck)
        for kind, last in sorted(state.backups.items()):
            reply.backups.add(
                kind=kind, number=last.number, ended_wall_ms=last.ended_ms, took_ms=last.took_ms,
                incomplete=last.incomplete,
            )  # fmt: skip
        return reply

    async def replicas(self, timeout_s: float) -> list[admin_pb2.Replica]:
        """All replicas, by node id, as each says of itself now."""
        wall_ms = self._clock.wall_ms()  # the others read their clocks now, however long a silent one is waited for
        others = await asyncio.gather(*(self._ask(node_id, timeout_s) for node_id in self._peers.others))
        myself = self._myself()
        myself.wall_ms = wall_ms
        return sorted([myself, *others], key=lambda r: r.node_id)

    async def stores(self) -> dict[str, sitestore_pb2.StatusReply | None]:
        """What each store of the sites says of itself. Nothing, where one of them says that to operators only."""
        refused = False

        async def ask(address: str) -> sitestore_pb2.StatusReply | None:
            nonlocal refused
            request = sitestore_pb2.StatusRequest()
            try:
                return await OperatorsStub(self._stores.channel(address)).Status(request, timeout=PEER_TIMEOUT_S)
            except grpc.aio.AioRpcError as error:
                refused |= error.code() is grpc.StatusCode.PERMISSION_DENIED  # as a store of 0.5 does
                return None  # not to answer is an answer here: the page says so

        addresses = sorted(self._stores.addresses)
        replies = await asyncio.gather(*map(ask, addresses))
        return {} if refused else dict(zip(addresses, replies, strict=True))

    async def levels(self) -> dict[str, int]:
        """The highest feature level that each replica knows, of those that answer."""
        return {one.node_id: one.feature_level for one in await self.replicas(PLAN_TIMEOUT_S) if one.reachable}

    def _myself(self) -> admin_pb2.Replica:
        wall_ms = self._clock.wall_ms()
        return admin_pb2.Replica(
            node_id=self._peers.node_id,
            address=self._peers.addresses[self._peers.node_id],
            locality=self._config.locality,
            leader=self._consensus.leadership().is_leader,
            reachable=True,
            applied_revision=self._machine.state.revision,
            store=next(iter(self._config.object_store.sites), ""),
            feature_level=FEATURE_LEVEL,
            wall_ms=wall_ms,
            free_bytes=_free_bytes(self._config.data_dir),
            configured=self._configured,
            release=release(),
            frontends=self._frontends.odd(wall_ms / 1000),
            certificate_end_s=int(first_end_s(self._config.tls, self._config.object_store.tls)),
            waits_for=self._waits_for(),
            why_no_leader=self._consensus.leadership().why_none,
            frontends_connected=self._frontends.connected,
            had_frontend=self._frontends.had_any,
            unreached=self._unreached,
            peers_answer_ms=self._peers_answer_ms,
            unheard=filter(self._is_unheard, self._unheard),
            has_another_store=self._parts.probes_missed > 1,  # one may have been deleted before it looked
            by_dev_up=self._by_dev_up,
            process=self._process,
            up_s=int((self._clock.now_ms() - self._started_ms) / 1000),
        )

    def _node(self, node: NodeRecord, view: NodeView | None, silent_ms: float) -> admin_pb2.Node:
        state = self._machine.state
        beat = self._book.last_beat(node) or Heartbeat(node.node_id, node.incarnation)
        drain, regions = state.drains.get(node.node_id), state.node_region_count(node.node_id)
        return admin_pb2.Node(
            node_id=node.node_id,
            incarnation=node.incarnation,
            address=node.address,
            locality=node.locality,
            status=self._status_word(node, view),
            silent_ms=max(0, int(min(silent_ms, 2**62))),
            regions=regions,
            capacity_regions=node.capacity_regions,
            unflushed_bytes=beat.unflushed_bytes if regions else 0,  # the last beat of a lost one is out of date
            lanes=[str(lane) for lane in state.node_lanes(node.node_id)],
            why=node.why or (view.trouble if view is not None else ""),
            answer_ms=beat.answer_ms,
            clock_ahead_ms=beat.clock_ahead_ms,
            release=beat.release,
            flush_age_ms=beat.flush_age_ms,
            stores_unreached=beat.stores_unreached,
            directory_room_bytes=beat.directory_room_bytes,
            drain_began_wall_ms=drain.started_wall_ms if drain else 0,
        )

    def _status_word(self, node: NodeRecord, view: NodeView | None) -> str:
        if node.status is NodeStatus.SUSPECT:
            return "suspect"
        if node.status in (NodeStatus.RELEASED, NodeStatus.LOST):
            return node.status.name.lower()
        if node.node_id in self._machine.state.drains:
            return "draining" if self._machine.state.regions_left_on(node.node_id) else "drained"
        if view is not None and not view.well:
            return "unwell"
        if view is not None and view.opening:
            return "opening"
        return "up"

    async def of_replica(self) -> admin_pb2.StatusReply:
        """What this replica knows, and which others answer it. They get more time while Raft hears all of them."""
        reply = self.local()
        all_follow = self._consensus.leadership().is_leader and not self._consensus.misses_a_follower()
        del reply.replicas[:]
        if all_follow or not reply.leader_id:
            reply.replicas.extend(await self.replicas(PLAN_TIMEOUT_S if all_follow else PEER_TIMEOUT_S))
            return reply
        replicas, up_s = await asyncio.gather(self.replicas(PEER_TIMEOUT_S), self._reached_by_others())
        for one in replicas:
            if not one.reachable and one.node_id in up_s:
                one.cut_from, one.up_s = self._peers.node_id, up_s[one.node_id]
        reply.replicas.extend(replicas)
        return reply

    async def of_peer(self, node_id: str) -> admin_pb2.StatusReply:
        """What that replica answers this one now, for a third one that may not reach it."""
        known = node_id in self._peers.others
        return admin_pb2.StatusReply(replicas=[await self._ask(node_id, PEER_TIMEOUT_S)] if known else [])

    async def _reached_by_others(self) -> dict[str, int]:
        """The other replicas that answer a third one, and for how many seconds each has run."""

        async def ask(via: str, of: str) -> dict[str, int]:
            try:
                reply = await self._status_of(via, PEER_TIMEOUT_S, of)
            except grpc.aio.AioRpcError:
                return {}  # it is a witness of nothing
            return {one.node_id: one.up_s for one in reply.replicas if one.node_id == of and one.reachable}

        told = await asyncio.gather(*(ask(*pair) for pair in permutations(self._peers.others, 2)))
        return {node_id: up_s for one in told for node_id, up_s in one.items()}

    async def _with_peers(self, request: admin_pb2.StatusRequest) -> admin_pb2.StatusReply:
        return await self.of_replica()

    async def _status_of(self, node_id: str, timeout_s: float, of: str = "") -> admin_pb2.StatusReply:
        me = self._peers.node_id
        request = admin_pb2.StatusRequest(
            sender=types_pb2.Sender(cluster_id=self._config.cluster_id, node_id=me), of=of
        )
        stub = AdminStub(self._peers.channel(node_id))
        return await stub.Status(request, timeout=timeout_s, metadata=((FORWARDED, me),))

    async def _ask(self, node_id: str, timeout_s: float) -> admin_pb2.Replica:
        asked_ms = self._clock.now_ms()
        self._refusals.pop(node_id, None)
        try:
            reply = await self._status_of(node_id, timeout_s)
        except grpc.aio.AioRpcError as error:
            if isinstance(refusal := typed(error), ForeignCluster):
                self._refusals[node_id] = str(refusal)
            # Not reached is an answer here: the reply says so.
            address, locality = self._peers.addresses[node_id], self._localities.get(node_id, "")
            return admin_pb2.Replica(node_id=node_id, address=address, locality=locality, reachable=False)
        found = next(
            (r for r in reply.replicas if r.node_id == node_id),
            admin_pb2.Replica(node_id=node_id, address=self._peers.addresses[node_id], reachable=True),
        )
        found.answer_ms = int(self._clock.now_ms() - asked_ms)
        self._localities[node_id] = found.locality
        return found


def _configured(config: MetasrvConfig) -> dict[str, float]:
    """What has to be the same in all replicas, as numbers. `metactl doctor` calls them by these names."""
    settings = msgspec.to_builtins(replicated(config))
    access = [sorted(set(names)) for names in msgspec.structs.astuple(config.access)]
    return {
        **{name: float(value) for name, value in settings.items() if name != "by_hand"},
        "election_ms_min": config.timing.election_ms_min,
        "election_ms_max": config.timing.election_ms_max,
        "veto.within_ms (0 without a veto)": config.veto.within_ms if config.veto else 0,
        "the checksum of veto.url": crc32(config.veto.url.encode()) if config.veto else 0,
        "warm_standby (1 is true)": config.warm_standby,
        "the checksum of [access]": crc32(msgspec.json.encode(access)),
    }


def _free_bytes(folder: str) -> int:
    """Of its disk; 0 where there is no such folder, since the state is elsewhere."""
    try:
        return max(1, shutil.disk_usage(folder).free)
    except OSError:
        return 0

"""One replica of metasrv: the parts put together, and the one loop that turns decisions into commands.

Only commands decide. What the leader remembers beside the state (who was heard when, what it said last) is lost with
it and rebuilt by the next one. Order: consensus persists, then sends, then applies; streams are told after the apply.
"""

import asyncio
from collections.abc import Callable

import grpc
import grpc.aio
import structlog
from prometheus_client import CollectorRegistry
from starlette.applications import Starlette

from groundwork.core.consensus import DISK_IS_LATE, Consensus, Leadership, StateMachine
from groundwork.core.errors import BadInput, ForeignCluster, NotLeader, StoreUnavailable, Unknown
from groundwork.core.ports import Clock, ObjectStore
from groundwork.objects import generations
from groundwork.owned.waiting import MOVING
from groundwork.protos.metasrv.v1 import replica_pb2
from groundwork.protos.metasrv.v1.replica_pb2_grpc import ReplicasStub
from groundwork.runtime.certificates import check_says_role
from groundwork.runtime.clock import rest
from groundwork.runtime.http import HttpListener
from groundwork.runtime.pages import served_under
from groundwork.runtime.rpc import listen
from groundwork.runtime.shared_port import SharedServer, shared_server
from metasrv.again import GenerationWatch, export, make_lost_changes
from metasrv.api.gauges import count_outcomes
from metasrv.api.interceptor import CHANGES, READS, Guard
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.api.services import Services
from metasrv.config import MetasrvConfig, replicated
from metasrv.core import commands
from metasrv.core.decisions import Decision
from metasrv.core.leases import HeardNode, Past
from metasrv.core.machine import Machine
from metasrv.core.procedures import Procedures
from metasrv.core.replicated.audit import Outcome
from metasrv.core.supervisor import Supervisor
from metasrv.reached import SetBackWatch

log = structlog.get_logger()
ConsensusFactory = Callable[[StateMachine, SharedServer, CollectorRegistry], Consensus]
HttpFactory = Callable[[Starlette, str], HttpListener]
HEARD_TIMEOUT_MS_MAX = 300
STORE_RETRY_MS = 500
REST_MS = 600  # the longest that a leader looks after nobody; mostly it looks sooner, for a beat that is late
AWAKE_A_LEASE = 6  # how often in a lease a replica notes that it is awake; half a lease without that was an absence
# After these the supervisor may have something to do at once.
_POKES = frozenset((
    "Register", "Release", "Suspect", "Clear", "Failover", "Drain", "Undrain", "StartMigration", "Rebalance", "Resume",
    "restored",
))  # fmt: skip


class Service:
    """See the module docstring. `consensus` makes the consensus port on this replica's gRPC server."""

    def __init__(
        self,
        config: MetasrvConfig,
        clock: Clock,
        store: ObjectStore,
        consensus: ConsensusFactory,
        http: HttpFactory | None = None,
    ) -> None:
        self.config = config
        self.clock = clock
        self.metrics = Metrics()
        self.machine = Machine()
        self._store = store
        self._generation = GenerationWatch(config, store, clock)
        check_says_role(config.tls, config.access)
        self._guard = Guard(
            config.cluster_id,
            config.peers,
            lambda why: self.metrics.refusals.labels(why).inc(),
            config.access,
            lambda: self.machine.state,
            lambda *told: self._faces.denied(*told),
        )
        self._server = shared_server([self._guard], config.tls, in_turns=READS | CHANGES)
        self.consensus = consensus(self.machine, self._server, self.metrics.registry)
        parts = Parts(config, clock, self.machine, self.consensus, self.metrics)
        self.book, self._peers, self._proposer, self._poke = parts.book, parts.peers, parts.proposer, parts.poke
        self._stores, self._clocks = parts.stores, parts.clocks
        count_outcomes(self.metrics, self.machine, self.consensus, clock)
        self._faces = Services(parts, self.waits_for, store)
        self._http = (http or served_under(config.tls))(self._faces.http_app(), config.http_listen)
        self._set_back = SetBackWatch(config, self.machine, self.consensus, store, clock)
        parts.store_is_foreign = self._set_back.store_is_foreign
        self._tasks: list[asyncio.Task[None]] = []
        self._not_begun = ""
        self._rests = False
        self._given_up = parts.given_up

    async def start(self) -> None:
        """Recover, listen, and begin. Raises BadInput, Damaged, ForeignCluster: one line for the operator each."""
        await self._generation.look()
        if self.config.state == "replicas":
            await self._faces.check_no_clone()
        self._faces.add_to(self._server, self._guard)
        listen(self._server, self.config.listen, self.config.tls)
        self.machine.subscribe(self._applied)
        self.consensus.on_leadership(self._leadership_changed)
        await self.consensus.start()
        held = self.machine.state.cluster_id
        if held and held != self.config.cluster_id:
            raise ForeignCluster(
                f"cluster_id: the data folder holds cluster {held}, the configuration says {self.config.cluster_id}"
            )
        await self._server.start()
        await self._http.start()
        self._tasks = [
            asyncio.create_task(self._run(), name="leader-loop"),
            asyncio.create_task(self._stay_awake(), name="awake"),
            asyncio.create_task(self._generation.run(), name="generation"),
            asyncio.create_task(self._faces.watch_peers(), name="peers"),
            asyncio.create_task(self._clocks.follow(), name="clocks"),
        ]
        if self.config.state == "replicas":
            self._tasks.append(asyncio.create_task(self._set_back.run(), name="set-back"))
        log.info("started", listen=self.config.listen, http=self.config.http_listen, replicas=len(self.config.peers))

    def waits_for(self) -> str:
        """What keeps this replica from being ready, for people; "" when nothing does."""
        leader_id = self.consensus.leadership().leader_id
        if not self._tasks:
            return self.consensus.leadership().why_none or "it reads its state"
        if leader_id is None:
            needs = "a majority must be up and reach each other, and all while one has an empty folder"
            return f"it hears no leader: {self.consensus.leadership().why_none or needs}"
        if (why := self.consensus.leadership().why_none) == DISK_IS_LATE or (why and self.config.state == "store"):
            return why
        if not self.machine.state.cluster_id:
            return self._not_begun or f"{leader_id}, which leads, has not begun the cluster yet: see why there"
        if self._proposer.waits_for_lost_changes and leader_id == self.config.node_id:
            return self._not_begun or "a new generation begins: it reads the manifests of all regions"
        if self.machine.state.closed and self.config.state == "store":
            return "it takes over the metadata of a cluster"
        if self.machine.state.closed:
            return "the metadata were given up: keep this replica until `metactl meta export` ends without an error"
        if not self.consensus.counts():
            return "its disk was lost or set back, and it copies everything: until then the cluster bears no other loss"
        return ""

    async def failed(self) -> None:
        """Returns never; raises what ended the loop: a defect, or a state that is another cluster's."""
        if not self._tasks:
            return
        ended, _ = await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in ended:
            task.result()

    async def stop(self) -> None:
        """Hand leadership over where there is a follower to take it, then stop."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._faces.stop()
        await self.consensus.stop()
        await self._server.stop(0.1)
        await self._http.stop()
        await self._peers.close()
        await self._stores.close()

    # ---------------------------------------------------------------- what wakes the loop

    def _applied(self, revision: int, outcome: Outcome) -> None:
        if not outcome.refused and self.consensus.leadership().is_leader:
            if outcome.kind == "Register":
                for node_id in outcome.nodes:
                    self.book.registered(node_id, outcome.value, self.clock.now_ms())
            elif outcome.kind == "Rebalance":
                self.book.settle()
            elif outcome.kind == "Failover":
                log.info("failover_committed", revision=revision, regions=len(outcome.regions))
        if outcome.kind in _POKES or self._rests:
            self._poke.set()

    def _leadership_changed(self, leadership: Leadership) -> None:
        self.book.led_by(leadership.leader_id)
        log.info("leadership", term=leadership.term, leader_id=leadership.leader_id, mine=leadership.is_leader)
        if leadership.is_leader and self.config.state == "replicas":
            self._generation.doubt()
        self._poke.set()

    # ---------------------------------------------------------------- the loop

    async def _run(self) -> None:
        while True:
            leadership = self.consensus.leadership()
            if leadership.is_leader:
                await self._lead(leadership.term)
            else:
                await self._poke.wait()
            self._poke.clear()

    def _leads(self, term: int) -> bool:
        leadership = self.consensus.leadership()
        return leadership.is_leader and leadership.term == term

    async def _lead(self, term: int) -> None:
        """Judge nodes and carry procedures on until leadership ends."""
        self.book.awake(self.clock.now_ms())  # it may have been elected on waking
        self.book.elected(self.clock.now_ms(), self._faces.replicas.past())
        await self._judge(term)

    async def _stay_awake(self) -> None:
        """Whoever slept heard nobody, and blames nobody for it (T3): also a follower, which is asked or elected next.

        A leader that waits for a commit is not away: else slow commits would put off every failover.
        The same timer notices a follower that is away, so that an idle replica needs no second one.
        """
        while True:
            self.book.awake(self.clock.now_ms())
            if self.consensus.misses_a_follower() and not self.machine.state.closed:
                self._generation.follower_is_away()
            await self.clock.sleep(rest(self.config.timing.lease_ms / AWAKE_A_LEASE, self.clock.now_ms()))

    async def _judge(self, term: int) -> None:
        supervisor = Supervisor(self.config.node_id, sorted(self.config.peers), self.config.warm_standby)
        told = False
        procedures = Procedures(alone=self.config.state == "store", standbys=self.config.warm_standby)
        while self._leads(term):
            try:
                if not await self._prepare():
                    continue
                if not told:
                    await self._tell_who_leads(term)
                    told = True
                if await self._step(supervisor, procedures):
                    continue
            except NotLeader:
                pass  # this replica hears so in its next turn, which comes only when this loop rests
            except BadInput as error:
                log.exception("decision_too_large", reason=str(error), means="decided anew at the next tick")
            except Unknown as error:
                log.warning("decision_not_committed", reason=str(error), means="decided anew at the next tick")
            await self._rest()

    async def _tell_who_leads(self, term: int) -> None:
        """Once a term, however often it is tried: what comes next was decided by another leader than before."""
        said = f"{self.config.node_id} leads metasrv, in term {term}"
        await self._proposer.propose(commands.Note(kind="leader", sentence=said, request_id=f"leader-{term}"))

    async def _rest(self) -> None:
        """Until poked, or for one tick; for longer while there is nothing that time alone could bring."""
        began_ms, tick_ms = self.clock.now_ms(), float(self.config.timing.tick_ms)
        quiet_ms = min(self.book.quiet_until_ms(self.machine.state) - began_ms, REST_MS)
        self._rests = quiet_ms > tick_ms
        wait_ms = max(tick_ms, quiet_ms)
        try:
            async with asyncio.timeout(wait_ms / 1000):
                await self._poke.wait()
        except TimeoutError:
            self.metrics.loop_lag_s.set(max(0.0, self.clock.now_ms() - began_ms - wait_ms) / 1000)
        self._poke.clear()
        self._rests = False

    async def _step(self, supervisor: Supervisor, procedures: Procedures) -> bool:
        """One look at everything; whether something was applied, so that it is worth looking again at once."""
        now_ms, wall_ms = self.clock.now_ms(), self.clock.wall_ms()
        applied = await self._carry_out(supervisor.step(now_ms, wall_ms, self.machine.state, self.book))
        if applied and self.machine.state.lost:
            return True  # regions without an owner come before planned work
        now_ms = self.clock.now_ms()
        return await self._carry_out(procedures.step(now_ms, wall_ms, self.machine.state, self.book)) or applied

    async def _carry_out(self, decisions: list[Decision]) -> bool:
        """Whether anything was applied. Commands travel together: none waits until the one before is durable."""
        for decision in decisions:
            self.metrics.decisions.inc()
            log.info(f"{decision.kind}_decided", sentence=decision.sentence, fields=decision.fields)
        proposed = [self._proposer.propose(decision.command) for decision in decisions if decision.command is not None]
        outcomes = await asyncio.gather(*proposed, return_exceptions=True)
        for error in (outcome for outcome in outcomes if isinstance(outcome, BaseException)):
            raise error  # not before all have an outcome: what is decided next is decided from that
        for decision in decisions:
            if decision.ask_replicas:
                await self._ask_replicas()
            if decision.transfer_to:
                await self.consensus.transfer(decision.transfer_to)
        return any(isinstance(outcome, Outcome) and not outcome.refused for outcome in outcomes)

    async def _ask_replicas(self) -> None:
        """What did the other replicas hear, and how long ago?"""
        await asyncio.gather(*(self._ask_replica(node_id) for node_id in self._peers.others))

    async def _ask_replica(self, node_id: str) -> None:
        request = replica_pb2.HeardRequest(cluster_id=self.config.cluster_id)
        # Well below half a lease, or the leader would take its own patience for an absence (T3).
        timeout_s = min(HEARD_TIMEOUT_MS_MAX, self.config.timing.lease_ms / 8) / 1000
        try:
            reply = await ReplicasStub(self._peers.channel(node_id)).Heard(request, timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            log.info("replica_did_not_say", replica_id=node_id, code=error.code().name)
            return
        heard = [HeardNode(n.node_id, n.incarnation, n.age_ms) for n in reply.nodes]
        past = Past(reply.term, {led.replica_id: led.age_ms for led in reply.leaders}, reply.listening_ms)
        self.book.reported(node_id, heard, self.clock.now_ms(), past)

    # ---------------------------------------------------------------- bootstrap

    async def _give_up(self) -> None:
        """Put the closed state where a standalone finds it, once; there is nothing else to do any more."""
        if not self._given_up.is_set():
            try:  # else it would say that they are exported, and nobody would find them
                await generations.check_begun(self._store, self.config.cluster_id)
            except BadInput as error:
                raise ForeignCluster(str(error)) from error  # ends the process, and another replica leads
            except StoreUnavailable as error:
                log.warning("export_waits", reason=str(error), means="the object store must say whose it is first")
                await self.clock.sleep(STORE_RETRY_MS)
                return
            await export(self._store, self.clock, self.config, self.machine)
            self._given_up.set()
        await self.clock.sleep(STORE_RETRY_MS)

    async def _open_as_standalone(self) -> None:
        """The drains and pauses of the cluster end: they would keep all regions from the only datanode."""
        state, me = self.machine.state, self.config.node_id
        opening: list[commands.Command] = [commands.Close(closed=False)]
        opening += (commands.Undrain(node_id=node_id, who=me) for node_id in state.drains)
        opening += (commands.Resume(scope=scope, who=me) for scope in state.pauses)
        await asyncio.gather(*map(self._proposer.propose, opening))

    async def _make_lost_changes(self, generation: int) -> None:
        try:
            await make_lost_changes(self._store, self.machine, self._proposer)
        except StoreUnavailable as error:
            log.warning("generation_waits", reason=str(error), means="the manifests of all regions must be read first")
            self._not_begun = f"generation {generation} has not begun: {error}"
            await self.clock.sleep(STORE_RETRY_MS)
        else:
            self._proposer.made_lost_changes = generation

    async def _prepare(self) -> bool:
        """Whether the state is this cluster's and begun. Begins it (generation 1) where it is empty."""
        state = self.machine.state
        wanted = replicated(self.config)
        if self._proposer.waits_for_lost_changes:
            await self._make_lost_changes(state.generation)
            return False
        if state.closed and self.config.state == "store":
            await self._open_as_standalone()
        elif state.closed:
            await self._give_up()
            return False
        if state.cluster_id:
            wanted = state.config.then(wanted)
            if state.config != wanted:
                await self._proposer.propose(commands.SetConfig(config=wanted, who=self.config.node_id))
            return True
        if self.config.generation > 1:
            raise ForeignCluster(
                "generation: there is no state yet: copy what `metasrv begin-again` made, or run `metactl meta import`"
                ". To grow from a standalone, give each replica the generation that the standalone has, and an empty"
                " data_dir"
            )
        try:
            if await self._store.list(MOVING):  # who moves it would delete the rows that this cluster takes
                raise ForeignCluster(
                    "data_dir: a standalone is on its way into the object store, and these replicas would begin without"
                    ' it. Stop all of them, empty the data_dir of each, and start them with `state = "replicas"`'
                )
            # Else a cluster that has its state elsewhere would begin once more in an empty etcd, without its tables.
            by = "etcd" if self.config.state == "etcd" else ""
            await generations.begin(self._store, self.config.cluster_id, 1, by, await self.consensus.home())
        except BadInput as error:
            raise ForeignCluster(str(error)) from error  # ends the process: nobody else can begin this cluster either
        except StoreUnavailable as error:
            log.warning("bootstrap_waits", reason=str(error), means="the object store must say whose it is first")
            self._not_begun = f"the cluster has not begun: {error}"
            await self.clock.sleep(STORE_RETRY_MS)
            return False
        # A new cluster has no release to go back to. This comes first, so that no crash leaves it out.
        await self._proposer.propose(commands.Activate(to=commands.FEATURE_LEVEL))
        await self._proposer.propose(commands.BeginTokens())
        outcome = await self._proposer.propose(
            commands.Bootstrap(cluster_id=self.config.cluster_id, generation=1, config=wanted)
        )
        log.info("bootstrapped", cluster_id=self.config.cluster_id, generation=1, revision=outcome.revision)
        return not outcome.refused

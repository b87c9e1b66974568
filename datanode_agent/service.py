"""The agent: one registration after another, and the engine that serves under it.

A registration gives an incarnation. Under it the agent beats, opens its lanes, follows its orders and reports what it
did, until a refusal says that the incarnation is over: then every region is closed, and it registers again by itself.
Metasrv being away ends nothing: the lease runs out, requests are refused, memtables stay, and a grant resumes it (P7).
"""

import asyncio
import math

import structlog

from datanode_agent.agent.beating import HeartbeatResult
from datanode_agent.agent.draining import drain
from datanode_agent.agent.incarnation import CurrentLease, Incarnation
from datanode_agent.agent.metasrv_link import MetasrvLink
from datanode_agent.callers import Callers
from datanode_agent.config import DatanodeConfig
from datanode_agent.engine.engine import Engine
from datanode_agent.environment import Environment, of_this_machine
from datanode_agent.logs import check_same_log, open_logs
from datanode_agent.metrics import Metrics
from datanode_agent.own_address import check_no_clone
from datanode_agent.server import DatanodeServicer, ExpectedTarget
from datanode_agent.stores import check_access, try_store, watch_store
from groundwork.client.same_store import check_same_store
from groundwork.core.errors import BadInput, ForeignCluster, MetasrvError, PermissionDenied, Refused
from groundwork.core.levels import FEATURE_LEVEL
from groundwork.core.ports import LogStore, ObjectStore, Workers
from groundwork.core.reports import Report
from groundwork.objects import generations, open_object_store
from groundwork.objects.counted import CountedStore
from groundwork.protos.metasrv.v1 import nodes_pb2
from groundwork.runtime.certificates import check_says_role
from groundwork.runtime.clock import rest
from groundwork.runtime.pages import ProcessMetrics, Readiness, pages
from groundwork.runtime.rpc import aio_server, check_free, listen
from groundwork.runtime.workers import ThreadWorkers

log = structlog.get_logger()

EXIT_OK = 0
EXIT_DEFECT = 1
EXIT_TAKEN_OVER = 3  # another data folder holds the node id: systemd must not start this one again
WATCH_MS = 100.0  # while there is no lease, and when one is about to end
REST_MS = 500.0  # else
UNHEARD_MS = 1_000.0  # without an answer of metasrv until that is worth a line: it may be starting, too
REGISTER_PAUSE_MS_FIRST = 100.0
REGISTER_PAUSE_MS_MAX = 5_000.0
SERVED_WELL_MS = 10_000.0
RELEASE_MS = 5_000.0
REPORTS_MS = 3_000.0
NO_LEASE_MS = 10_000.0  # then a stop waits no longer: all hosts may be going down, and the log has the rows
STORE_THREADS = 32
_SERVER_ENDED = "the gRPC server ended by itself. The datanode ends too, so that others get its regions: start it again"


class DatanodeReadiness(Readiness, frozen=True):
    """With the registration that it has, or 0."""

    incarnation: int
    lease_left_ms: int


class Agent:
    """One datanode process. `run()` is its life."""

    def __init__(
        self,
        config: DatanodeConfig,
        fast: bool = False,
        takeover: bool = False,
        surroundings: Environment | None = None,
        is_standalone: bool = False,
    ) -> None:
        self._config = config
        self._fast = fast or config.stop == "fast"
        self._takeover = takeover
        self._is_standalone = is_standalone
        self._around = surroundings or of_this_machine(config)
        self._clock = self._around.clock
        self._metrics = Metrics()
        self._folder = self._around.folder
        self._lease = CurrentLease()
        self._identity = ExpectedTarget(config.cluster_id, config.node_id, self._lease.left_ms)
        self._link = MetasrvLink(config.metasrv, config.tls, config.cluster_id, config.node_id, self._clock)
        self._incarnation: Incarnation | None = None
        self._objects: ObjectStore | None = None
        self._is_store_new = False  # run() has opened it, and it was not compared with that of metasrv yet
        self._is_store_untried = False  # it did not answer when run() tried it
        self._registered_before = False
        self._failure = ""  # why the incarnation before this one served nothing
        self._stops_asked = 0
        self._leased_ms = 0.0  # when it last had a lease, or began to stop
        self._stop = asyncio.Event()
        self._hurry = asyncio.Event()
        self._crash: asyncio.Future[None] | None = None

    async def run(self) -> int:
        """Serve until it is stopped, or its registration ends for good; the exit status. Raises BadInput."""
        check_says_role(self._config.tls, self._config.access)
        check_free(self._config.listen)
        self._folder.open(holds_data=False)
        workers = ThreadWorkers("work", self._config.worker_threads)
        # Apart from the work: its threads only wait for the disk, and a takeover claims many regions at a time.
        syncs = ThreadWorkers("object-store", STORE_THREADS)
        # Apart as well: a large write would wait behind every scan, and its lane be given up as one that hangs.
        lanes = ThreadWorkers("lanes", self._config.worker_threads)
        try:
            own = self._config
            self._objects = open_object_store(
                own.object_store, syncs, own.tls, True, cluster_id=own.cluster_id, appends=True
            )
            store, self._is_store_new = CountedStore(self._objects), True
            store.metrics.register(self._metrics.registry)
            ProcessMetrics(self._metrics.registry, own.tls, own.kafka.shown if own.kafka else None)
            if (logs := await self._let_in(store, lanes)) is None:
                return EXIT_OK
            return await self.serve(store, logs, workers)
        finally:
            workers.close()
            lanes.close()
            syncs.close()
            self._folder.close()

    async def _let_in(self, store: ObjectStore, workers: Workers) -> LogStore | None:
        """The log store, once both stores give it all rights; None if it was stopped before. Raises BadInput."""

        async def ask() -> LogStore:
            await check_no_clone(self._config, self._folder, self._takeover)
            logs = await open_logs(self._config, store, self._clock, workers)
            self._is_store_untried = not await check_access(store, self._config.node_id)
            return logs

        check = asyncio.create_task(ask())
        stop = asyncio.create_task(self._stop.wait())
        try:
            await asyncio.wait((check, stop), return_when=asyncio.FIRST_COMPLETED)
            return check.result() if check.done() else None
        finally:
            for task in (check, stop):
                task.cancel()
            await asyncio.gather(check, stop, return_exceptions=True)

    async def serve(self, store: ObjectStore, logs: LogStore, workers: Workers) -> int:
        """As run(), over stores that are open, in a data folder that is."""
        config = self._config
        self._store = store
        self._crash = asyncio.get_running_loop().create_future()
        self._engine = Engine(
            node_id=config.node_id, store=store, logs=logs, clock=self._clock, workers=workers,
            config=config.engine.on(config.object_store), lease=self._lease, report=self._report,
            registry=self._metrics.registry, crashed=self._crashed, is_standalone=self._is_standalone,
        )  # fmt: skip
        self._heartbeats = self._around.beats(self._heard, self._crashed)
        http = self._around.http(
            pages(self._readiness, self._metrics.registry, self._refresh_gauges), config.http_listen
        )
        server = aio_server([Callers(config.access)] if config.tls else [])
        servicer = DatanodeServicer(
            self._engine, self._identity, self._clock, self._metrics,
            config.writes_in_flight_max, config.scans_in_flight_max,
        )  # fmt: skip
        servicer.add_to(server)
        listen(server, config.listen, config.tls)
        await http.start()
        # It is cancelled only after the server's stop, which waits for the same future inside gRPC.
        server_ended = asyncio.create_task(server.wait_for_termination(), name="server")
        try:
            await server.start()
            self._heartbeats.start()
            return await self._live_until_stopped(server_ended)
        finally:
            await workers.run(self._heartbeats.stop)
            await server.stop(0.5)
            server_ended.cancel()
            await http.stop()
            await self._link.calls.close()

    def waits_for(self) -> str:
        """What keeps it from being ready, for people; "" when nothing does."""
        return self._readiness().why

    def stop(self) -> None:
        """Stop gracefully; asked a second time, without waiting for the drain."""
        self._stops_asked += 1
        self._stop.set()
        if self._stops_asked > 1:
            self._hurry.set()

    async def _live_until_stopped(self, server_ended: asyncio.Task[bool]) -> int:
        assert self._crash is not None
        watch = asyncio.create_task(self._watch_lease(), name="lease")
        store = asyncio.create_task(watch_store(self._objects, self._engine, self._metrics, self._clock), name="store")
        life = asyncio.create_task(self._live(), name="life")
        stop = asyncio.create_task(self._stop.wait(), name="stop")
        tasks = (life, stop, watch, store)
        try:
            await asyncio.wait((*tasks, self._crash, server_ended), return_when=asyncio.FIRST_COMPLETED)
            if server_ended.done():
                raise RuntimeError(_SERVER_ENDED) from server_ended.exception()
            for ended in (self._crash, watch, store):
                if ended.done():
                    ended.result()
            if life.done():
                return life.result()
            await self._stop_gracefully(life, watch)
            return EXIT_OK
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _live(self) -> int:
        """Register and serve, again and again; an exit status when that has an end."""
        pause_ms = REGISTER_PAUSE_MS_FIRST
        self._engine.note_time(None)
        while not self._stop.is_set():  # else it would release one incarnation, and leave the next one behind
            began_ms = self._clock.now_ms()
            try:
                reply = await self._register()
            except Refused as error:
                if self._registered_before and not isinstance(error, PermissionDenied):  # which may be mended
                    log.error("taken_over", why=str(error))  # noqa: TRY400 (one line, no traceback: an operator's act)
                    return EXIT_TAKEN_OVER
                raise BadInput("node_id", str(error)) from error
            self._incarnation = incarnation = Incarnation(
                reply, self._config.lanes, self._engine, self._link, self._heartbeats, self._clock, self._metrics,
                self._check_store, None if self._objects is None else self._store,
            )  # fmt: skip
            self._lease.lease = incarnation.lease
            self._identity.incarnation = incarnation.token
            self._registered_before = True
            try:
                await incarnation.serve()
            finally:
                self._lease.lease = None
                self._identity.incarnation = 0
                self._heartbeats.pause()
            await self._engine.abandon()
            self._incarnation, self._failure = None, incarnation.failure
            served_well = self._clock.now_ms() - began_ms > SERVED_WELL_MS
            pause_ms = REGISTER_PAUSE_MS_FIRST if served_well else min(2 * pause_ms, REGISTER_PAUSE_MS_MAX)
            await self._clock.sleep(pause_ms)
        return EXIT_OK

    async def _check_store(self) -> None:
        """Before a lane is opened: nobody else would ever read what it acknowledges in another store."""
        await generations.check_begun(self._store, self._config.cluster_id, to_serve=True)
        if self._is_store_untried:
            await try_store(self._store, self._config.node_id)
            self._is_store_untried = False
        if self._is_store_new:
            await check_same_store(self._store, self._link.calls)
            await check_same_log(self._config, self._store)
            self._is_store_new = False

    async def _register(self) -> nodes_pb2.RegisterReply:
        config = self._config
        request = nodes_pb2.RegisterRequest(
            address=config.address, locality=config.locality, lanes=config.lanes,
            capacity_regions=config.capacity_regions, folder_id=self._folder.folder_id,
            takeover=self._takeover and not self._registered_before, request_id=self._around.random_id(),
            feature_level=FEATURE_LEVEL,
        )  # fmt: skip
        try:
            reply = await self._link.register(request)
        except ForeignCluster as error:
            self._folder.forget()
            raise ForeignCluster(f"cluster_id: {error}: correct cluster_id or metasrv") from error
        try:
            self._folder.registered(reply.incarnation)
        except BadInput as error:  # if it ended here, it would take its regions back at each start, and serve none
            log.warning("registration_not_written", why=str(error), means="after a crash its regions may wait a lease")
        self._metrics.registrations.inc()
        self._metrics.incarnation.set(reply.incarnation)
        log.info("registered", incarnation=reply.incarnation, lease_ms=reply.lease_ms, beat_ms=reply.beat_ms)
        return reply

    def _report(self, report: Report) -> None:
        if self._incarnation is not None:
            self._incarnation.reporter.add(report)

    def _heard(self, heard: HeartbeatResult) -> None:
        self._metrics.beats_answered.labels("grant" if heard.refusal is None else heard.refusal.name.lower()).inc()
        if heard.refusal is None:
            self._metrics.beat_round_trip_seconds.observe(heard.round_trip_ms / 1000)
            self._engine.note_time(heard.wall_ms or None)
        if self._incarnation is not None:
            self._incarnation.heard(heard)

    def _crashed(self, error: BaseException) -> None:
        if self._crash is not None and not self._crash.done():
            self._crash.set_exception(error)

    def _refresh_gauges(self) -> None:
        incarnation = self._incarnation
        self._metrics.lease_left_seconds.set(self._lease.left_ms() / 1000)
        self._metrics.beats_sent.set(self._heartbeats.beats_sent)
        self._metrics.reports_waiting.set(len(incarnation.reporter) if incarnation is not None else 0)
        self._engine.refresh_gauges(waits_for_metasrv=incarnation is None and bool(self._link.calls.trouble))

    async def _watch_lease(self) -> None:
        """Log when the lease is lost or back, and when metasrv is not reached."""
        valid, told, since_ms = False, False, math.inf
        while True:
            trouble, now_ms = self._link.calls.trouble, self._clock.now_ms()
            since_ms = min(since_ms, now_ms) if trouble else math.inf
            unheard = now_ms - since_ms >= UNHEARD_MS
            if unheard and not told:
                log.warning("no_replica_answers", reason=trouble)
            told = unheard
            if (left_ms := self._lease.left_ms()) > 0:
                self._leased_ms = now_ms
            if (left_ms > 0) is not valid:
                valid = left_ms > 0
                log.log(20 if valid else 30, "lease_granted" if valid else "lease_lost", left_ms=round(left_ms))
                if not valid:
                    self._metrics.leases_lost.inc()
            await self._clock.sleep(max(WATCH_MS, min(left_ms, rest(REST_MS, self._clock.now_ms()))))

    def _readiness(self) -> DatanodeReadiness:
        incarnation, left_ms = self._incarnation, self._lease.left_ms()
        why = ""
        if incarnation is None:
            why = self._link.calls.trouble or self._failure or "no metasrv replica has taken its registration yet"
        elif not incarnation.started:
            why = incarnation.failure or self._failure or "its lanes are not open yet"
        elif not incarnation.admitted:
            why = "no grant names its lanes yet"
        elif left_ms <= 0 and (refusal := self._heartbeats.refusal()):
            why = f"it has no lease: metasrv refuses its heartbeats: {refusal}"
        elif left_ms <= 0:
            why = "it has no lease: metasrv does not grant"
        elif self._stop.is_set():
            why = "it is stopping"
        return DatanodeReadiness(not why, why, self._config.node_id, self._identity.incarnation, int(left_ms))

    async def _stop_gracefully(self, life: asyncio.Task[int], watch: asyncio.Task[None]) -> None:
        """Drain, or flush; deliver the last reports; release."""
        incarnation = self._incarnation
        log.info("stopping", fast=self._fast, registered=incarnation is not None)
        if incarnation is None:
            return
        self._leased_ms = self._clock.now_ms()
        if not self._fast:
            await drain(
                self._link, self._engine, self._clock, incarnation.token, self._around.random_id(),
                self._config.stop_deadline_ms, lambda: self._hurry.is_set() or self._is_long_without_lease(),
            )  # fmt: skip
        try:
            async with asyncio.timeout(self._config.stop_deadline_ms / 1000):
                await self._flush()
        except (TimeoutError, MetasrvError) as error:
            log.warning("not_all_flushed", why=str(error) or "the deadline is over")
        try:
            async with asyncio.timeout(REPORTS_MS / 1000):
                await incarnation.reporter.drained()
        except TimeoutError:
            log.warning("reports_left", reports=len(incarnation.reporter))
        watch.cancel()  # a lease that is given back is not lost
        life.cancel()
        await asyncio.wait({life})
        try:
            await self._link.release(incarnation.token, "itself, as it stopped", RELEASE_MS)
        except MetasrvError as error:
            log.warning("not_released", why=str(error))
            return
        self._folder.released()
        log.info("released", incarnation=incarnation.token)

    def _is_long_without_lease(self) -> bool:
        return self._clock.now_ms() - self._leased_ms > NO_LEASE_MS

    async def _flush(self) -> None:
        """Flush, and end the engine. Raises TimeoutError, and as the engine does."""
        flush = asyncio.create_task(self._engine.stop(flush=True), name="last-flush")
        try:
            while not (await asyncio.wait({flush}, timeout=WATCH_MS / 1000))[0]:
                if self._is_long_without_lease():
                    raise TimeoutError("it has no lease any more: the next owners replay the log")
            flush.result()
        finally:
            flush.cancel()
            await asyncio.wait({flush})

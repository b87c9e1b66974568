"""EtcdConsensus: the consensus port on etcd. Any number of replicas may run, and one is enough.

A replica has a lease in etcd and reads the log as it grows, all by one connection: a session. Where that fails it
begins another one with the next member of etcd. Who leads and what was committed comes by the same watch, in one order.
So a replica that learns that it leads has applied all that was committed before.
"""

import asyncio
import contextlib
import os
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from typing import NoReturn

import structlog

from groundwork.core.consensus import Applied, Leadership, StateMachine
from groundwork.core.errors import BadInput, Damaged, NewerFormat, NotLeader, StoreRefused, StoreUnavailable, Unknown
from groundwork.core.ports import Clock
from groundwork.etcd.client import Client, get, is_with_most, put, unchanged
from groundwork.etcd.log import EtcdLog, Tenure
from groundwork.protos.etcd.v1 import etcd_pb2 as pb
from groundwork.runtime.config import EtcdConfig
from groundwork.runtime.retry import while_unavailable
from groundwork.runtime.rpc import raise_if_cancelled
from groundwork.runtime.turns import COMMAND_BYTES_MAX, Replaced, Turns

log = structlog.get_logger()
LEASE_S = 2  # what etcd grants at least, with its own defaults
RETRY_MS, RETRY_MS_MAX = 100.0, 1_000.0
GOODBYE_S = 1.0


def exit_at_once(reason: str) -> NoReturn:
    """End the process: what it holds in memory may not be what the others have."""
    log.critical("etcd_log_failed", reason=reason)
    os._exit(1)


class Guard:
    """What the object store knows of the state, where a restore of etcd does not reach. This one knows nothing.

    A replica asks it when it starts, and in each session before it takes part. BadInput ends the replica, and after
    StoreUnavailable it asks again.
    """

    async def before_reading(self) -> None:
        """The replica is about to read the state."""

    async def after_reading(self) -> None:
        """Its machine has all that etcd had."""

    async def while_leading(self) -> None:
        """Runs beside a leader, and is cancelled with its term."""


class EtcdConsensus:
    """One replica. `replicas` are the ids of all, this one included.

    `fatal` is called with a reason when nothing this process says can be trusted any more; it must not return.
    `level` gives the feature level that is active in `machine`.
    """

    def __init__(
        self,
        config: EtcdConfig,
        cluster_id: str,
        node_id: str,
        replicas: Collection[str],
        machine: StateMachine,
        clock: Clock,
        *,
        command_bytes_max: int = COMMAND_BYTES_MAX,
        fatal: Callable[[str], None] = exit_at_once,
        guard: Guard | None = None,
        level: Callable[[], int] = lambda: 1,
    ) -> None:
        self._config, self._node_id, self._replicas = config, node_id, frozenset(replicas)
        self._clock, self._fatal, self._guard = clock, fatal, guard or Guard()
        self._log = EtcdLog(f"{config.prefix}{cluster_id}/", machine, level)
        self._failed = 0  # sessions, and so many members were left
        self._refusing: set[str] = set()  # the members that did not let it in at its start
        self._turns = Turns(command_bytes_max)
        self._leadership = Leadership(0, None, False)
        self._callbacks: list[Callable[[Leadership], None]] = []
        self._changed, self._joined = asyncio.Event(), asyncio.Event()
        self._led_until_ms: dict[str, float] = {}  # others -> when this one learned that they lead no more
        self._lost_ms: float | None = 0.0  # since when etcd has told nothing; None while it does
        self._lease = 0
        self._tenure: Tenure | None = None
        self._leading: list[asyncio.Task[None]] = []
        self._loop: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Read the state, and join. Waits for etcd; raises BadInput where it does not let this process in, Damaged."""
        await self._wait_for_store(self._guard.before_reading)
        await while_unavailable(
            self._clock, RETRY_MS, RETRY_MS_MAX, self._read, lambda why: log.warning("waits_for_etcd", reason=why)
        )
        self._loop = asyncio.create_task(self._run(), name="etcd")
        await self._joined.wait()

    async def _wait_for_store(self, ask: Callable[[], Awaitable[None]]) -> None:
        def waits(why: str) -> None:
            log.warning("waits_for_object_store", reason=why, means="it knows how far the state in etcd has come")
            self._notify(Leadership(self._leadership.term, None, False, f"it waits for the object store: {why}"))

        await while_unavailable(self._clock, RETRY_MS, RETRY_MS_MAX, ask, waits)

    async def _read(self) -> None:
        member = self._member()
        try:
            async with member as etcd, self._doubting(etcd):
                await etcd.check_version()
                await self._log.catch_up(etcd)
                await self._wait_for_store(self._guard.after_reading)
        except StoreUnavailable as error:
            if isinstance(error, StoreRefused):
                self._refusing.add(member.address)
            if 2 * len(self._refusing) >= len(set(self._config.endpoints)):
                raise BadInput("etcd", str(error)) from error
            self._failed += 1
            self._notify(Leadership(0, None, False, str(error)))
            raise

    @contextlib.asynccontextmanager
    async def _doubting(self, etcd: Client) -> AsyncIterator[None]:
        """That the state is gone, or has gone back, ends this replica. So one member is not believed in that."""
        try:
            yield
        except (BadInput, Damaged) as error:
            if await is_with_most(self._config, etcd, self._log.leader):
                raise
            raise StoreUnavailable(
                f"etcd at {etcd.address} has not the state that is expected, and most of `etcd.endpoints` do not "
                "answer for the same etcd: if the others run, stop that member, and add it to them. If they are lost, "
                f"take them out of `etcd.endpoints`; then this holds: {error}"
            ) from error

    def _member(self) -> Client:
        """That which is named first, until it fails; then the next one."""
        return Client(self._config, self._config.endpoints[self._failed % len(self._config.endpoints)])

    async def stop(self) -> None:
        """End the lease, so that another replica leads at once."""
        if self._loop is not None:
            self._loop.cancel()
            await asyncio.gather(self._loop, return_exceptions=True)
        self._end_session()
        try:
            async with asyncio.timeout(GOODBYE_S), self._member() as etcd:
                await self._end_lease(etcd)
        except (StoreUnavailable, TimeoutError) as error:
            log.info("lease_not_ended", reason=str(error), means="another replica leads when it has run out")

    # ---------------------------------------------------------------- the port

    async def propose(self, command: bytes, deadline_ms: float = 5_000) -> Applied:
        """Commit one command. Raises NotLeader, Unknown (also at the deadline), BadInput when it is too large."""
        self._turns.check(command)
        self._require()
        return await self._turns.propose(command, deadline_ms)

    def leadership(self) -> Leadership:
        """Who leads, as far as etcd has told."""
        return self._leadership

    def counts(self) -> bool:
        """No replica holds anything that the others need."""
        return True

    async def home(self) -> str:
        """With a random name: two etcd that were set up alike differ in nothing else."""
        key = f"{self._log.prefix}home"
        async with self._member() as etcd:
            await etcd.do(put(key, secrets.token_hex(8).encode()), only_if=[unchanged(key, 0)])
            found = (await etcd.do(get(key))).responses[0].response_range.kvs
        return f"in the etcd where {key} is {b''.join(one.value for one in found).decode(errors='replace')}"

    def misses_a_follower(self) -> bool:
        """No replica holds the log."""
        return False

    async def confirm(self) -> int:
        """The term, once etcd has shown that nobody else led before this call. Raises NotLeader."""
        self._require()
        return await self._turns.confirm()

    def led_ago_ms(self) -> dict[str, float]:
        """How long ago each other replica may have led, as far as etcd has told: 0 for the one that does.

        While nobody leads, that is any of them: etcd may be about to tell.
        """
        now_ms, leader_id = self._clock.now_ms(), self._leadership.leader_id
        silent_ms = 0.0 if self._lost_ms is None else now_ms - self._lost_ms
        return {
            replica: silent_ms if leader_id in (None, replica) else now_ms - until_ms
            for replica, until_ms in self._led_until_ms.items()
        }

    async def transfer(self, to: str) -> None:
        """Hand leadership to another replica. Raises NotLeader, BadInput, or Unknown when that was not seen in time."""
        if to not in self._replicas:
            raise BadInput("to", f"{to!r} is not a replica; replicas: {', '.join(sorted(self._replicas))}")
        self._require()
        if to == self._node_id or self._tenure is None:
            return
        term = self._leadership.term
        try:
            async with asyncio.timeout(LEASE_S):
                await self._tenure.hand_over(to)
                while self._leadership.term == term:
                    self._changed.clear()
                    await self._changed.wait()
        except Replaced:
            raise NotLeader(self._leadership.leader_id) from None
        except (StoreUnavailable, TimeoutError) as error:
            raise Unknown(f"whether {to} leads now is not known: {error}") from error

    def on_leadership(self, callback: Callable[[Leadership], None]) -> None:
        """Call back on the loop at every change of leadership()."""
        self._callbacks.append(callback)

    # ---------------------------------------------------------------- sessions

    def _require(self) -> None:
        if not self._leadership.is_leader:
            raise NotLeader(self._leadership.leader_id)

    async def _run(self) -> None:
        try:
            await self._follow()
        except Exception as error:
            log.exception("etcd_home_failed")
            self._end_session()
            cause: BaseException = error
            while isinstance(cause, BaseExceptionGroup):
                cause = cause.exceptions[0]
            newer = isinstance(cause, NewerFormat)
            means = "install the newer release here" if newer else "the state here cannot be trusted"
            self._fatal(f"{means}: {cause!r}")

    async def _follow(self) -> None:
        """One session after the other. For ever."""
        while True:
            why = ""
            try:
                async with self._member() as etcd:
                    await self._session(etcd)
            except* StoreUnavailable as failed:
                why = "; ".join(map(str, failed.exceptions))
                log.warning("etcd_session_ended", reason=why)
            raise_if_cancelled()
            self._failed += 1
            self._end_session(why)
            await self._clock.sleep(RETRY_MS)

    async def _session(self, etcd: Client) -> None:
        """Until something fails. What this replica led before ends as it begins."""
        # Once that is answered etcd has a leader, and no write goes to a dead one, where it would be lost.
        await etcd.do(get(self._log.leader))
        await self._end_lease(etcd)
        await self._wait_for_store(self._guard.before_reading)  # without a lease: nobody can hand it the lead meanwhile
        self._lease, ttl_s = await etcd.grant(LEASE_S)
        await etcd.do(put(f"{self._log.prefix}replicas/{self._node_id}", b"", self._lease))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(etcd.keep(self._lease, ttl_s))
            await self._guard.before_reading()  # this answer counts: who begins a generation later sees the lease
            async with self._doubting(etcd):
                revision, leader = await self._log.catch_up(etcd)
                await self._guard.after_reading()
            # Who led while nobody told is not known.
            self._led_until_ms = dict.fromkeys(self._replicas - {self._node_id}, self._clock.now_ms())
            self._lost_ms = None
            self._joined.set()
            self._led_by(leader, etcd, tasks)
            async for events in etcd.watch(*self._log.watched, revision + 1):
                for event in events:
                    if event.kv.key.decode() == self._log.leader:
                        self._led_by(event.kv if event.type == pb.Event.PUT else None, etcd, tasks)
                    else:
                        self._log.told(event)
                if self._tenure is not None and self._tenure.is_long:
                    self._turns.wake()
                if self._leadership.leader_id is None:
                    # The answer comes by the watch: somebody leads then.
                    mine = put(self._log.leader, self._node_id.encode(), self._lease)
                    await etcd.do(mine, only_if=[unchanged(self._log.leader, 0)])

    async def _end_lease(self, etcd: Client) -> None:
        if self._lease:
            await etcd.revoke(self._lease)
            self._lease = 0

    def _end_session(self, why: str = "") -> None:
        if self._lost_ms is None:
            self._lost_ms = self._clock.now_ms()
        self._end_tenure()
        self._notify(Leadership(self._leadership.term, None, False, why))

    # ---------------------------------------------------------------- leadership

    def _led_by(self, leader: pb.KeyValue | None, etcd: Client, tasks: asyncio.TaskGroup) -> None:
        """What etcd says of the key `leader`, in the order of all that it says."""
        self._end_tenure()
        if self._leadership.leader_id in self._led_until_ms:
            self._led_until_ms[str(self._leadership.leader_id)] = self._clock.now_ms()
        if leader is None:
            self._notify(Leadership(self._leadership.term, None, False))
            return
        self._notify(Leadership(leader.mod_revision, leader.value.decode(), False))
        if leader.lease == self._lease:
            self._tenure = Tenure(etcd, self._log, leader.mod_revision)
            self._leading = [
                tasks.create_task(work) for work in (self._lead(self._tenure), self._guard.while_leading())
            ]

    async def _lead(self, tenure: Tenure) -> None:
        try:
            await tenure.append([])
            self._notify(Leadership(tenure.term, self._node_id, True))
            await self._turns.run(tenure)
        except Replaced:
            log.info("leadership_lost", term=tenure.term, means="etcd is about to tell who leads")

    def _end_tenure(self) -> None:
        for task in self._leading:
            task.cancel()
        self._leading, self._tenure = [], None
        self._turns.end()

    def _notify(self, leadership: Leadership) -> None:
        if leadership != self._leadership:
            self._leadership = leadership
            self._changed.set()
            for callback in self._callbacks:
                callback(leadership)

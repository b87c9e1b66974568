"""The writer of a lane in Kafka: one record at a time, in a transaction that stays open.

A transaction for each write would cost ten times as much as the write. Here it only makes the writer one that can be
fenced: readers take what is in it as it comes. It is committed now and then, since brokers end one that takes long.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack

import structlog
from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaError, ProducerFenced

from groundwork.core.backlog import Backlog
from groundwork.core.errors import LaneError, Sealed, StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.core.ports import Clock, Sink
from groundwork.lanes.appends import Appends, Batch
from groundwork.lanes.format import ObjectKind, encode_object
from groundwork.lanes.kafka.brokers import begin, include, said
from groundwork.lanes.places import LaneLimits

log = structlog.get_logger()
COMMIT_MS = 30_000.0
IDLE_MS = 6 * 3_600_000.0  # brokers forget a writer that has committed nothing for a week
STUCK_MS = 3_000.0  # between two looks at whether records get through


class KafkaWriter:
    """The LaneWriter port. Made by KafkaLog.open_writer once the OPEN mark is durable at `opened`.

    `held` are the connections, which end with it. `reach` raises what keeps a new one from being made.
    """

    def __init__(
        self, lane: Lane, topic: str, producer: AIOKafkaProducer, opened: int, nonce: bytes,
        sink: Sink, clock: Clock, limits: LaneLimits, held: AsyncExitStack, reach: Callable[[], Awaitable[None]],
    ) -> None:  # fmt: skip
        self.lane = lane
        self.backlog = Backlog()
        self._topic, self._producer, self._nonce, self._held = topic, producer, nonce, held
        self._sink, self._clock, self._limits = sink, clock, limits
        self._admitted = False
        self._appends = Appends(lane, clock, self._launch, limits.queue_bytes, limits.append_ms)
        self._records = 0  # sent so far: each says which it is, so that a reader notices one that is missing
        self._end = opened + 1  # all below are durable and went to the sink
        self._sends: set[asyncio.Task[None]] = set()  # the one under way
        self._turn = asyncio.Lock()  # a transaction that ends takes no records
        self._commits = asyncio.get_running_loop().create_task(self._commit_now_and_then())
        self._looks = asyncio.get_running_loop().create_task(self._find_hindrances(reach))

    @property
    def next_position(self) -> int:
        """No entry appended from now on will lie below; all below were handed to the brokers."""
        return self._end + len(self._sends)

    def admit(self, level: int = 1) -> None:
        """The grant that names this lane has come: records may be sent."""
        self._admitted = True
        self._appends.schedule()

    async def append(self, *parts: bytes | memoryview, entries: int = 1) -> int:
        """Make entries durable; their position. Raises Sealed, StoreUnavailable."""
        return await self._appends.append(parts, entries)

    def pauses(self) -> bool:
        """It never does."""
        return False

    def hurry(self) -> None:
        """Nothing to do: no record is put off here."""

    async def close(self) -> None:
        """Wait for what is in flight, no longer than an append may take, and stop."""
        await self._appends.drain(self._sends, self._admitted)
        self._commits.cancel()
        self._looks.cancel()
        await asyncio.gather(self._commits, self._looks, return_exceptions=True)
        await self._held.aclose()

    def _launch(self) -> None:
        if not self._admitted or self._sends:
            return  # what waits goes together when the record that is under way is durable
        batch = self._appends.take(self._limits.object_bytes)
        if batch.sizes:
            task = asyncio.get_running_loop().create_task(self._send(batch))
            self._sends.add(task)
            task.add_done_callback(self._reap)

    async def _send(self, batch: Batch) -> None:
        self._records += 1
        body = encode_object(ObjectKind.DATA, self.lane, self._records, self._nonce, batch.parts, batch.wall_ms)
        async with self._turn:
            record = await (await self._producer.send(self._topic, body, partition=0))
        if record.offset < self._end:  # a repeated send may be told that it succeeded, and not where
            raise Sealed(f"Kafka did not say where a record of lane {self.lane} is: this incarnation is over")
        position = record.offset
        self.backlog.add(position, batch.count, batch.size)
        self._sink(position, batch.entries(body))
        self._end = position + 1
        self._sends.clear()
        self._appends.durable(batch, position)

    async def _commit_now_and_then(self) -> None:
        committed = -1  # the OPEN mark is in the first transaction, also where no record follows
        committed_ms = self._clock.now_ms()
        while True:
            await self._clock.sleep(COMMIT_MS)
            if self._records == committed and self._clock.now_ms() - committed_ms < IDLE_MS:
                continue
            async with self._turn:
                committed, committed_ms = self._records, self._clock.now_ms()
                try:
                    include(self._producer, self._topic)
                    await self._producer.commit_transaction()
                    await begin(self._producer)
                except KafkaError as error:
                    self._fail(self._told(error))
                    return

    async def _find_hindrances(self, reach: Callable[[], Awaitable[None]]) -> None:
        """The client tries for ever and never says why: a password that was changed would look like a slow broker."""
        while True:
            before = set(self._sends)
            await self._clock.sleep(STUCK_MS)
            if before & self._sends:
                try:
                    await reach()
                except StoreUnavailable as error:
                    log.warning("lane_put_retried", lane=str(self.lane), reason=str(error))
                    if before & self._sends:
                        self._appends.hindered(str(error))

    def _reap(self, task: asyncio.Task[None]) -> None:
        self._sends.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._fail(error if isinstance(error, LaneError) else self._told(error))

    def _told(self, error: BaseException) -> Sealed:
        """The client repeats what it can. After anything else nobody knows what the next record would follow."""
        if isinstance(error, ProducerFenced):
            return Sealed(f"lane {self.lane} has been taken from this writer: this incarnation is over")
        return Sealed(f"lane {self.lane} takes no more from this writer: {said(error)}: this incarnation is over")

    def _fail(self, error: LaneError) -> None:
        if self._appends.failure is None:
            log.warning("lane_writer_ended", lane=str(self.lane), durable_below=self._end, reason=str(error))
            self._appends.fail(error)

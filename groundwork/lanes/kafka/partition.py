"""The one partition of a topic, by requests of our own, on connections that are there already.

The client's consumer and producer have their own to make first, which is most of what a seal would take. The consumer
also asks for more only when all that it has brought is consumed.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, NamedTuple

from aiokafka.client import CoordinationType
from aiokafka.errors import (
    ConcurrentTransactions,
    DuplicateSequenceNumber,
    InvalidProducerEpoch,
    InvalidProducerIdMapping,
    InvalidTxnState,
    KafkaError,
    LeaderNotAvailableError,
    NoError,
    ProducerFenced,
    for_code,
)
from aiokafka.protocol.coordination import FindCoordinatorRequest
from aiokafka.protocol.fetch import FetchRequest
from aiokafka.protocol.metadata import MetadataRequest
from aiokafka.protocol.offset import OffsetRequest
from aiokafka.protocol.produce import ProduceRequest
from aiokafka.protocol.transaction import AddPartitionsToTxnRequest, InitProducerIdRequest
from aiokafka.record.default_records import DefaultRecordBatchBuilder
from aiokafka.record.memory_records import MemoryRecords

from groundwork.lanes.kafka.client import Client

UNCOMMITTED = 0  # also what is in open or aborted transactions
EARLIEST, LATEST = -2, -1
ALL = -1  # acknowledged by all replicas that are in sync
AGAIN_S = 0.005  # Kafka ends the transaction of a writer that is fenced in about this time
WAIT_MS = 20  # for so long a broker waits for a record that is not there yet
FETCH_BYTES = 4 << 20  # or one record, if that is larger
ANSWER_S = 10.0
# What brokers allow unless they are told otherwise. A writer commits far more often.
TRANSACTION_MS = 900_000
_FENCED = (InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState)


class Record(NamedTuple):
    """What a writer sent, and where it is."""

    offset: int
    value: bytes


class Partition:
    """Every call raises what the client raises (see told_as_a_store), and TimeoutError."""

    def __init__(self, client: Client, topic: str, leaders: dict[str, int]) -> None:
        self._client, self.topic, self._leaders = client, topic, leaders
        self.holes: list[int] = []  # where a fetch found offsets without a record: compacted, or damaged
        self._coordinator: int | None = None
        self._producer = (-1, -1)  # its id and epoch, once the transactional id is taken

    # ---------------------------------------------------------------- reading

    async def bounds(self) -> tuple[int, int]:
        """The first offset that is kept, and the one after the last."""
        start, end = await asyncio.gather(self._offset(EARLIEST), self.end())
        return start, end

    async def end(self) -> int:
        """The offset after the last."""
        return await self._offset(LATEST)

    async def _offset(self, which: int) -> int:
        return int((await self._ask_leader(OffsetRequest(-1, UNCOMMITTED, [(self.topic, [(0, which)])])))[3])

    async def fetch(self, start: int) -> tuple[list[Record], int]:
        """Some records from an offset on, and the offset to go on from; (none, the same) where there is nothing yet.

        Raises OffsetOutOfRangeError.
        """
        asked = [(self.topic, [(0, start, FETCH_BYTES)])]
        request = FetchRequest(WAIT_MS, 1, FETCH_BYTES, UNCOMMITTED, asked)
        answer = await self._ask(self._find_leader, request, lambda answer: _part(answer)[1] if answer.topics else 0)
        if not answer.topics:  # so says a broker that a quota is used up; it holds back the next request
            return [], start
        *_, raw = _part(answer)
        found, batches = list[Record](), MemoryRecords(raw)
        while batches.has_next():
            batch, before = batches.next_batch(), len(found)
            is_whole = batch.validate_crc()
            is_mark = batch.is_control_batch and is_whole  # the brokers' own
            found += (record for record in _records_of(batch, is_whole) if start <= record.offset < batch.next_offset)
            if batch.next_offset - start > (1 if is_mark else len(found) - before):
                self.holes.append(start)
            start = batch.next_offset
        return found, start

    async def read(self, start: int, end: int) -> AsyncIterator[list[Record]]:
        """The records from one offset up to another. What comes next is asked for before these are looked at."""
        coming = asyncio.create_task(self.fetch(start))
        try:
            while start < end:
                found, start = await coming
                if start < end:
                    coming = asyncio.create_task(self.fetch(start))
                yield [record for record in found if record.offset < end]
        finally:
            coming.cancel()
            await asyncio.gather(coming, return_exceptions=True)

    # ---------------------------------------------------------------- writing

    async def fence(self) -> None:
        """Take the transactional id that the topic gives its name: whoever had it writes no more."""
        request = InitProducerIdRequest(self.topic, TRANSACTION_MS)
        told = await self._ask(self._find_coordinator, request, lambda answer: answer.error_code)
        self._producer = told.producer_id, told.producer_epoch

    async def put(self, value: bytes) -> None:
        """Append one record, the only one. Raises ProducerFenced where somebody else has taken the id since."""
        joins = AddPartitionsToTxnRequest(self.topic, *self._producer, [(self.topic, [0])])
        await self._ask(self._find_coordinator, joins, lambda answer: answer.errors[0][1][0][1])
        batch = DefaultRecordBatchBuilder(
            2, 0, is_transactional=1, producer_id=self._producer[0], producer_epoch=self._producer[1], base_sequence=0,
            batch_size=2 * len(value) + 1_000,
        )  # fmt: skip
        batch.append(0, timestamp=None, key=None, value=value, headers=[])
        records = [(self.topic, [(0, bytes(batch.build()))])]
        with contextlib.suppress(DuplicateSequenceNumber):  # of a first attempt that nobody answered
            await self._ask_leader(ProduceRequest(self.topic, ALL, int(ANSWER_S * 1_000), records))

    # ---------------------------------------------------------------- asking

    async def _ask_leader(self, request: Any) -> Any:
        """What the partition's leader says of it."""
        return _part(await self._ask(self._find_leader, request, lambda answer: _part(answer)[1]))

    async def _ask(self, find: Callable[[], Awaitable[int]], request: Any, code: Callable[[Any], int]) -> Any:
        """The answer of the broker that `find` names. A request may be repeated, and another broker have its place."""
        async with self._in_time(isinstance(request, FetchRequest)):
            while True:
                try:
                    answer = await self._client.send(await find(), request)
                    error = for_code(code(answer))
                    if error is NoError:
                        return answer
                    raise ProducerFenced if error in _FENCED else error
                except KafkaError as error:
                    if not (error.retriable or isinstance(error, ConcurrentTransactions)):
                        raise
                    if error.retriable:
                        self._coordinator = None
                        self._leaders.pop(self.topic, None)
                await asyncio.sleep(AGAIN_S)

    @contextlib.asynccontextmanager
    async def _in_time(self, may_be_large: bool) -> AsyncIterator[None]:
        """Raises TimeoutError. The next try must not wait for the same broker, or on the same connection."""
        patience = self._client.patience
        try:
            async with asyncio.timeout(patience * ANSWER_S):
                yield
        except TimeoutError:
            if may_be_large:
                self._client.was_late(patience)
            self._leaders.clear()
            self._client.hang_up()
            raise

    async def _find_leader(self) -> int:
        if self.topic not in self._leaders:
            # Without the last argument a broker may make a topic that it does not know, as it likes.
            ((_, _, _, partitions),) = (await self._client.ask_any(MetadataRequest([self.topic], False))).topics
            # Somebody may have added partitions, and they come in any order.
            leader = next((leader for _, n, leader, *_ in partitions if n == 0 and leader >= 0), None)
            if leader is None:
                raise LeaderNotAvailableError(self.topic)
            self._leaders[self.topic] = leader
        return self._leaders[self.topic]

    async def _find_coordinator(self) -> int:
        if self._coordinator is None:
            told = await self._client.ask_any(FindCoordinatorRequest(self.topic, CoordinationType.TRANSACTION))
            if told.error_code:
                raise for_code(told.error_code)
            self._coordinator = told.coordinator_id
        return self._coordinator


def _records_of(batch: Any, is_whole: bool) -> list[Record]:
    """Empty where it is too damaged for that. A checksum of Kafka that fails is no reason: each record has ours."""
    try:
        return [] if batch.is_control_batch else [Record(record.offset, record.value or b"") for record in batch]
    except Exception:  # as each decompressor has its own
        if is_whole:
            raise
        return []


def _part(answer: Any) -> Any:
    ((_, (told,)),) = answer.topics
    return told

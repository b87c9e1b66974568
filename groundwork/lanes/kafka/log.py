"""The LogStore port on Apache Kafka. The rules are in docs/kafka.md, and tests/model shows why each is there.

A lane is a topic of one partition: OPEN, data, SEAL. A position is an offset; those between two records are the
brokers' own marks. Its writer is a transactional producer whose id is the topic's name, so that who seals it fences it.
"""

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator, Collection
from typing import NamedTuple

import structlog
from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.admin import RecordsToDelete
from aiokafka.errors import OffsetOutOfRangeError, ProducerFenced

from groundwork.core.errors import Damaged, Sealed, StoreUnavailable, Trimmed
from groundwork.core.ids import Lane
from groundwork.core.ports import Chunk, Clock, Sink
from groundwork.lanes.format import NONCE_BYTES, ObjectKind, claims_of, decode_object, encode_object
from groundwork.lanes.kafka.brokers import REQUEST_MS, Brokers, stop, told_as_a_store
from groundwork.lanes.kafka.partition import Partition
from groundwork.lanes.kafka.topics import Topics
from groundwork.lanes.kafka.writer import KafkaWriter
from groundwork.lanes.places import LaneLimits
from groundwork.runtime.config import KafkaConfig

log = structlog.get_logger()
AGAIN_MS = 50.0  # two sealers fence each other: each waits up to this long, and twice as long each time


class Tail(NamedTuple):
    """How far a lane goes."""

    start: int  # the first position kept
    end: int  # the position after its last record; a SEAL names it
    sealed: bool
    nonce: bytes  # of who wrote the last record; empty where there is none
    stray: bytes = b""  # that record, where it says that more came before it than the topic ever had


class KafkaLog:
    """One process's view of the lanes of a cluster."""

    in_store = False

    def __init__(self, config: KafkaConfig, cluster_id: str, clock: Clock, limits: LaneLimits | None = None) -> None:
        self._brokers = Brokers(config)
        self._topics = Topics(self._brokers, cluster_id)
        self._clock = clock
        self._limits = limits or LaneLimits()
        self._nonce = secrets.token_bytes(NONCE_BYTES)
        self._tidying = asyncio.Lock()  # whoever asks for a topic that was just deleted may make it again
        self._forgotten: set[Lane] = set()

    async def check(self, node_id: str) -> None:
        """Ask for everything that a datanode needs, and write nothing.

        Raises BadInput, StoreRefused, StoreUnavailable.
        """
        await self._topics.check(node_id)

    async def open_writer(self, lane: Lane, sink: Sink) -> KafkaWriter:
        """Put the OPEN mark. Raises Sealed, Damaged, StoreUnavailable (then it may be called again)."""
        topic = await self._topics.ensure(lane, to_write=True)
        async with contextlib.AsyncExitStack() as held:
            async with told_as_a_store():
                await held.enter_async_context(self._brokers.held())
            producer = await self._brokers.writer(topic)
            held.push_async_callback(stop, producer)
            try:
                async with told_as_a_store(), self._brokers.partition(topic) as partition:
                    opened = await self._open(producer, partition, lane)
            except ProducerFenced as error:
                raise Sealed(f"lane {lane} was sealed while it was opened: this incarnation is over") from error
            return KafkaWriter(
                lane, topic, producer, opened, self._nonce, sink, self._clock, self._limits, held.pop_all(),
                self._brokers.reach,
            )  # fmt: skip

    async def _open(self, producer: AIOKafkaProducer, partition: Partition, lane: Lane) -> int:
        """Put the OPEN mark where there is nothing yet; its position. The others are fenced by now."""
        tail = await tail_of(lane, partition)
        if tail.sealed:
            raise Sealed(f"lane {lane} was sealed before it was opened: this incarnation is over")
        if tail.nonce and tail.nonce != self._nonce:
            raise Damaged(f"lane {lane} was opened by another process: register again for lanes of one's own")
        if tail.nonce:
            return tail.end - 1  # an earlier try has put it
        mark = encode_object(ObjectKind.OPEN, lane, 0, self._nonce, [])
        async with asyncio.timeout(REQUEST_MS / 1000):
            return int((await producer.send_and_wait(partition.topic, mark, partition=0)).offset)

    async def seal(self, lane: Lane) -> int:
        """End the lane for good; its end. Raises StoreUnavailable (then it may be called again).

        Whoever has the transactional id is the only one that can write. So what the sealer finds then is all there
        will ever be, and its SEAL is the first, or it is fenced in turn by another sealer and looks again.
        """
        wait_ms = AGAIN_MS
        async with self._topics.using(lane), self._brokers.partition(await self._topics.ensure(lane)) as partition:
            while True:
                try:
                    await partition.fence()
                    tail = await tail_of(lane, partition)
                    if tail.stray and decode_object(tail.stray, lane, claims_of(tail.stray)[0]).damage is None:
                        tail = tail._replace(end=0)  # its topic was deleted and made again: this is not its log
                    if not tail.sealed:
                        await partition.put(encode_object(ObjectKind.SEAL, lane, tail.end, self._nonce, []))
                except ProducerFenced:
                    await self._clock.sleep(secrets.randbelow(int(wait_ms)))
                    wait_ms *= 2
                else:
                    return tail.end

    async def read(self, lane: Lane, start: int, end: int | None) -> AsyncIterator[Chunk]:
        """Chunks in [start, end), in order. Raises Trimmed, StoreUnavailable."""
        if not await self._topics.exists(lane):
            if end is None or start < end:
                gone = None if end is None else range(start, end)
                raise Trimmed(f"lane {lane} has no topic {self._topics.name(lane)}: its log is somewhere else", gone)
            return
        async with self._topics.using(lane), self._brokers.reader(self._topics.name(lane)) as partition:
            until = await partition.end() if end is None else end
            if start >= until:
                return
            if end is not None:  # a lane that goes on is looked at often: there the read itself finds what is trimmed
                _check_holds(lane, await tail_of(lane, partition), start, end)
            try:
                async for chunk in self._chunks(lane, partition, start, until):
                    yield chunk
            except OffsetOutOfRangeError as error:
                raise Trimmed(f"lane {lane} was trimmed above {start} while it was read") from error

    async def _chunks(self, lane: Lane, partition: Partition, start: int, until: int) -> AsyncIterator[Chunk]:
        number: int | None = None  # of the last record: the next must follow it
        behind = 0  # the position after that record
        heard_ms = self._clock.now_ms()
        async for records in partition.read(start, until):
            if records:
                heard_ms = self._clock.now_ms()
            elif self._clock.now_ms() > heard_ms + self._limits.append_ms:
                raise StoreUnavailable(f"Kafka brought nothing of lane {lane} for {self._limits.append_ms:.0f} ms")
            for position, value in records:
                if number is None:  # it follows no other, so its number says nothing
                    _check_no_hole(lane, partition, range(start, position))
                seq, _ = claims_of(value)
                chunk = decode_object(value, lane, seq)
                if chunk.kind is ObjectKind.SEAL:
                    continue  # it names a position, and records are counted
                if chunk.damage is not None:
                    seq = (number or 0) + 1
                elif number is not None and seq != number + 1:
                    gone = range(behind, position)
                    raise Trimmed(f"record {number + 1} of lane {lane} is missing before position {position}", gone)
                number, behind = seq, position + 1
                if chunk.damage is not None or chunk.kind is ObjectKind.DATA:
                    yield Chunk(position, chunk.body, chunk.damage, chunk.wall_ms)
        _check_no_hole(lane, partition, range(behind or start, until))

    async def end_behind(self, lane: Lane, position: int) -> int | None:
        """None, since every read goes on to the end of the partition, and finds a gap by itself."""
        return None

    async def trim(self, lane: Lane, below: int) -> None:
        """Delete data below a position, never beyond what exists. The SEAL stays: a late writer must find it."""
        async with self._tidying:
            if lane in self._forgotten or not await self._topics.exists(lane, anew=True):  # another may have deleted it
                return
            topic = self._topics.name(lane)
            async with told_as_a_store(), self._brokers.partition(topic) as partition:
                tail = await tail_of(lane, partition)
            if below > tail.end:
                log.warning("lane_trim_clamped", lane=str(lane), below=below, end=tail.end)
                below = tail.end
            if below > tail.start:
                async with told_as_a_store(), self._brokers.admin() as admin:
                    await admin.delete_records({TopicPartition(topic, 0): RecordsToDelete(before_offset=below)})

    async def forget(self, lanes: Collection[Lane]) -> None:
        """Delete their topics. Each is sealed first: without its SEAL, the fence alone keeps a late writer out."""
        failed = list[StoreUnavailable]()
        async with self._tidying:
            left = await self._topics.left(lanes)
            self._forgotten.update(set(lanes).difference(left))
        for lane in left:
            try:
                await self._forget(lane)
            except StoreUnavailable as error:  # one topic that stays for good must keep no others
                failed.append(error)
        if failed:
            raise failed[0]

    async def _forget(self, lane: Lane) -> None:
        async with self._tidying:  # for each anew, so that trims have their turn
            if lane not in self._forgotten and await self._topics.exists(lane, anew=True):
                await self.seal(lane)
                await self._topics.delete(lane)
                log.info("lane_topic_deleted", lane=str(lane))
            self._forgotten.add(lane)


def _check_no_hole(lane: Lane, partition: Partition, between: range) -> None:
    if any(hole in between for hole in partition.holes):
        said = f"Kafka has compacted lane {lane} before position {between.stop}, or has it damaged: see docs/kafka.md"
        raise Trimmed(said, between)


def _check_holds(lane: Lane, tail: Tail, start: int, end: int) -> None:
    if start < tail.start:
        raise Trimmed(
            f"position {start} of lane {lane} lies below the trim point {tail.start}", range(start, tail.start)
        )
    if end > tail.end:
        how = "is sealed" if tail.sealed else "ends"
        raise Trimmed(
            f"lane {lane} {how} at {tail.end}, and what was asked for reaches up to {end}", range(tail.end, end)
        )


async def tail_of(lane: Lane, partition: Partition) -> Tail:
    """What its last record says. A hole behind that belongs to the lane, so that readers miss what was there."""
    start, behind = await partition.bounds()
    back = 2  # the last one may be a mark of the brokers
    while behind > start:
        at = max(start, behind - back)
        last = None
        async with asyncio.timeout(REQUEST_MS / 1000):
            async for records in partition.read(at, behind):
                last = records[-1] if records else last
        end = max([start, *(hole + 1 for hole in partition.holes if hole < behind)])
        if last is not None:
            seq, nonce = claims_of(last.value)
            sealed = last.value[4:5] == bytes([ObjectKind.SEAL]) and not decode_object(last.value, lane, seq).damage
            stray = last.value if not sealed and seq > last.offset else b""
            return Tail(start, seq if sealed else max(end, last.offset + 1), sealed, nonce, stray)
        if at == start:
            return Tail(start, end, False, b"")
        back *= 8
    return Tail(start, start, False, b"")

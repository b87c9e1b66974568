"""A burst of writes over a line that carries far less: each put is in time, so the lane does not count as hung."""

import asyncio
import math
from itertools import pairwise

import pytest
from prometheus_client import CollectorRegistry

from datanode_agent.engine.lanes import OwnLane
from datanode_agent.engine.metrics import EngineMetrics
from groundwork.core.entry import Entry, EntryKind
from groundwork.core.errors import StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.lanes.objects import ObjectsLog
from groundwork.lanes.places import SITES_LIMITS
from metasrv.core.replicated.records import Config
from metasrv_backup.traffic import Traffic
from metasrv_frontend.core.rows import Piece
from metasrv_frontend.regions.datanodes import ATTEMPT_MS_MAX, _Item, _Queue
from tests.integration.engine.cluster import simulate
from tests.sim.clock import SimClock
from tests.sim.objects import Bucket, Faults, SimObjectStore
from tests.sim.workers import InlineWorkers

ENTRY = bytes(128 << 10)


class Line(SimObjectStore):
    """All puts that are under way share its rate."""

    bytes_a_second, sharing, largest = 0.0, 0, 0

    async def create(self, key: str, body: bytes | memoryview) -> None:
        self.sharing, self.largest = self.sharing + 1, max(self.largest, len(body))
        for _ in range(0, len(body), 1 << 14):
            await asyncio.sleep(self.sharing * (1 << 14) / self.bytes_a_second)
        self.sharing -= 1
        await super().create(key, body)


@pytest.mark.parametrize("bytes_a_second", [500e3, 50e6])
def test_a_lane_puts_as_much_at_once_as_its_line_carries(bytes_a_second: float) -> None:
    """Four puts of 4 MiB were all late, and a datanode that was well was failed over. A fast line still gets those."""

    async def main(bucket: Bucket) -> None:
        line, now_s = Line(bucket), asyncio.get_running_loop().time
        line.bytes_a_second, landed_s = bytes_a_second, [now_s()]
        logs = ObjectsLog(line, SimClock(), InlineWorkers(), SITES_LIMITS)
        writer = await logs.open_writer(Lane("a", 1, 0), lambda *_: landed_s.append(now_s()))
        writer.admit()
        await asyncio.gather(*(writer.append(ENTRY) for _ in range(200)))
        await writer.close()
        assert max(after - before for before, after in pairwise(landed_s)) < 2
        assert (line.largest > 3 << 20) == (bytes_a_second > 1e6)

    simulate(main)


def test_one_large_entry_is_no_lane_that_hangs() -> None:
    """Its datanode was failed over, and so was each next owner, which was sent the same entry over the same line."""

    async def main(bucket: Bucket) -> None:
        line, clock, large = Line(bucket), SimClock(), Entry(EntryKind.CANARY, 0, 0, 0, 0, 0, bytes(4 << 20))
        line.bytes_a_second = 300e3
        logs = ObjectsLog(line, clock, InlineWorkers(), SITES_LIMITS)
        lane = OwnLane(Lane("a", 1, 0), logs, clock, EngineMetrics(CollectorRegistry()), lambda _: None)
        await lane.open()
        lane.admit(1)

        async def looks_hung_after_s(append: "asyncio.Task[int]") -> int:
            seconds = 0
            while not append.done() and clock.now_ms() - lane.proven_ms < Config().unwell_ms:
                await asyncio.sleep(1)
                lane.rests(math.inf)
                seconds += 1
            return 0 if append.done() else seconds

        append = asyncio.create_task(lane.append(large))
        assert not await looks_hung_after_s(append)
        assert append.result() == 1
        line.bytes_a_second = 1.0  # now it does hang
        append = asyncio.create_task(lane.append(large))
        assert 0 < await looks_hung_after_s(append) < 40
        with pytest.raises(StoreUnavailable):
            await append
        await lane.close()

    simulate(main)


def test_a_store_that_is_slow_for_all_puts_is_no_thin_line() -> None:
    """Each took a second, whatever its size. The lane then put so little at once that appends failed."""

    async def main(bucket: Bucket) -> None:
        store = SimObjectStore(bucket, Faults(latency_ms=(550.0, 550.0)))
        logs = ObjectsLog(store, SimClock(), InlineWorkers(), SITES_LIMITS)
        writer = await logs.open_writer(Lane("a", 1, 0), lambda *_: None)
        writer.admit()
        await writer.append(b"small")
        assert max(await asyncio.gather(*(writer.append(ENTRY) for _ in range(64)))) < 16
        await writer.close()

    simulate(main)


@pytest.mark.parametrize("latency_ms", [600.0, 1_000.0])
def test_a_store_that_turns_slow_under_load_is_no_thin_line(latency_ms: float) -> None:
    """A busy lane has no small put from which to learn that. It went on with one entry at a time."""

    async def main(bucket: Bucket) -> None:
        store = SimObjectStore(bucket, Faults(latency_ms=(latency_ms, latency_ms)))
        logs = ObjectsLog(store, SimClock(), InlineWorkers())
        writer = await logs.open_writer(Lane("a", 1, 0), lambda *_: None)
        writer.admit()
        assert max(await asyncio.gather(*(writer.append(2 * ENTRY) for _ in range(200)))) < 50
        await writer.close()

    simulate(main)


async def test_a_large_write_has_longer_before_it_is_sent_again() -> None:
    """Each was cut after five seconds, and its copies then kept one another from arriving."""
    loop, queue = asyncio.get_running_loop(), _Queue(10, may_wait=False)
    for size in (1_000, 1 << 20):
        queue.items.append(_Item(Piece(1, 1, 1, bytes(size)), 1, loop.time() * 1000 + 30_000, loop.create_future()))
    [[small, large]] = queue.leaving()
    assert small.within_ms == ATTEMPT_MS_MAX and large.within_ms > 4 * ATTEMPT_MS_MAX
    queue.items.append(_Item(Piece(1, 1, 1, bytes(10)), 1, loop.time() * 1000 + 30_000, loop.create_future()))
    [[behind]] = queue.leaving()
    assert behind.within_ms > 4 * ATTEMPT_MS_MAX
    queue.ended([small, large])
    queue.ended([behind])
    assert queue.bytes == 0


def test_who_has_waited_in_vain_hears_what_the_store_said() -> None:
    """`metactl explain` said that no append became durable. Only the log had the reason."""

    class Closed(SimObjectStore):
        async def create(self, key: str, body: bytes | memoryview) -> None:
            if not key.endswith("0"):
                raise StoreUnavailable("Permission denied")
            await super().create(key, body)

    async def main(bucket: Bucket) -> None:
        clock, said = SimClock(), list[str]()
        logs = ObjectsLog(Closed(bucket), clock, InlineWorkers())
        lane = OwnLane(Lane("a", 1, 0), logs, clock, EngineMetrics(CollectorRegistry()), lambda _: None)
        await lane.open()
        lane.admit(1)
        await lane.canary(said.append)
        assert "Permission denied" in said[0]
        began_ms = clock.now_ms()
        with pytest.raises(StoreUnavailable):  # a refusal is no thin line, however large the entry is
            await lane.append(Entry(EntryKind.CANARY, 0, 0, 0, 0, 0, bytes(4 << 20)))
        assert clock.now_ms() - began_ms < 11_000
        await lane.close()

    simulate(main)


def test_a_seal_does_not_download_the_rows_of_its_lane() -> None:
    """It read the last eight objects whole. Over a thin line that took minutes, in which nothing could be written."""

    async def main(bucket: Bucket) -> None:
        logs, lane = ObjectsLog(SimObjectStore(bucket), SimClock(), InlineWorkers()), Lane("a", 1, 0)
        writer = await logs.open_writer(lane, lambda *_: None)
        writer.admit()
        for _ in range(3):
            await writer.append(bytes(4 << 20))
        await writer.close()
        assert [await logs.seal(lane), await logs.seal(lane)] == [4, 4]
        assert bucket.got_bytes < 1_000

    simulate(main)


@pytest.mark.parametrize(("bytes_a_second", "at_once"), [(125e3, 1), (100e6, 8)])
def test_a_backup_sends_as_much_at_once_as_its_line_carries(bytes_a_second: float, at_once: int) -> None:
    """All files began together, all were late, and none was kept. The log does not wait for them."""

    async def main(_: Bucket) -> None:
        traffic, sharing = Traffic(SimClock()), [0]

        async def send(size: int) -> None:
            async with traffic.room_for(size):
                sharing.append(sharing[-1] + 1)
                await asyncio.sleep(sharing[-1] * size / bytes_a_second)
                sharing.append(sharing[-1] - 1)

        files = asyncio.gather(*(send(32 << 20) for _ in range(30)))
        await asyncio.sleep(0.1)
        async with asyncio.timeout(0.1), traffic.room_for(1_000, of_log=True):
            assert sharing == [0, 1]
        await files
        assert max(sharing) == at_once

    simulate(main)


async def test_a_write_that_was_cut_has_longer_the_next_time() -> None:
    """On a slow disk each append took longer than each attempt, and only large writes were ever acknowledged."""
    loop, queue = asyncio.get_running_loop(), _Queue(10, may_wait=True)
    until_ms = loop.time() * 1000 + 30_000
    queue.items.append(_Item(Piece(1, 1, 1, b"row"), 1, until_ms, loop.create_future(), was_cut=True))
    [[again]] = queue.leaving()
    assert again.within_ms > 4 * ATTEMPT_MS_MAX

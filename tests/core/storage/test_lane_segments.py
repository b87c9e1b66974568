"""Segments: a long lane of small writes is read back by few requests, and a bad segment costs nothing but time."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from groundwork.core.backlog import Backlog, Work
from groundwork.core.ports import Chunk
from groundwork.lanes.places import LaneLimits, SegmentSize
from tests.core.storage.lane_world import LANE, World
from tests.sim.clock import run_sim
from tests.sim.objects import Faults

SIZES = (SegmentSize(4, 10_000), SegmentSize(16, 10_000))
FOLDER = f"lanes/{LANE}/segments/"


def _segment(start: int, end: int) -> str:
    return f"{FOLDER}{start:020d}-{end:020d}"


async def _write(world: World, appends: int) -> Backlog:
    """So many small writes, one after the other, and what their replay would cost."""
    writer = await world.process().open_writer(LANE, world._sink)
    writer.admit()
    for n in range(appends):
        await world._append(writer, f"row {n}".encode())
        await asyncio.sleep(0.01)  # virtual: the segment of these is in the store before the next one is due
    await writer.close()
    return writer.backlog


async def _read(world: World, start: int, end: int | None) -> list[Chunk]:
    return [Chunk(c.position, bytes(c.body), c.damage) async for c in world.process().read(LANE, start, end)]


def _run(scenario: Callable[[World], Awaitable[None]]) -> None:
    async def main() -> None:
        await scenario(World(LaneLimits(segments=SIZES)))

    run_sim(main())


def test_a_thousand_small_writes_are_read_by_few_requests() -> None:
    """P3: what a replay costs depends on what was written, and hardly on how small the pieces were."""

    async def scenario(world: World) -> None:
        backlog = await _write(world, 1_002)
        assert await world.seal(world.process()) == 1_003
        await world.check()
        world.bucket.gets = 0
        assert [c.position for c in await _read(world, 1, 1_003)] == list(range(1, 1_003))
        assert world.bucket.gets == 62 + 2 + 2  # of 16, of 4, and alone
        assert backlog.since(1).reads == 62 + 2 + 2
        world.bucket.gets = 0
        assert [c.position for c in await _read(world, 500, None)] == list(range(500, 1_003))
        assert world.bucket.gets < 45

    _run(scenario)


@pytest.mark.parametrize("damage", ["missing", "cut", "flipped", "another's"])
def test_a_segment_that_cannot_be_used_costs_nothing_but_time(damage: str) -> None:
    """P1: the objects themselves are the log; each that a segment does not bring whole is read on its own."""

    async def scenario(world: World) -> None:
        await _write(world, 40)
        expected = await _read(world, 1, 41)
        key, objects = _segment(17, 33), world.bucket.objects
        body = objects[key]
        if damage == "missing":
            world.bucket.on_get = lambda asked: objects.pop(key, None) if asked == key else None
        else:
            flipped = body[:700] + bytes([body[700] ^ 1]) + body[701:]
            objects[key] = {"cut": body[:400], "flipped": flipped, "another's": objects[_segment(1, 17)]}[damage]
        assert await _read(world, 1, 41) == expected
        assert [c.damage for c in expected] == [None] * 40

    _run(scenario)


def test_what_one_request_brings_anyway_is_not_copied() -> None:
    """It counts as one read all the same: else a busy lane would have its regions flushed far too often."""

    async def main() -> None:
        world = World(LaneLimits(segments=(SegmentSize(4, 10_000, copied=False),)))
        backlog = await _write(world, 10)
        assert not [key for key in world.bucket.objects if key.startswith(FOLDER)]
        assert backlog.since(1).reads == 2 + 2
        assert [c.position for c in await _read(world, 1, 11)] == list(range(1, 11))

    run_sim(main())


async def test_p1_a_segment_never_holds_what_is_not_acknowledged() -> None:
    """A sealer begins behind the segments: one that spanned a gap would let it seal above an entry that comes later."""
    world = World(LaneLimits(window=8, object_bytes=1, append_ms=1_000, segments=(SegmentSize(2, 1_000),)))
    go = asyncio.Event()

    async def gate(operation: str, key: str, moment: str) -> None:
        if key.endswith("/00000000000000000001") and moment == "before":
            await go.wait()

    writer = await world.process(gate=gate).open_writer(LANE, world._sink)
    writer.admit()
    appends = [asyncio.ensure_future(world._append(writer, f"{n}".encode())) for n in range(6)]
    await asyncio.wait(appends, timeout=0.5)
    assert await world.seal(world.process()) == 1
    go.set()
    await asyncio.gather(*appends)
    await writer.close()
    await world.check()
    assert not world.acked


def test_what_comes_during_a_put_goes_with_the_next() -> None:
    """Thirty writers at once on a store of 20 ms make two objects, not thirty; much that waits goes at once."""

    async def main(wait_bytes: int) -> int:
        world = World(LaneLimits(wait_bytes=wait_bytes))
        world_store = world.process(gate=_slow)
        writer = await world_store.open_writer(LANE, world._sink)
        writer.admit()
        appends = []
        for n in range(30):
            appends.append(asyncio.ensure_future(world._append(writer, f"row {n:02}".encode())))
            await asyncio.sleep(0.0005)
        await asyncio.gather(*appends)
        await writer.close()
        return len(world.sunk)

    async def _slow(operation: str, key: str, moment: str) -> None:
        await asyncio.sleep(0.01)

    assert run_sim(main(wait_bytes=1_000)) == 2
    assert run_sim(main(wait_bytes=60)) == 4  # the window


def test_a_trim_takes_the_segments_below_it() -> None:
    """What lies below a trim goes, the segments too; one that reaches beyond stays."""

    async def scenario(world: World) -> None:
        await _write(world, 40)
        await world.trim(world.process(), 30)
        left = sorted(k for k in world.bucket.objects if k.startswith(FOLDER))
        assert left == [_segment(17, 33), _segment(29, 33), _segment(33, 37), _segment(37, 41)]
        assert [c.position for c in await _read(world, 30, 41)] == list(range(30, 41))
        await world.trim(world.process(), 41)
        assert not [k for k in world.bucket.objects if k.startswith(FOLDER)]

    _run(scenario)


def test_large_writes_are_not_written_twice() -> None:
    """A segment saves requests. Where the bytes are what costs, it would only double them."""

    async def scenario(world: World) -> None:
        writer = await world.process().open_writer(LANE, world._sink)
        writer.admit()
        for _ in range(20):
            await writer.append(b"x" * 4_000)
        await writer.close()
        assert not [k for k in world.bucket.objects if k.startswith(FOLDER)]
        assert writer.backlog.since(1) == Work(20, 20, 80_000)

    _run(scenario)


def test_the_backlog_counts_from_any_position() -> None:
    """A position inside of a read costs all of it; what was merged is one read; what nobody needs is forgotten."""
    backlog = Backlog()
    assert backlog.since(0) == Work()
    for position in range(1, 11):
        backlog.add(position, 2, 100)
    assert backlog.since(0) == Work(10, 20, 1_000) == backlog.since(1)
    assert backlog.since(10) == Work(1, 2, 100)
    assert backlog.since(11) == Work()
    backlog.merge(1, 5)
    assert backlog.since(1) == Work(7, 20, 1_000) == backlog.since(4)
    assert backlog.since(5) == Work(6, 12, 600)
    backlog.forget_below(3)
    assert backlog.since(0) == Work(7, 20, 1_000)
    backlog.forget_below(6)
    assert backlog.since(0) == Work(5, 10, 500)


def test_a_reader_comes_to_the_end_while_the_owner_writes_on() -> None:
    """P4: a move on a slow store is prepared at some time, though each read of an object takes as long as a put."""

    async def scenario(world: World) -> None:
        slow = Faults(latency_ms=(10.0, 10.0))
        writer = await world.process(slow).open_writer(LANE, world._sink)
        writer.admit()

        async def write_on() -> None:
            while True:
                await world._append(writer, b"row")

        writing = [asyncio.create_task(write_on()) for _ in range(8)]
        await asyncio.sleep(1)
        async with asyncio.timeout(2):
            read = [chunk.position async for chunk in world.process(slow).read(LANE, 1, None)]
        assert read == list(range(1, len(read) + 1))
        assert len(read) > max(world.sunk) - 20
        for task in writing:
            task.cancel()
        await writer.close()

    _run(scenario)

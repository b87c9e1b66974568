"""The follower cannot read one object of one lane. That holds up the copy of no other lane."""

import asyncio
from collections.abc import Collection

import pytest

from groundwork.core.errors import StoreUnavailable
from groundwork.core.ids import Lane
from metasrv_backup.core.behind import LOG, piece_of, reaches
from metasrv_backup.core.keeping import Rule
from metasrv_backup.core.ports import Held
from metasrv_backup.following import Following
from tests.integration.engine.cluster import Node
from tests.integration.engine.test_kept_log import S
from tests.integration.engine.test_rescued_log import Followed
from tests.sim.objects import Bucket


class TwoLanes(Followed):
    """Its backups name the lane of another datanode, too."""

    other: Node

    async def held(self, region_ids: Collection[int]) -> Held:
        """Where both end."""
        return Held({}, {self.node.lane: self.node.info().lane_end, self.other.lane: self.other.info(S).lane_end}, {})

    async def changed(self, within_ms: float) -> None:
        """Nothing does."""
        await self.clock.sleep(within_ms)

    async def has(self, lane: Lane, start: int, end: int) -> bool:
        """Whether these positions are copied."""
        return reaches(map(piece_of, await self.shelf.keys(f"{LOG}{lane}/")), start, end)


async def _started(bucket: Bucket) -> TwoLanes:
    one = TwoLanes(await Node(bucket, "a", 1).start(), bucket)
    one.other = await Node(bucket, "b", 2).start()
    await one.node.open(5)
    await one.other.open(5, S)
    return one


@pytest.mark.parametrize("hangs", [False, True])
async def test_p1_the_other_lanes_are_copied_meanwhile(bucket: Bucket, hangs: bool) -> None:
    """P1: they were copied once in five minutes, and trimmed before that. Nobody is told that all is copied."""
    one, mended = await _started(bucket), asyncio.Event()
    stuck = one.node.info().lane_end

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "get" and key == f"lanes/{one.node.lane}/{stuck:020d}" and not mended.is_set():
            if not hangs:
                raise StoreUnavailable(f"get {key}: Input/output error")
            await mended.wait()

    following = Following(lambda _: one.taking(), one.shelf, one.archive, one, one.clock, lambda _: None)
    work = asyncio.create_task(following.run(Rule(1), 3_600_000))
    await asyncio.sleep(5)
    one.node.store.gate, stuck_ms, start = gate, one.clock.wall_ms(), one.other.info(S).lane_end
    await one.node.put(5, [("h", 1, 1.0)])
    for value in range(80):  # that outlasts the patience for the object
        await one.other.put(5, [("h", value, 1.0)], S)
        await asyncio.sleep(5)
        assert await one.has(one.other.lane, start, one.other.info(S).lane_end)
    assert one.archive.copied_ms <= stuck_ms
    mended.set()
    await asyncio.sleep(10)
    assert await one.has(one.node.lane, stuck, one.node.info().lane_end) and one.archive.copied_ms > stuck_ms
    work.cancel()
    await asyncio.gather(work, one.node.kill(), one.other.kill(), return_exceptions=True)


async def test_p1_a_copy_under_way_does_not_undo_that_a_move_sets_its_lane_back(bucket: Bucket) -> None:
    """P1: the region that came has rows before the position at which the copy of that lane began."""
    one = await _started(bucket)
    start = one.node.info().lane_end
    await one.node.put(5, [("h", 1, 1.0)])
    await one.take()
    await one.node.put(5, [("h", 2, 1.0)])
    one.world.backups.on_put = lambda *_: one.archive._enter(one.node.lane, start)
    for _ in range(2):
        await one.archive.copy()
    assert await one.has(one.node.lane, start, one.node.info().lane_end)
    await asyncio.gather(one.node.kill(), one.other.kill())


async def test_p1_another_lane_goes_on_behind_its_gap_with_the_next_backup(bucket: Bucket) -> None:
    """P1: it stayed at its damaged object for as long as the unreadable one was waited for."""
    one = await _started(bucket)
    stuck = f"lanes/{one.node.lane}/{one.node.info().lane_end:020d}"

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "get" and key == stuck:
            raise StoreUnavailable(f"get {key}: Input/output error")

    following = Following(lambda _: one.taking(), one.shelf, one.archive, one, one.clock, lambda _: None)
    work = asyncio.create_task(following.run(Rule(1), 10_000))
    await asyncio.sleep(5)
    one.node.store.gate = gate
    await one.node.put(5, [("h", 1, 1.0)])
    await asyncio.sleep(5.5)
    await one.other.put(5, [("h", 1, 1.0)], S)
    damaged = f"lanes/{one.other.lane}/{one.other.info(S).lane_end - 1:020d}"
    bucket.objects[damaged] = bucket.objects[damaged][:-9] + b"\xff" * 9
    await asyncio.sleep(20)
    start = one.other.info(S).lane_end
    await one.other.put(5, [("h", 2, 1.0)], S)
    await asyncio.sleep(3)
    assert await one.has(one.other.lane, start, one.other.info(S).lane_end)
    work.cancel()
    await asyncio.gather(work, one.node.kill(), one.other.kill(), return_exceptions=True)

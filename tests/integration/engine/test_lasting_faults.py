"""One object of the store is damaged, or refused for hours. That must not grow into something worse, or go unseen."""

import asyncio
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from groundwork.core.errors import StoreRefused, Unreadable
from groundwork.core.heartbeat import Expected
from groundwork.core.ids import Lane, region_id
from groundwork.core.manifest import is_manifest, is_sst, manifest_folder
from groundwork.core.orders import OrderKind
from groundwork.core.reports import Prepared, RegionFailed, Stopped
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, TABLE, Node, R, order, simulate
from tests.sim.objects import Bucket

OTHER = region_id(TABLE, 1)


def _failures(node: Node) -> float:
    """What the alert StoreRequestsFail counts."""
    [metric] = node.engine._context.metrics.failures.collect()
    return sum(sample.value for sample in metric.samples if sample.name.endswith("_total"))


@pytest.mark.parametrize("how", ["a bit has flipped", "all sites have lost it"])
def test_p1_a_region_is_not_moved_while_only_its_owner_has_some_rows(how: str) -> None:
    """P1: the target had seen the damage in the lane, and the owner dropped the rows from its memory all the same."""

    async def main(bucket: Bucket) -> None:
        a, b = await Node(bucket, "a", 1).start(), await Node(bucket, "b", 2).start()
        await a.open(10)
        for ts in range(3):
            await a.put(10, [("h", ts, 1.0)])
        key = f"lanes/{a.lane}/{1:020d}"
        if how == "a bit has flipped":
            bucket.objects[key] = bucket.objects[key][:-1] + bytes([bucket.objects[key][-1] ^ 1])
        else:
            bucket.lost.add(key)
        b.tell(order(OrderKind.PREPARE, 10, attempt=11, from_lane=a.lane))
        await b.until(lambda: bool(b.reports))
        assert ([type(one) for one in b.reports], b.last(RegionFailed).kind) == ([RegionFailed], "log_needs_flush")

        await a.engine.flush([R])
        b.tell(order(OrderKind.PREPARE, 10, attempt=12, from_lane=a.lane))
        await b.until(lambda: isinstance(b.reports[-1], Prepared))
        a.tell(order(OrderKind.STOP, 10, attempt=12))
        await a.until(lambda: isinstance(a.reports[-1], Stopped))
        await b.open(13, ends=[(a.lane, 10, a.last(Stopped).position)])
        assert len(await b.rows(13)) == 3
        await asyncio.gather(a.kill(), b.kill())

    simulate(main)


@pytest.mark.parametrize("deleted", [1, 2, 19])
def test_p1_a_deleted_object_is_not_taken_for_the_end_of_the_lane(deleted: int) -> None:
    """P1: the target reported that it had caught up, and the owner dropped the last copy of those rows."""

    async def main(bucket: Bucket) -> None:
        a, b = await Node(bucket, "a", 1).start(), await Node(bucket, "b", 2).start()
        await a.open(10, OTHER)
        await a.open(10)
        for ts in range(20):
            await a.put(10, [("h", ts, 1.0)])
        del bucket.objects[f"lanes/{a.lane}/{deleted:020d}"]
        b.tell(*(order(OrderKind.PREPARE, 10, one, attempt=11, from_lane=a.lane) for one in (R, OTHER)))
        await asyncio.sleep(10)
        assert not b.reports

        await a.engine.flush([R])
        await b.until(lambda: any(isinstance(one, Prepared) for one in b.reports))
        assert [one.region_id for one in b.reports] == [R], "the other one is not flushed, and holds up nobody"
        a.tell(order(OrderKind.STOP, 10, attempt=11))
        await a.until(lambda: isinstance(a.reports[-1], Stopped))
        await b.open(13, ends=[(a.lane, 10, a.last(Stopped).position)])
        assert len(await b.rows(13)) == 20
        await asyncio.gather(a.kill(), b.kill())

    simulate(main)


def test_p1_damage_counts_that_is_found_while_a_region_waits_for_its_round() -> None:
    """P1: in a large drain it has caught up long before its owner is stopped."""

    async def main(bucket: Bucket) -> None:
        a = await Node(bucket, "a", 1).start()
        b = await Node(bucket, "b", 2, replace(QUIET, handovers_parallel_max=1)).start()
        await a.open(10, OTHER)
        await a.open(10)
        for region in (OTHER, R):  # the round of the first never ends by itself: nobody stops its owner
            b.tell(order(OrderKind.PREPARE, 10, region, attempt=11, from_lane=a.lane))
            await asyncio.sleep(0.3)
        bucket.lost.add(f"lanes/{a.lane}/{1:020d}")
        await a.put(10, [("h", 1, 1.0)])
        await asyncio.sleep(10)
        assert [one.region_id for one in b.reports if isinstance(one, Prepared)] == [OTHER]
        await asyncio.gather(a.kill(), b.kill())

    simulate(main)


def test_p1_a_merged_file_stays_where_its_manifest_is_gone() -> None:
    """P1: the next owner went on from the version before, whose files were merged away, and swept the only good one."""

    async def main(bucket: Bucket) -> None:
        config = replace(QUIET, tick_ms=1_000)
        a, b = await Node(bucket, "a", 1, config).start(), await Node(bucket, "b", 2, config).start()
        await a.open(10)
        for ts in range(2):
            await a.put(10, [("h", ts, 1.0)])
            await a.engine.flush([R], merge=ts == 1)
        await asyncio.sleep(120)
        [merged] = filter(is_sst, bucket.objects)
        await a.kill()
        del bucket.objects[max(filter(is_manifest, bucket.objects))]
        await b.open(12, over=[a.lane])
        await asyncio.sleep(120)
        assert (merged in bucket.objects, b.state()) == (True, "read_only")
        await b.kill()

    simulate(main)


def test_a_region_whose_expiry_cannot_commit_leaves_memory_to_others() -> None:
    """No flush began behind that manifest, so the region took the whole budget, and no alert came."""

    async def refused(operation: str, key: str, _: str) -> None:
        if operation == "create" and key.startswith(manifest_folder(R)):
            raise StoreRefused("denied")

    async def main(bucket: Bucket) -> None:
        config = replace(QUIET, memory_budget_bytes=64 << 10, flush_bytes=8 << 10, tick_ms=1_000)
        a = await Node(bucket, "a", 1, config).start()
        await a.open(10, ttl_ms=10_000)
        await a.open(10, OTHER, ttl_ms=10_000)
        await a.put(10, [("h", a.clock.wall_ms() * 10**6, 1.0)])
        await a.engine.flush([R])
        a.store.gate = refused
        while not a.engine._regions[R].committing.locked():
            a.engine.note_time(a.clock.wall_ms())
            await asyncio.sleep(1)
        for _ in range(40):
            await asyncio.sleep(5)
            rows = [("h", a.clock.wall_ms() * 10**6 + n, 1.0) for n in range(100)]
            outcome = await a.write(10, rows)
            await a.put(10, rows, OTHER)
        assert outcome.outcome == pb.OVERLOADED
        assert a.engine.heartbeat().flush_age_ms > 120_000, "the alert FlushesFail"
        await a.kill()

    simulate(main)


@pytest.mark.parametrize("every_s", [10, 600])
def test_a_file_that_cannot_be_read_is_tried_now_and_then(every_s: int) -> None:
    """In a busy region its merge kept the only slot for merges. In a quiet one it failed too rarely for the alert."""

    async def main(bucket: Bucket) -> None:
        a = await Node(bucket, "a", 1, replace(QUIET, tick_ms=5_000, flush_bytes=1, files_max=2)).start()
        await a.open(10)
        await a.put(10, [("h", 0, 1.0)])
        await a.engine.flush([R])
        [bad] = filter(is_sst, bucket.objects)

        async def unreadable(operation: str, key: str, _: str) -> None:
            if (operation, key) == ("get", bad):
                raise Unreadable("Input/output error")

        a.store.gate = unreadable
        for ts in range(1, 4):
            await a.put(10, [("h", ts, 1.0)])
            await asyncio.sleep(10)
        for ts in range(1_800 // every_s):
            await a.put(10, [("h", ts, 1.0)])
            await asyncio.sleep(every_s)
        assert 7 <= _failures(a) <= 9, "the alert wants three in a quarter of an hour"
        await a.kill()

    simulate(main)


def test_the_files_of_a_dropped_table_that_stay_count_for_the_alert() -> None:
    """The drop was confirmed, and only the log said that its data was still there."""

    async def refused(operation: str, key: str, _: str) -> None:
        if operation == "delete" and key.startswith("regions/"):
            raise StoreRefused("denied")

    async def main(bucket: Bucket) -> None:
        a = await Node(bucket, "a", 1, gate=refused).start()
        await a.open(10)
        await a.put(10, [("h", 1, 1.0)])
        await a.engine.flush([R])
        a.tell(order(OrderKind.DROP, 11))
        await asyncio.sleep(900)
        assert _failures(a) >= 3
        await a.kill()

    simulate(main)


def test_a_lane_has_one_trim_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each order began another one, and each of them asked again and again for all that the lane had gathered."""
    deletes = list[Sequence[str]]()

    async def refused(keys: Sequence[str]) -> None:
        deletes.append(keys)
        raise StoreRefused("denied")

    async def main(bucket: Bucket) -> None:
        a = await Node(bucket, "a", 1).start()
        await a.open(10)
        for ts in range(12):
            await a.put(10, [("h", ts, 1.0)])
        with monkeypatch.context() as patched:
            patched.setattr(a.store, "delete", refused)
            for below in range(2, 14):
                a.engine._upkeep.trims.trim(a.lane, below)
                await asyncio.sleep(5)
        assert len(deletes) < 100, "one trim asks about once a second"
        await asyncio.sleep(60)
        assert f"lanes/{a.lane}/{12:020d}" not in bucket.objects, "the last order is carried out"
        await a.kill()

    simulate(main)


def test_a_standby_goes_on_after_an_error_that_nobody_foresaw() -> None:
    """It ended without a word, and kept rows that were flushed long ago."""
    once = list[Exception]()

    async def failing(operation: str, key: str, _: str) -> None:
        if once and operation == "get" and key.startswith("lanes/a/"):
            raise once.pop()

    async def main(bucket: Bucket) -> None:
        a, b = await Node(bucket, "a", 1).start(), await Node(bucket, "b", 2, gate=failing).start()

        async def follow(seconds: int) -> None:
            for _ in range(seconds):
                b.engine.read_ahead([Expected(a.lane, (R,))])
                await asyncio.sleep(1)

        await a.open(10)
        await a.put(10, [("h", 1, 1.0)])
        await follow(3)
        held = b.memory_bytes
        once.append(MemoryError())
        await a.put(10, [("h", 2, 1.0)])
        await follow(120)
        assert (once, b.memory_bytes) == ([], 2 * held)
        await asyncio.gather(a.kill(), b.kill())

    simulate(main)


def test_lanes_that_cannot_be_forgotten_share_one_task(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each order began another one that tried for ever, and no alert counted them."""

    async def main(bucket: Bucket) -> None:
        a, asked = await Node(bucket, "a", 1).start(), list[int]()

        async def refuse(lanes: Sequence[Lane]) -> None:
            asked.append(len(lanes))
            raise StoreRefused("topics may not be deleted")

        monkeypatch.setattr(a.logs, "forget", refuse)
        for incarnation in range(1, 51):
            a.engine._upkeep.trims.forget([Lane("gone", incarnation, 0)])
        await asyncio.sleep(1)
        assert set(asked) == {50}
        assert _failures(a) == len(asked) < 50
        await a.kill()

    simulate(main)

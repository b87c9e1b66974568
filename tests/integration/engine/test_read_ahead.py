"""Reading ahead: what a datanode is expected to get is read before its owner is given up, and costs nothing else."""

import asyncio

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from datanode_agent.engine import handover, read_ahead
from groundwork.core.heartbeat import Expected
from groundwork.core.ids import region_id
from groundwork.core.orders import OrderKind
from groundwork.core.reports import Serving
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, TABLE, Node, R, order, region_write
from tests.sim.objects import Bucket

COUNT = 20
REGIONS = [region_id(TABLE, n) for n in range(COUNT)]


class Asked:
    """What a node asks of the store."""

    def __init__(self) -> None:
        self.keys: list[tuple[str, str]] = []

    async def note(self, operation: str, key: str, when: str) -> None:
        """Gate of a simulated store."""
        if when == "before":
            self.keys.append((operation, key))
            if operation == "get" and "/manifest/" in key:
                await asyncio.sleep(0.005 * len(self.about("/manifest/")))

    def about(self, part: str) -> list[str]:
        """The operations on keys with this part."""
        return [operation for operation, key in self.keys if part in key]


async def loaded(bucket: Bucket) -> Node:
    """A node with rows in all regions."""
    a = await Node(bucket, "a", 1).start()
    a.tell(*(order(OrderKind.OPEN, 10, r) for r in REGIONS))
    await a.until(lambda: a.engine.serving() == COUNT)
    for n in range(40):
        await write(a, n)
    return a


async def write(node: Node, n: int) -> None:
    """One row into each region."""
    outcomes = await node.engine.write([region_write(10, [(f"h{n}", n, 1.0)], r) for r in REGIONS], 1_000)
    assert all(o.outcome == pb.DONE for o in outcomes)


async def test_a_takeover_asks_only_for_what_came_last(bucket: Bucket) -> None:
    """Two requests a region are left (its claim, and the check that it counts), and the end of the lane."""
    a = await loaded(bucket)
    asked = Asked()
    b = await Node(bucket, "b", 2, gate=asked.note).start()
    b.engine.read_ahead([Expected(a.lane, tuple(REGIONS))])
    await asyncio.sleep(0.5)
    read = [key for operation, key in asked.keys if operation == "get" and "/segments/" in key]
    assert len(read) == 1, "though their manifests come one after another, one pass of the lane is for all"
    await write(a, 40)
    await a.kill()
    asked.keys.clear()
    b.tell(*(order(OrderKind.OPEN, 20, r, over=[a.lane]) for r in REGIONS))
    await b.until(lambda: b.engine.serving() == COUNT)
    assert sorted(asked.about("/manifest/")) == ["create"] * COUNT + ["list"] * COUNT
    again = [key for operation, key in asked.keys if operation == "get" and key.endswith(f"{5:020d}")]
    assert not again, "what was read ahead is not read again"
    for region in (REGIONS[0], REGIONS[-1]):
        assert len(await b.rows(20, region)) == 41
    await b.kill()


async def test_an_owner_that_is_heard_again_notices_nothing(bucket: Bucket) -> None:
    """It goes on, and what was read of it is dropped: nothing is claimed, sealed, or held in memory."""
    a = await loaded(bucket)
    asked = Asked()
    b = await Node(bucket, "b", 2, gate=asked.note).start()
    b.engine.read_ahead([Expected(a.lane, tuple(REGIONS))])
    await asyncio.sleep(0.5)
    assert b.memory_bytes > 0
    await asyncio.sleep(3.0)
    b.engine.read_ahead([])
    assert b.memory_bytes == 0
    assert "create" not in asked.about(f"lanes/{a.lane}/") + asked.about("/manifest/")
    await write(a, 40)
    quiet = len(asked.keys)
    await asyncio.sleep(1.0)
    assert not [key for _, key in asked.keys[quiet:] if f"lanes/{a.lane}/" in key], "nobody reads along any more"
    await a.kill()
    await b.kill()


async def test_a_manifest_that_was_read_too_early_is_read_again(bucket: Bucket) -> None:
    """The owner flushed after its regions were read ahead: the claim finds its newest manifest, and every row."""
    a = await loaded(bucket)
    b = await Node(bucket, "b", 2).start()
    b.engine.read_ahead([Expected(a.lane, tuple(REGIONS))])
    await asyncio.sleep(0.5)
    await a.engine.flush([])
    await write(a, 40)
    await a.kill()
    b.tell(*(order(OrderKind.OPEN, 20, r, over=[a.lane]) for r in REGIONS))
    await b.until(lambda: b.engine.serving() == COUNT)
    for region in (REGIONS[0], REGIONS[-1]):
        assert len(await b.rows(20, region)) == 41
    await b.kill()


async def test_a_standby_claims_once_where_its_owner_wrote_on_and_flushed(bucket: Bucket) -> None:
    """P3: a claim from the old manifest would fail, and only after the seal."""
    a = await loaded(bucket)
    asked = Asked()
    b = await Node(bucket, "b", 2, gate=asked.note).start()
    b.engine.read_ahead([Expected(a.lane, tuple(REGIONS))])
    await asyncio.sleep(0.5)
    await a.engine.flush([])
    held_bytes = b.memory_bytes
    await write(a, 40)
    await b.until(lambda: b.memory_bytes > held_bytes)
    await a.kill()
    b.tell(*(order(OrderKind.OPEN, 20, r, over=[a.lane]) for r in REGIONS))
    await b.until(lambda: b.engine.serving() == COUNT)
    assert asked.about("/manifest/").count("create") == COUNT
    assert [len(await b.rows(20, region)) for region in REGIONS] == [41] * COUNT
    await b.kill()


async def test_what_was_read_by_then_counts(bucket: Bucket) -> None:
    """The owner is given up while its long lane is still being read: only the rest is read afterwards."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    row = region_write(10, [("h1", 1, 1.0)])
    for _ in range(36):  # the first 32 objects are one segment, with more than PIECE_ENTRIES
        await asyncio.gather(*(a.engine.write([row], 5_000) for _ in range(130)))
    asked, hanging = Asked(), asyncio.Event()

    async def hang(operation: str, key: str, when: str) -> None:
        await asked.note(operation, key, when)
        if operation == "get" and key.endswith(f"/{34:020d}") and not hanging.is_set():
            await hanging.wait()

    b = await Node(bucket, "b", 2, gate=hang).start()
    b.engine.read_ahead([Expected(a.lane, (R,))])
    await asyncio.sleep(0.5)
    await a.kill()
    hanging.set()
    asked.keys.clear()
    await b.open(20, over=[a.lane])
    assert not [key for operation, key in asked.keys if operation == "get" and "/segments/" in key]
    assert b.last(Serving).replayed_entries == 36 * 130
    await b.kill()


async def test_a_standby_keeps_what_its_owner_has_not_flushed(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    """It reads along for long: what is in a file by now leaves its memory, and a failover reads none of the rest."""
    monkeypatch.setattr(handover, "LOOK_AGAIN_MS", 200.0)
    monkeypatch.setattr(read_ahead, "KEPT_MS", 60_000.0)
    a = await loaded(bucket)
    asked = Asked()
    b = await Node(bucket, "b", 2, gate=asked.note).start()
    b.engine.read_ahead([Expected(a.lane, tuple(REGIONS))])
    await b.until(lambda: b.memory_bytes > 0)
    await a.engine.flush([])
    await b.until(lambda: b.memory_bytes == 0)
    for n in (40, 41):
        await write(a, n)
        asked.keys.clear()
        await b.until(lambda: asked.about("/manifest/").count("list") >= 2 * COUNT)
    assert b.memory_bytes > 0
    await a.kill()
    asked.keys.clear()
    b.tell(*(order(OrderKind.OPEN, 20, r, over=[a.lane]) for r in REGIONS))
    await b.until(lambda: b.engine.serving() == COUNT)
    assert sorted(asked.about("/manifest/")) == ["create"] * COUNT + ["list"] * COUNT
    assert b.last(Serving).replayed_entries == 2
    assert [len(await b.rows(20, region)) for region in REGIONS] == [42] * COUNT
    await b.kill()


async def test_who_waits_for_an_owner_to_open_its_regions_leaves_it_the_store(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a failover somebody is told to read along in the log of the new owner, which has claimed nothing yet."""
    monkeypatch.setattr(read_ahead, "KEPT_MS", 60_000.0)
    a = await Node(bucket, "a", 1).start()
    asked = Asked()
    b = await Node(bucket, "b", 2, gate=asked.note).start()
    b.engine.read_ahead([Expected(a.lane, (R,))])
    await asyncio.sleep(10)
    assert len(asked.about("/manifest/")) < 12
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await b.until(lambda: b.memory_bytes > 0)
    await a.kill()
    await b.kill()


async def test_p1_rows_that_a_standby_gave_up_are_read_again(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: its memory ran out while it looked at the manifest, and the owner was lost before the look was over."""
    monkeypatch.setattr(handover, "LOOK_AGAIN_MS", 200.0)
    looking, let_look = asyncio.Event(), asyncio.Event()

    async def gate(operation: str, key: str, when: str) -> None:
        if when == "before" and operation == "list" and "/manifest/" in key and b.memory_bytes:
            looking.set()
            await let_look.wait()

    a = await Node(bucket, "a", 1).start()
    b = await Node(bucket, "b", 2, replace(QUIET, memory_budget_bytes=10_000), gate).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    b.engine.read_ahead([Expected(a.lane, (R,))])
    await looking.wait()
    for n in range(2, 30):
        await a.put(10, [("h1", n, 1.0)])
    await b.until(lambda: b.memory_bytes == 0)
    await a.kill()
    b.tell(order(OrderKind.OPEN, 20, over=[a.lane]))
    let_look.set()
    await b.until(lambda: b.state() == "serving")
    assert len(await b.rows(20)) == 29
    await b.kill()


async def test_p3_regions_share_a_second_pass_where_the_first_began_in_a_trimmed_part(bucket: Bucket) -> None:
    """Their manifests were old. Each region then read the whole lane for itself, and kept it in memory."""
    a, go_on, asked = await loaded(bucket), asyncio.Event(), Asked()
    holds = False

    async def gate(operation: str, key: str, when: str) -> None:
        if holds and (operation == "create" or key.startswith("lanes/")):
            await go_on.wait()
        await asked.note(operation, key, when)

    b = await Node(bucket, "b", 2, gate=gate).start()
    holds = True
    b.tell(*(order(OrderKind.OPEN, 20, r, over=[a.lane]) for r in REGIONS))
    await asyncio.sleep(1)
    await a.engine.flush([])
    await a.logs.trim(a.lane, min(map(a.last_covered, REGIONS)))
    await write(a, 40)
    await a.kill()
    with capture_logs() as logs:
        go_on.set()
        await b.until(lambda: b.engine.serving() == COUNT)
    assert 1 <= sum(line["event"] == "lane_read" for line in logs) <= 2
    assert [len(await b.rows(20, r)) for r in REGIONS] == [41] * COUNT
    await b.kill()


async def test_no_more_manifests_are_read_ahead_at_once_than_are_opened(bucket: Bucket) -> None:
    """In a bucket each takes a connection."""
    a, at_once = await loaded(bucket), [0]

    async def gate(_operation: str, key: str, when: str) -> None:
        if "/manifest/" in key:
            at_once.append(at_once[-1] + (1 if when == "before" else -1))
            await asyncio.sleep(0.001)

    b = await Node(bucket, "b", 2, replace(QUIET, opens_parallel_max=4), gate).start()
    b.engine.read_ahead([Expected(a.lane, tuple(REGIONS))])
    await asyncio.sleep(1)
    assert max(at_once) == 4
    await b.kill()
    await a.kill()

"""Cancellation in the wrong moment: one caller or one region gives up, and nobody else may notice."""

import asyncio

import pytest

from groundwork.core.ids import region_id
from groundwork.core.orders import OrderKind
from groundwork.core.reports import Prepared
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import TABLE, V2, Node, R, order
from tests.integration.engine.gates import Slow
from tests.sim.objects import Bucket

S = region_id(TABLE, 1)


async def test_a_region_that_stops_preparing_ends_no_other_that_prepares(bucket: Bucket) -> None:
    """Two regions tail one lane; the order that takes one away leaves the other's task alive, and it reports."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10, R)
    await a.open(10, S)
    b = await Node(bucket, "b", 2).start()
    b.faults.latency_ms = (20.0, 20.0)
    b.tell(*(order(OrderKind.PREPARE, 10, r, attempt=11, from_lane=a.lane) for r in (R, S)))
    await asyncio.sleep(0.100)  # both wait for the tail's first look at the lane
    assert not b.reports
    b.tell(order(OrderKind.CLOSE, 10, R))
    await b.until(lambda: any(isinstance(r, Prepared) and r.region_id == S for r in b.reports), 2_000)
    await a.kill()
    await b.kill()


async def test_a_caller_that_gives_up_a_flush_fences_no_region(bucket: Bucket) -> None:
    """The client of a Flush goes away between the manifest's put and its reply: the region serves on and flushes on."""
    gate = Slow("create", "/manifest/")
    a = await Node(bucket, "a", 1, gate=gate).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    gate.open.clear()
    asked = asyncio.create_task(a.engine.flush([R]))
    await gate.reached.wait()
    asked.cancel()
    await asyncio.gather(asked, return_exceptions=True)
    gate.open.set()
    await a.put(10, [("h2", 2, 2.0)])
    [outcome] = await a.engine.flush([R])
    assert outcome.outcome == pb.DONE and a.state() == "serving", outcome
    assert await a.rows(10) == [("h1", 1, 1.0), ("h2", 2, 2.0)]
    await a.kill()


async def test_a_caller_that_gives_up_a_merge_fences_no_region(bucket: Bucket) -> None:
    """The deadline of `ADMIN compact_table` passes while the manifest is put. The next flush met it as another's."""
    gate = Slow("create", "/manifest/")
    a = await Node(bucket, "a", 1, gate=gate).start()
    await a.open(10)
    for value in (1.0, 2.0):
        await a.put(10, [("h1", 1, value)])
        await a.engine.flush([R])
    gate.open.clear()
    asked = asyncio.create_task(a.engine.flush([R], merge=True))
    await gate.reached.wait()
    asked.cancel()
    await asyncio.gather(asked, return_exceptions=True)
    gate.open.set()
    await a.put(10, [("h2", 2, 3.0)])
    [outcome] = await a.engine.flush([R])
    assert outcome.outcome == pb.DONE and a.state() == "serving", outcome
    assert await a.rows(10) == [("h1", 1, 2.0), ("h2", 2, 3.0)]
    await a.kill()


async def _before_a_widening(bucket: Bucket) -> tuple[Node, Slow]:
    """A datanode that has heard of new columns. Its next manifest waits at the gate."""
    gate = Slow("create", "/manifest/")
    a = await Node(bucket, "a", 1, gate=gate).start()
    await a.open(10)
    a.tell(order(OrderKind.OPEN, 10), schema=V2)
    gate.open.clear()
    return a, gate


async def test_a_caller_that_gives_up_a_widening_write_fences_no_region(bucket: Bucket) -> None:
    """The first write in a newer schema is cancelled while the manifest's put lands: the region serves on."""
    a, gate = await _before_a_widening(bucket)
    writing = asyncio.create_task(a.write(10, [("h1", 1, 1.0, "n", "r")], schema=V2))
    await gate.reached.wait()
    writing.cancel()
    await asyncio.gather(writing, return_exceptions=True)
    gate.open.set()
    await a.put(10, [("h1", 1, 2.0, "n", "r")], schema=V2)
    [outcome] = await a.engine.flush([R])
    assert outcome.outcome == pb.DONE and a.state() == "serving", outcome
    await a.kill()


async def test_writes_that_give_up_on_a_hanging_widening_leave_no_tasks_behind(bucket: Bucket) -> None:
    """Clients try again for as long as the store hangs. All their writes share one commit of the new columns."""
    a, gate = await _before_a_widening(bucket)
    before = len(asyncio.all_tasks())
    for n in range(50):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await a.write(10, [("h1", n, 1.0, "n", "r")], schema=V2)
    assert len(asyncio.all_tasks()) < before + 10
    gate.open.set()
    await a.put(10, [("h1", 1, 2.0, "n", "r")], schema=V2)
    await a.kill()


async def test_many_cancelled_writes_leave_no_memory_counted(bucket: Bucket) -> None:
    """Clients that give up at any moment of a write leave nothing counted once the region is closed."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    a.faults.latency_ms = (0.0, 30.0)
    writes = [asyncio.create_task(a.write(10, [(f"h{n}", n, float(n))])) for n in range(50)]
    for n, write in enumerate(writes):
        await asyncio.sleep(0.001 * (n % 5))
        if n % 2:
            write.cancel()
    flush = asyncio.create_task(a.engine.flush([R]))
    await asyncio.gather(*writes, return_exceptions=True)
    await asyncio.sleep(1)
    await flush
    assert a.memory_bytes == a.memtable_bytes == a.engine.heartbeat().unflushed_bytes
    a.tell(order(OrderKind.STOP, 10, attempt=11))
    await a.until(lambda: a.state() == "stopped")
    a.tell(order(OrderKind.CLOSE, 12))
    assert a.memory_bytes == 0
    await a.kill()

"""What a datanode does at once and takes in has limits, however much is asked of it."""

import asyncio
import gc
from collections import Counter

import msgspec
import pytest

from datanode_agent.engine.config import OPENS_IN_A_BUCKET
from datanode_agent.engine.departed import KNOWN_MAX, Departed
from datanode_agent.engine.orders import COLLECTOR_REST_MS, MANY_ORDERS
from datanode_agent.engine.scanning import GETS_MAX
from datanode_agent.engine.slots import DISTANCE_MS
from groundwork.core.entry import ENTRY_BYTES_MAX
from groundwork.core.ids import region_id
from groundwork.core.orders import OrderKind
from groundwork.core.reports import RegionFailed
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from groundwork.runtime.config import ObjectStoreConfig
from tests.integration.engine.cluster import QUIET, TABLE, V2, Node, order
from tests.sim.objects import Bucket

REGIONS = [region_id(TABLE, n) for n in range(60)]


class Crowd:
    """A gate that counts how many calls of a kind are under way, and how many there ever were at once."""

    def __init__(self) -> None:
        self.now: Counter[str] = Counter()
        self.most: Counter[str] = Counter()

    async def __call__(self, operation: str, key: str, when: str) -> None:
        """Count in, count out."""
        kind = f"{operation} {'sst' if '/sst/' in key else 'manifest' if '/manifest/' in key else 'other'}"
        self.now[kind] += 1 if when == "before" else -1
        self.most[kind] = max(self.most[kind], self.now[kind])
        if operation == "create":
            await asyncio.sleep(0.05)  # so much slower than what comes before it that they would pile up


@pytest.mark.slow
async def test_the_store_is_asked_for_few_things_at_once(bucket: Bucket) -> None:
    """Sixty regions are opened, flushed and scanned together: the calls under way stay within what is configured."""
    gate, config = Crowd(), msgspec.structs.replace(QUIET, opens_parallel_max=10)
    a = await Node(bucket, "a", 1, config, gate=gate).start()
    a.store.faults.latency_ms = (5, 5)
    a.tell(*(order(OrderKind.OPEN, 10, r) for r in REGIONS), regions=len(REGIONS))
    await a.until(lambda: all(a.state(r) == "serving" for r in REGIONS))
    await asyncio.gather(*(a.put(10, [("h", 1, 1.0)], r) for r in REGIONS))
    await a.engine.flush([])
    await asyncio.gather(*(a.rows(10, r) for r in REGIONS))
    assert gate.most["list manifest"] <= config.opens_parallel_max
    assert gate.most["create manifest"] <= config.opens_parallel_max
    assert gate.most["create sst"] <= config.flushes_parallel_max + sum(a.store.faults.latency_ms) // DISTANCE_MS
    assert gate.most["get sst"] <= GETS_MAX
    await a.kill()


async def test_the_collector_of_garbage_rests_while_many_regions_open(bucket: Bucket) -> None:
    """From the first of their orders on, and for a moment only."""
    a, usual = await Node(bucket, "a", 1, QUIET).start(), gc.get_threshold()
    a.tell(*(order(OrderKind.OPEN, 10, region_id(TABLE, n)) for n in range(MANY_ORDERS)), regions=MANY_ORDERS)
    assert gc.get_threshold() > usual
    await asyncio.sleep(1.1 * COLLECTOR_REST_MS / 1000)
    assert gc.get_threshold() == usual
    await a.kill()


def test_a_bucket_is_asked_for_fewer_at_once_than_the_other_stores() -> None:
    """Each call needs a connection there. What an operator has configured holds everywhere."""
    bucket, sites = ObjectStoreConfig(s3_bucket="b"), ObjectStoreConfig(sites=("store-1:4003",))
    assert QUIET.on(bucket).opens_parallel_max == OPENS_IN_A_BUCKET
    assert QUIET.on(sites) == QUIET
    assert msgspec.structs.replace(QUIET, opens_parallel_max=500).on(bucket).opens_parallel_max == 500


async def test_few_requests_wait_for_regions_to_open(bucket: Bucket) -> None:
    """However small they are: those beyond the limit are told to come back, at once."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, waiting_requests_max=3)).start()
    early = [asyncio.ensure_future(a.write(10, [("h", n, 1.0)])) for n in range(5)]
    await asyncio.sleep(0.1)
    assert [e.result().outcome for e in early if e.done()] == [pb.OVERLOADED] * 2
    await a.open(10)
    assert [o.outcome for o in await asyncio.gather(*early)].count(pb.DONE) == 3
    await a.kill()


async def test_a_write_that_no_entry_holds_is_refused_and_the_next_one_is_taken(bucket: Bucket) -> None:
    """P1: it is the caller's mistake. Past the check it would be a defect here, which ends the process."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10, schema=V2)
    assert (await a.write(10, [("h", 1, 0.0, "x" * ENTRY_BYTES_MAX, "")], schema=V2)).outcome == pb.BAD_REQUEST
    await a.put(10, [("h", 1, 0.0, "x", "")], schema=V2)
    await a.kill()


async def test_a_region_that_failed_says_so_now_and_then(bucket: Bucket) -> None:
    """Ten thousand that fail together must not fill the log of metasrv with their reports."""
    config = msgspec.structs.replace(QUIET, tick_ms=100)
    a, b = await Node(bucket, "a", 1).start(), await Node(bucket, "b", 2, config).start()
    await a.open(10)
    b.tell(order(OrderKind.OPEN, 11))  # which nobody has ended a's lane for
    await b.until(lambda: b.state() == "failed")
    await asyncio.sleep(QUIET.tell_again_ms / 100)
    assert 5 < sum(isinstance(report, RegionFailed) for report in b.reports) < 15
    await a.kill()
    await b.kill()


async def test_few_flushes_are_begun_at_once(bucket: Bucket) -> None:
    """What waits for its turn is chosen when there is one: by then another region may be more urgent."""
    config = msgspec.structs.replace(QUIET, flushes_queued_max=3, flush_age_ms=100, tick_ms=10)
    a = await Node(bucket, "a", 1, config).start()
    a.tell(*(order(OrderKind.OPEN, 10, r) for r in REGIONS), regions=len(REGIONS))
    await a.until(lambda: all(a.state(r) == "serving" for r in REGIONS))
    await asyncio.gather(*(a.put(10, [("h", 1, 1.0)], r) for r in REGIONS))
    a.store.faults.hang = True
    await asyncio.sleep(5)
    flushes = [task for task in asyncio.all_tasks() if task.get_name().startswith("flush ")]
    assert len(flushes) == 3
    a.store.faults.heal()
    await a.kill()


def test_departed_regions_are_remembered_up_to_a_number() -> None:
    """Regions come and go for years."""
    departed = Departed()
    for region in range(KNOWN_MAX + 10):
        departed.remember(region, 7)
    assert len(departed._epochs) == KNOWN_MAX
    assert (departed.epoch(0), departed.epoch(KNOWN_MAX)) == (0, 7)


async def test_no_read_outlasts_its_deadline(bucket: Bucket) -> None:
    """A strong read whose barrier comes late, and one in a schema that never comes, are answered with a refusal."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    began_ms = a.clock.now_ms()
    unknown = await a.scan(10, schema_version=9)
    assert isinstance(unknown, pb.RegionOutcome)
    assert (unknown.outcome, a.clock.now_ms() - began_ms) == (pb.UNKNOWN_SCHEMA, 5_000)
    a.store.faults.hang = True
    reading = asyncio.ensure_future(a.scan(10, strong=True))
    await asyncio.sleep(7)
    a.store.faults.heal()
    late = await reading
    assert isinstance(late, pb.RegionOutcome)
    assert late.outcome == pb.OVERLOADED
    await a.kill()

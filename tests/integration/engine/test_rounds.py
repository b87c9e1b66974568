"""Many regions move to one datanode: it reads their lane once, and takes them over a few at a time."""

import asyncio

from msgspec.structs import replace

from datanode_agent.engine.rounds import ROUND_MS_MAX
from groundwork.core.orders import OrderKind
from groundwork.core.reports import Prepared, Stopped
from tests.integration.engine.cluster import QUIET, Node, order
from tests.integration.engine.test_read_ahead import COUNT, REGIONS, loaded
from tests.sim.objects import Bucket

AT_ONCE = 4


async def _slow_claims(operation: str, key: str, when: str) -> None:
    if (operation, when) == ("create", "before") and "/manifest/" in key:
        await asyncio.sleep(0.02)


async def _moving(bucket: Bucket) -> tuple[Node, Node]:
    """The owner, and a target that has caught up with all regions."""
    a = await loaded(bucket)
    b = await Node(bucket, "b", 2, replace(QUIET, handovers_parallel_max=AT_ONCE), gate=_slow_claims).start()
    b.tell(*(order(OrderKind.PREPARE, 10, r, attempt=11, from_lane=a.lane) for r in REGIONS))
    await b.until(lambda: bool(_prepared(b)))
    return a, b


def _prepared(node: Node) -> list[int]:
    return [report.region_id for report in node.reports if isinstance(report, Prepared)]


async def _hand_over(a: Node, b: Node, regions: list[int]) -> None:
    """What metasrv orders for regions that are prepared."""
    a.reports.clear()
    a.tell(*(order(OrderKind.STOP, 10, r, attempt=11) for r in regions))
    await a.until(lambda: sum(isinstance(report, Stopped) for report in a.reports) == len(regions))
    ends = {report.region_id: report.position for report in a.reports if isinstance(report, Stopped)}
    b.tell(*(order(OrderKind.OPEN, 20, r, ends=[(a.lane, 10, ends[r])]) for r in regions))


async def test_p4_the_next_regions_are_stopped_only_when_those_before_them_serve(bucket: Bucket) -> None:
    """All were stopped at once, and each refused writes until the last one was open."""
    a, b = await _moving(bucket)
    for done in range(0, COUNT, AT_ONCE):
        await asyncio.sleep(0.1)
        assert (len(_prepared(b)), b.engine.serving()) == (done + AT_ONCE, done)
        await _hand_over(a, b, _prepared(b)[done:])
        while b.engine.serving() < done + AT_ONCE:
            assert len(_prepared(b)) <= b.engine.serving() + AT_ONCE
            await asyncio.sleep(0.001)
    assert [len(await b.rows(20, r)) for r in REGIONS] == [40] * COUNT
    await a.kill()
    await b.kill()


async def test_an_owner_that_hangs_keeps_those_of_another_waiting_for_one_round(bucket: Bucket) -> None:
    """The other may be stopping, and has no time for all rounds of the first."""
    a, b = await _moving(bucket)
    c, other = await Node(bucket, "c", 3).start(), max(REGIONS) + 1
    await c.open(10, other)
    b.tell(order(OrderKind.PREPARE, 10, other, attempt=12, from_lane=c.lane))
    await asyncio.sleep(1.5 * ROUND_MS_MAX / 1000)
    assert (len(_prepared(b)), _prepared(b)[AT_ONCE]) == (2 * AT_ONCE, other)
    await c.kill()
    await a.kill()
    await b.kill()


async def test_a_move_that_was_cancelled_is_passed_over(bucket: Bucket) -> None:
    """The last region is next at once, and is reported only for its newest attempt."""
    a, b = await _moving(bucket)
    await asyncio.sleep(0.1)
    first = _prepared(b)
    last = max(set(REGIONS) - set(first))
    b.tell(order(OrderKind.PREPARE, 10, last, attempt=12, from_lane=a.lane))
    await asyncio.sleep(0.5)
    b.tell(*(order(OrderKind.CLOSE, 10, r) for r in REGIONS if r != last))
    await asyncio.sleep(0.01)
    later = [(r.region_id, r.attempt) for r in b.reports if isinstance(r, Prepared)][AT_ONCE:]
    assert later == [(last, 12)]
    await a.kill()
    await b.kill()

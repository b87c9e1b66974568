"""The object store goes back, as when a last site begins again. A log in Kafka does not go back with it."""

import asyncio

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from datanode_agent.engine.engine import EngineConfig
from groundwork.core.ids import first_token
from groundwork.core.orders import OrderKind
from groundwork.core.table import Column, ColumnRole
from tests.integration.engine import test_replay_memory as large
from tests.integration.engine.cluster import QUIET, V1, Node, order
from tests.integration.engine.gates import Hold
from tests.sim.objects import Bucket, Gate

LOST, OTHER = (
    replace(V1, version=2, columns=(*V1.columns, Column(name, "float64", ColumnRole.FIELD, 2)))
    for name in ("temp", "fan")
)
BEFORE, WIDE, BEHIND = ("h", 1, 1.0), ("h", 2, 2.0, 77.0), ("h", 3, 3.0)
NEXT = first_token(2)


async def _owner(bucket: Bucket) -> Node:
    a = await Node(bucket, "a", 1).start()
    a.tell(order(OrderKind.OPEN, 10))
    await a.until(lambda: a.state() == "serving")
    return a


async def _next(bucket: Bucket, name: str, token: int, config: EngineConfig = QUIET, gate: Gate | None = None) -> Node:
    """Its lanes are in the bucket, too, and it takes them for those of another log store."""
    node = Node(bucket, name, token, config, gate)
    node.logs.in_store = False
    return await node.start()


async def _widened(a: Node) -> None:
    a.tell(schema=LOST)
    await a.put(10, [WIDE], schema=LOST)
    await a.put(10, [BEHIND])


def _manifests(bucket: Bucket) -> dict[str, bytes]:
    return {key: body for key, body in bucket.objects.items() if key.startswith("regions/")}


def _set_back(bucket: Bucket, manifests: dict[str, bytes]) -> None:
    bucket.objects = manifests | {key: body for key, body in bucket.objects.items() if key.startswith("lanes/")}


@pytest.mark.parametrize("is_standalone", [False, True])
@pytest.mark.parametrize("before", [[], [BEFORE]], ids=["no row before", "a row before"])
@pytest.mark.parametrize("is_given_again", [False, True])
async def test_p1_no_value_of_a_lost_column_shows_in_another(
    bucket: Bucket, is_given_again: bool, before: list[tuple[str, int, float]], is_standalone: bool
) -> None:
    """P1: the region stayed closed, until a new column got the lost one's version, and with it its values."""
    a = await _owner(bucket)
    for row in before:
        await a.put(10, [row])
    of_last_site, token = _manifests(bucket), 20 if is_standalone else NEXT
    await _widened(a)
    await a.kill()
    _set_back(bucket, of_last_site)

    b = await _next(bucket, "b", token)
    b.engine._context.is_standalone = is_standalone
    b.tell(order(OrderKind.OPEN, token + 1, over=(a.lane,)), schema=OTHER if is_given_again else V1)
    await b.until(lambda: b.state() in ("serving", "failed"))
    assert [row[:3] for row in await b.rows(token + 1)] == before
    await b.kill()  # before any flush

    c = await _next(bucket, "c", token + 2)
    c.tell(order(OrderKind.OPEN, token + 3, over=(b.lane,)), schema=OTHER)
    await c.until(lambda: c.state() in ("serving", "failed"))
    assert await c.rows(token + 3) == [(*row, None) for row in before]
    await c.kill()


async def test_p1_no_entry_of_a_lost_epoch_hides_later_writes(bucket: Bucket) -> None:
    """P1: the lost sites had taken tokens of the next generation, for a restore. Later writes did nothing."""
    a = await _owner(bucket)
    await a.put(10, [BEFORE])
    a.tell(order(OrderKind.STOP, 10, attempt=11))
    await a.until(lambda: a.state() == "stopped")
    a.tell(order(OrderKind.RESUME, NEXT + 9))
    await a.until(lambda: a.state() == "serving")
    await a.put(NEXT + 9, [BEHIND])
    await a.kill()

    b = await _next(bucket, "b", NEXT)
    with capture_logs() as logs:
        b.tell(order(OrderKind.OPEN, NEXT + 1, over=(a.lane,)))
        await b.until(lambda: b.state() == "serving")
    assert [line["lane"] for line in logs if line["event"] == "log_ahead_of_store"] == [str(a.lane)]
    await b.put(NEXT + 1, [later := (*BEHIND[:2], 4.0)])
    assert await b.rows(NEXT + 1) == [BEFORE, later]
    await b.kill()


async def test_p1_a_column_that_comes_just_before_the_seal_is_not_lost(bucket: Bucket) -> None:
    """P1: the store has missed nothing here. The old owner goes on after the new one has read the manifest."""
    a, hold = await _owner(bucket), Hold("lanes/a/")
    b = await _next(bucket, "b", NEXT, gate=hold)
    b.tell(order(OrderKind.OPEN, NEXT + 1, over=(a.lane,)))
    await hold.reached.wait()
    await asyncio.sleep(1)
    await _widened(a)
    with capture_logs() as logs:
        hold.open.set()
        await b.until(lambda: b.state() in ("serving", "failed"))
    assert "log_ahead_of_store" not in [line["event"] for line in logs]
    assert await b.rows(NEXT + 1) == [WIDE, (*BEHIND, None)]
    await a.kill()
    await b.kill()


async def test_a_log_that_is_read_before_the_claims_stays_near_the_budget(bucket: Bucket) -> None:
    """Rows count only once their region is claimed. Meanwhile one pass followed the other, until all were held."""

    async def slow_claims(operation: str, key: str, when: str) -> None:
        if (operation, when) == ("create", "before") and "/manifest/" in key:
            await asyncio.sleep(0.05)

    a = await large.dead_owner(bucket)
    b = await _next(bucket, "b", NEXT, large.SMALL, slow_claims)
    large.take_over(b, NEXT + 1, a)
    assert await large.most_until_all_serve(b) < 1.5 * large.BUDGET
    await large.assert_all_rows(b, NEXT + 1)
    await b.kill()

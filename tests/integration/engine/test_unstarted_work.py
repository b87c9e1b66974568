"""What an order asks for may be withdrawn in the very turn in which it was begun."""

import asyncio
import gc

import pytest

from groundwork.core.orders import OrderKind
from tests.integration.engine.cluster import QUIET, Node, order
from tests.sim.objects import Bucket


async def test_work_that_is_withdrawn_at_once_leaves_nothing(bucket: Bucket, recwarn: pytest.WarningsRecorder) -> None:
    """Else the interpreter complains about a coroutine that nobody awaited, at a moment of its own."""
    a = await Node(bucket, "a", 1, QUIET).start()
    a.tell(order(OrderKind.OPEN, 10))
    a.tell(order(OrderKind.CLOSE, 11))
    await asyncio.sleep(0.1)
    await a.kill()
    gc.collect()
    assert not [warning for warning in recwarn if "never awaited" in str(warning.message)]


async def test_an_engine_that_stops_right_after_it_was_given_up_leaves_no_task(bucket: Bucket) -> None:
    """The closing of its lanes was cancelled before it began."""
    before = asyncio.all_tasks()
    node = await Node(bucket, "a", 1).start()
    await node.engine.abandon()
    await node.engine.stop(flush=False)
    await asyncio.sleep(1)
    assert asyncio.all_tasks() == before

"""The simulator's event loop does what a real one does."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import closing

import pytest

from tests.sim.processes import ClusterLoop


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, ClusterLoop], ids=["real", "simulated"])
def test_an_abandoned_async_generator_is_closed(new_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    """Otherwise its clean-up would run in the programs, and never in a simulated history."""
    closed = asyncio.Event()

    async def numbers() -> AsyncIterator[int]:
        try:
            yield 1
        finally:
            closed.set()

    async def abandon() -> bool:
        await anext(numbers())
        return await closed.wait()

    with closing(new_loop()) as loop:
        assert loop.run_until_complete(abandon())

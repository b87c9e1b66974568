"""What a call over plain streams has held leaves the memory at its end, and not when the collector of garbage comes."""

import asyncio
import gc
import weakref
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from groundwork.core.errors import NotLeader
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.outcomes import outcome_of
from groundwork.runtime.uploads import upload
from tests.contracts.answering import Served
from tests.contracts.test_uploads import each
from tests.integration.raft.cluster import until


class Piece:
    """Stands for a large one."""


class Holding(Served):
    """It holds a piece while it answers."""

    def __init__(self) -> None:
        super().__init__()
        self.held = weakref.WeakSet[Piece]()

    async def answer(self, request: bytes, context: Any) -> bytes:
        """As Served does."""
        self.held.add(_piece := Piece())
        return await super().answer(request, context)


@pytest.fixture(autouse=True)
def _no_collector() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


@pytest.mark.parametrize("is_upload", [False, True])
async def test_a_call_that_is_given_up_keeps_nothing(is_upload: bool) -> None:
    """A store kept two pieces of each read that was cancelled."""
    served = Holding()
    async with served.serve() as (address, _):
        channel = plain_calls(address, None)

        async def call() -> None:
            if is_upload:
                await upload(channel.stream_stream("/Test/Put", bytes, bytes), each(b"hang"), 30)
            else:
                answers: AsyncIterator[bytes] = channel.unary_stream("/Test/Many", bytes, bytes)(b"0 hang", timeout=30)
                await anext(aiter(answers))

        calling = asyncio.create_task(call())
        await served.asked.wait()
        assert served.held
        calling.cancel()
        await channel.close()
        await until(lambda: not served.held, "the piece is let go")


async def test_shared_work_that_fails_keeps_nothing_of_who_waited() -> None:
    """A store without a leader kept the first piece of each put."""
    held = weakref.WeakSet[Piece]()

    async def refuse() -> None:
        raise NotLeader("b")

    async def put() -> None:
        held.add(_piece := Piece())
        await outcome_of(asyncio.create_task(refuse()))

    try:
        await put()
    except NotLeader:
        assert held
    await until(lambda: not held, "the piece is let go")

"""A frontend that stood still finds requests whose clients have left. Their names may mean other tables by now."""

import asyncio

from groundwork.core.errors import Unknown
from groundwork.core.ports import Clock
from metasrv_frontend.selects import Gone

READ_MS = 2  # the loop looks at its connections meanwhile, and finds the end of one behind its request


async def check_still_wanted(clock: Clock, gone: asyncio.Future[None], until_ms: float) -> None:
    """Before a change that takes something away. Raises Gone, Unknown."""
    await clock.sleep(READ_MS)
    if gone.done():
        raise Gone
    if clock.now_ms() >= until_ms:
        raise Unknown("the deadline was over before this statement began, so it changed nothing")


async def give_way(clock: Clock, gone: asyncio.Future[None], until_ms: float) -> None:
    """Between the parts of a request that may have thousands, none of which waits. Raises Gone, Unknown."""
    await clock.sleep(0)
    if gone.done():
        raise Gone
    if clock.now_ms() >= until_ms:
        raise Unknown("the deadline was over before this part of the request began: ask for less at once")

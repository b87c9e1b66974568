"""Taking turns on the event loop, so that work for many does not keep heartbeats waiting."""

import asyncio


class Slices:
    """What is much work for the loop is done in slices, a few in each turn of it, however many readers have some left.

    After an election every datanode asks for all of its orders, and their leases are not to wait for that.
    """

    def __init__(self, in_a_turn: int = 1) -> None:
        self._turn = asyncio.Semaphore(in_a_turn)

    async def next(self) -> None:
        """Wait for a turn."""
        async with self._turn:
            await asyncio.sleep(0)

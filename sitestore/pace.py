"""How fast a store copies and verifies."""

import asyncio


class Pace:
    """Holds work in the background back to so many bytes a second."""

    def __init__(self, bytes_a_second: int) -> None:
        self._bytes_a_second, self._free_at = bytes_a_second, 0.0

    async def spend(self, size: int) -> None:
        """Wait for the turn of so many bytes."""
        now = asyncio.get_running_loop().time()
        self._free_at = max(now, self._free_at) + size / self._bytes_a_second
        await asyncio.sleep(self._free_at - now)

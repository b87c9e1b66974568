"""What a backup asks of the owners of regions. They serve others, too, and each request has a limit of time."""

import asyncio

from metasrv_backup.core.documents import Sum
from metasrv_backup.core.ports import Cluster

FLUSHES_AT_ONCE, SUMS_AT_ONCE = 8, 8


class Owners:
    """Few requests of each kind are under way at once, however many regions wait for a store."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._flushes, self._sums = asyncio.Semaphore(FLUSHES_AT_ONCE), asyncio.Semaphore(SUMS_AT_ONCE)

    async def flush(self, region_id: int) -> int | None:
        """As the Cluster port has it."""
        async with self._flushes:
            return await self._cluster.flush(region_id)

    async def sum(self, region_id: int) -> tuple[int, Sum] | None:
        """As the Cluster port has it."""
        async with self._sums:
            return await self._cluster.sum(region_id)

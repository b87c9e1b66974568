"""Large bodies that share a slow link get over it in the end."""

import asyncio

import pytest

from groundwork.objects.link import BYTES_A_SECOND_MIN, Link
from tests.integration.engine.cluster import simulate
from tests.sim.objects import Bucket

SIZE = 24 << 20


@pytest.mark.parametrize(("bodies", "share"), [(1, 0.3), (2, 1.0), (8, 0.5)])
def test_the_next_attempt_has_more_time(bodies: int, share: float) -> None:
    """The link has that share of the speed that is expected. Two flushes to the stores of sites were cut each time."""

    async def attempts(link: Link) -> int:
        for attempt in range(1, 10):
            try:
                with link.time_for(SIZE, 10.0) as time_s:
                    async with asyncio.timeout(time_s):
                        await asyncio.sleep(bodies * SIZE / (share * BYTES_A_SECOND_MIN))
            except TimeoutError:
                continue
            return attempt
        return 10

    async def main(_: Bucket) -> None:
        link = Link()
        assert 1 < max(await asyncio.gather(*(attempts(link) for _ in range(bodies)))) <= 3

    simulate(main)

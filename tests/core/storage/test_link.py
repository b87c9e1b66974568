"""Large bodies that share a slow link get over it in the end."""

import asyncio

import obstore
import pytest

from groundwork.core.errors import StoreUnavailable
from groundwork.objects.link import BYTES_A_SECOND_MIN, Link
from groundwork.objects.s3 import ObstoreStore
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


def test_objects_of_a_lane_that_share_a_line_to_s3_have_time_for_each_other(monkeypatch: pytest.MonkeyPatch) -> None:
    """Four of 4 MB took 13 seconds together. Each was cut after ten, and sent again without end."""

    async def put(*_: object, **__: object) -> None:
        await asyncio.sleep(13)

    async def main(_: Bucket) -> None:
        store = ObstoreStore(None, None)
        await asyncio.gather(*(store.create(f"lane/{n}", bytes(4_000_000)) for n in range(4)))
        with pytest.raises(StoreUnavailable, match="took too long"):
            await store.create("lane/small", b"row")

    monkeypatch.setattr(obstore, "put_async", put)
    simulate(main)

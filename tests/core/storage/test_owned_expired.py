"""A rule of the bucket has let the oldest objects of a standalone expire."""

import pytest

from groundwork.core.errors import BadInput
from groundwork.owned import cluster_of
from groundwork.owned.log import FIRST
from tests.core.storage.test_owned_log import World
from tests.sim.clock import run_sim
from tests.sim.objects import SimObjectStore


def test_no_new_cluster_begins_before_the_records_of_another() -> None:
    """Its first record took the place of the right one, and no start succeeded, also once that was put back."""

    async def main() -> None:
        world = World()
        await world.live("A", 2)
        del world.bucket.objects[FIRST]
        with pytest.raises(BadInput, match="has later records"):
            await cluster_of(SimObjectStore(world.bucket), "b" * 32)
        assert FIRST not in world.bucket.objects

    run_sim(main())

"""A rule of the bucket has let the oldest objects of a standalone expire."""

import pytest

from groundwork.core.errors import BadInput
from groundwork.objects import generations
from groundwork.owned import cluster_of
from groundwork.owned.log import FIRST
from tests.core.storage.test_owned_log import World
from tests.sim.clock import run_sim
from tests.sim.objects import SimObjectStore


@pytest.mark.parametrize("has_marker", [False, True])
def test_no_new_cluster_begins_before_the_records_of_another(has_marker: bool) -> None:
    """Its first record took the place of the right one, and no start succeeded, also once that was put back."""

    async def main() -> None:
        world = World()
        await world.live("A", 2)
        del world.bucket.objects[FIRST]
        if has_marker:
            world.bucket.put(generations.key_of(1), b"")
        with pytest.raises(BadInput, match="has later records"):
            await cluster_of(SimObjectStore(world.bucket), "b" * 32)
        assert FIRST not in world.bucket.objects

    run_sim(main())

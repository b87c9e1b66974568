"""Many backups build on one document under `contents/`, and none of them can be read without it."""

import pytest

from groundwork.core.errors import Damaged
from metasrv_backup.core.documents import CONTENTS, record_key
from metasrv_backup.pruning import prune
from tests.core.backup.world import World
from tests.sim.clock import run_sim


def test_prune_names_all_that_are_in_its_way_at_once() -> None:
    """It named one each time, and nothing was pruned until the last of them was deleted."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        for _ in range(4):
            await world.take()
        world.backups.objects[min(key for key in world.backups.objects if key.startswith(CONTENTS))] = b"rot"
        await world.taking(world.shelf()).run()
        with pytest.raises(Damaged, match=r"So backup 1 cannot be read.* The same holds for 2 to 4$"):
            await prune(world.shelf(), [], world.clock.wall_ms())
        for number in range(1, 5):
            del world.backups.objects[record_key(number)]
        assert await prune(world.shelf(), [], world.clock.wall_ms())

    run_sim(main())

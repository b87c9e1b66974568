"""A proxy answers in the place of the store of backups. Its page is read as a listing with nothing in it."""

import pytest

from groundwork.core.errors import StoreUnavailable
from metasrv_backup.pruning import prune
from tests.core.backup.world import World
from tests.sim.clock import run_sim


def test_p1_a_backup_whose_number_was_given_up_is_not_done() -> None:
    """P1: it found no backup, took the number 1, and was called done. Nobody could restore it."""

    async def main() -> None:
        world = World(1)
        first, _ = await world.take(), await world.take()
        await prune(world.shelf(), [first], world.clock.wall_ms())
        world.backups.lists_nothing = True
        with pytest.raises(StoreUnavailable, match="backup 1 may not count"):
            await world.take()

    run_sim(main())


@pytest.mark.parametrize("going", [0, 1])
def test_nothing_is_pruned(going: int) -> None:
    """It ended with an error of Python, and so would a follower."""

    async def main() -> None:
        world = World(1)
        records = [await world.take(), await world.take()]
        world.backups.lists_nothing = True
        with pytest.raises(StoreUnavailable, match="does not list what it has"):
            await prune(world.shelf(), records[:going], world.clock.wall_ms())

    run_sim(main())

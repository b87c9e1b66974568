"""Credentials that may add to a store of backups, and may delete nothing."""

import pytest

from groundwork.core.errors import Refused, StoreRefused
from metasrv_backup.pruning import prune
from tests.core.backup.world import World
from tests.sim.clock import run_sim


def test_a_prune_that_is_refused_gives_nothing_up() -> None:
    """Its exit code said that nothing was changed, and old backups could not be restored any more."""

    async def refuse(operation: str, key: str, _: str) -> None:
        if operation == "delete":
            raise StoreRefused(f"delete {key}: AccessDenied")

    async def main() -> None:
        world = World(1)
        records = [await world.take(), await world.take()]
        with pytest.raises(Refused):
            await prune(world.shelf(gate=refuse), records[:1], world.clock.wall_ms())
        assert await world.shelf().records() == records

    run_sim(main())

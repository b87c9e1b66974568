"""A document of one backup cannot be read: the others come back, new ones are taken, and the error says what to do."""

from typing import Any, cast

import pytest

from groundwork.core.errors import Damaged
from metactl.commands.restore import _chosen
from metasrv_backup.core.documents import CONTENTS, MOVES, STAYING, record_key
from metasrv_backup.pruning import prune
from tests.core.backup.world import World
from tests.sim.clock import run_sim


async def _with_two_backups() -> World:
    """Each has a new row of every region."""
    world = World(1, regions=1)
    for _ in range(2):
        for region in world.regions.values():
            await region.move()
            region.write()
        await world.take()
    return world


def test_a_damaged_record_keeps_no_other_backup_away() -> None:
    """Where it is that of the last one, no older one comes back in its place without a word."""

    async def main() -> None:
        for damaged, whole in ((1, 2), (2, 1)):
            world = await _with_two_backups()
            world.backups.objects[record_key(damaged)] = b""
            assert (await world.shelf().record(whole)).number == whole
        with pytest.raises(Damaged, match="backup 2 cannot be read"):
            await world.shelf().record()

    run_sim(main())


@pytest.mark.parametrize("begins", [record_key(2), f"{CONTENTS}0000000002"])
def test_backups_go_on_behind_one_that_cannot_be_read(begins: str) -> None:
    """The next one copies everything anew. Nothing is pruned until somebody has done what the error says."""

    async def main() -> None:
        world = await _with_two_backups()
        (key,) = (key for key in world.backups.objects if key.startswith(begins))
        world.backups.objects[key] = b""
        record = await world.taking(world.shelf()).run()
        assert (record.number, record.rows, record.copied_files) == (3, 4, record.files)
        with pytest.raises(Damaged, match=f"then delete {record_key(2)} from backups"):
            await prune(world.shelf(), (), world.clock.wall_ms())
        del world.backups.objects[record_key(2)]
        await prune(world.shelf(), (), world.clock.wall_ms())
        assert await world.check() == 2

    run_sim(main())


def test_a_damaged_list_says_how_to_do_without_it() -> None:
    """That of the backups that stay is in the way of all of them, and one of moves in that of the log behind them."""

    async def main() -> None:
        world = await _with_two_backups()
        record = await world.shelf().record()
        world.backups.objects |= {f"{STAYING}0000000002-0a": b"", f"{MOVES}1-0a": b""}
        with pytest.raises(Damaged, match="Delete it from backups"):
            await world.shelf().record(1)
        del world.backups.objects[f"{STAYING}0000000002-0a"]
        with pytest.raises(Damaged, match=f"`metactl restore backups {record.number}`"):
            await _chosen(cast(Any, world), world.shelf(), None, None)

    run_sim(main())

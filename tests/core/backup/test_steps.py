"""Backups and restores that die at each step, into a store that refuses requests and loses replies."""

import itertools

import pytest

from groundwork.core.errors import Refused
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.objects import Faults

ROUGH = Faults(latency_ms=(0, 20), unavailable=0.1, lost_reply=0.1)


class Died(Exception):
    """The program is gone."""


class Dies:
    """Ends who uses a store, before or after that request takes effect there."""

    def __init__(self, at: int) -> None:
        self.left = at

    async def __call__(self, operation: str, key: str, when: str) -> None:
        """See Gate."""
        self.left -= 1
        if not self.left:
            raise Died


async def _world() -> World:
    """Two tables of one region each, which have files and rows that are in no file yet."""
    world = World(1, regions=1)
    for region in world.regions.values():
        await region.move()
        for _ in range(2):
            region.write()
            await region.flush()
        region.write()
    return world


def test_a_backup_dies_at_each_step() -> None:
    """The next one has everything, and both together leave nothing that cannot be restored."""

    async def main() -> int:
        for at in itertools.count(1):
            world = await _world()
            ended = True
            try:
                await world.taking(world.shelf(ROUGH, Dies(at))).run()
            except Died:
                ended = False
            record = await world.take()
            assert (record.rows, record.incomplete) == (6, 0)
            assert await world.check() == record.number
            if ended:
                return at
        raise AssertionError

    assert run_sim(main()) > 20


def test_a_restore_dies_at_each_step() -> None:
    """Typed again it goes on, and each table is there once with every row."""

    async def main() -> int:
        world = await _world()
        record = await world.take()
        contents = await world.shelf().contents(record)
        for at in itertools.count(1):
            dies, ended = Dies(at), True
            target = Target(world, ROUGH, dies)
            try:
                await target.restore(record, contents)
            except Died:
                ended = False
                try:
                    await target.restore(record, contents)
                except Refused as error:  # it died when all was done
                    assert error.kind == "not_empty"
            dies.left = 0  # nobody dies of what is looked at here
            assert sorted(table.name for table in target.tables.values()) == ["dropped", "lasting"]
            for table in target.tables.values():
                assert [await target.rows(region) for region in table.region_ids] == [[1, 2, 3]]
            if ended:
                return at
        raise AssertionError

    assert run_sim(main()) > 20


@pytest.mark.parametrize("readable", [True, False])
def test_a_copy_that_was_lost_is_not_named_again(readable: bool) -> None:
    """The backup that copied it anew died before it was done: the next one names the new copy, and not the lost one."""

    async def main() -> None:
        world = await _world()
        await world.take()
        lost = next(key for key in world.backups.objects if key.startswith("files/"))
        del world.backups.objects[lost]

        async def dies(operation: str, key: str, when: str) -> None:
            if operation == "create" and key.startswith("contents/"):
                raise Died

        with pytest.raises(Died):
            await world.taking(world.shelf(gate=dies)).run()
        if readable:
            assert (await world.take()).rows == 6
        else:  # it falls back on the last backup, except for the region whose copy is lost
            await world.store.delete([key for key in world.live.objects if "/manifest/" in key])
            assert 0 < (await world.take()).rows < 6

    run_sim(main())

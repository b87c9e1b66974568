"""A store of backups that lets a second create write over the first."""

from tests.core.backup.world import World
from tests.sim.clock import run_sim


def test_p1_a_slow_backup_does_not_take_the_place_of_a_fast_one() -> None:
    """P1: it was called done, though prune had deleted its files."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        overtaken = False

        async def gate(operation: str, key: str, when: str) -> None:
            nonlocal overtaken
            if (operation, when) != ("create", "before"):
                return
            if key.startswith("contents/") and not overtaken:
                overtaken = True
                for region in world.regions.values():
                    region.write()
                    await region.flush()
                    await region.merge()
                await world.take()
                await world.prune()
            world.backups.objects.pop(key, None)

        await world.taking(world.shelf(gate=gate)).run()
        assert await world.check() == 2

    run_sim(main())

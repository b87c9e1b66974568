"""A copy that a proof has marked is replaced by the next backup, so that the older ones are whole again, too."""

import pytest

from groundwork.core.errors import StoreRefused, StoreUnavailable
from metasrv_backup.checking import damage, fault_of
from metasrv_backup.core.documents import DAMAGED, FILES, file_of
from metasrv_backup.patience import PATIENCE_MS
from metasrv_backup.pruning import prune
from metasrv_backup.traffic import Traffic
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.workers import InlineWorkers


async def _marked(body: bytes | None = b"rot") -> tuple[World, str]:
    """Two backups that name one copy, which had this body when it was looked at. And its key."""
    world = World(1)
    for region in world.regions.values():
        await region.move()
        region.write()
    await world.take()
    await world.take()
    key = min(key for key in world.backups.objects if key.startswith(FILES))
    del world.backups.objects[key]
    if body is not None:
        world.backups.objects[key] = body
    shelf = world.shelf()
    contents = await shelf.contents(await shelf.record())
    assert await damage(shelf, contents, Traffic(world.clock), InlineWorkers(), lambda _: None, mark=True)
    return world, key


async def _never_deletes(operation: str, _key: str, _when: str) -> None:
    if operation == "delete":
        raise StoreRefused("it may not delete")


@pytest.mark.parametrize("body", [b"rot", None])
def test_all_backups_that_name_it_are_whole_again(body: bytes | None) -> None:
    """And a follower knows before that it has to look."""

    async def main() -> None:
        world, _ = await _marked(body)
        assert await world.shelf().lacking(await world.shelf().record()) == 1
        await world.take()
        assert (await world.check(), await world.shelf().marked()) == (3, [])

    run_sim(main())


def test_where_nothing_may_be_deleted_the_new_backup_has_a_new_copy() -> None:
    """The mark stays until the copy is pruned."""

    async def main() -> None:
        world, key = await _marked()
        shelf = world.shelf(gate=_never_deletes)
        record = await world.taking(shelf).run()
        assert (record.copied_files, record.incomplete, world.backups.objects[key]) == (1, 0, b"rot")
        await prune(world.shelf(), [], world.clock.wall_ms())
        assert await shelf.marked() == [file_of(key)]
        await prune(world.shelf(), (await shelf.records())[:-1], world.clock.wall_ms())
        assert (await world.check(), await shelf.keys(DAMAGED)) == (1, [])

    run_sim(main())


@pytest.mark.parametrize("in_cluster", [b"other", None])
def test_only_the_bytes_that_its_key_names_take_its_place(in_cluster: bytes | None) -> None:
    """What is left of a damaged copy may be all that there is."""

    async def main() -> None:
        world, key = await _marked()
        del world.live.objects[file_of(key).name]
        if in_cluster is not None:
            world.live.objects[file_of(key).name] = in_cluster
        record = await world.taking(world.shelf()).run()
        assert (record.incomplete, world.backups.objects[key]) == (1, b"rot")

    run_sim(main())


def test_a_copy_that_was_only_read_wrongly_counts_again() -> None:
    """Also where the cluster has lost that file."""

    async def main() -> None:
        world, key = await _marked()
        world.backups.objects[key] = world.live.objects.pop(file_of(key).name)
        await world.take()
        assert (await world.check(), await world.shelf().marked()) == (3, [])

    run_sim(main())


@pytest.mark.parametrize("error", [StoreUnavailable, StoreRefused])
def test_a_copy_that_the_store_does_not_give_is_mended_too(error: type[StoreUnavailable]) -> None:
    """A bad sector or an archived object got no mark, so each later backup named it. One proof finds them all."""

    async def main() -> None:
        world = World(3)
        for region in world.regions.values():
            await region.move()
            region.write()
        await world.take()
        bad = {key for key in world.backups.objects if key.startswith(FILES)}

        async def bad_sector(operation: str, key: str, _when: str) -> None:
            if operation == "delete":
                bad.discard(key)
            elif key in bad:
                raise error("Input/output error")

        shelf = world.shelf(gate=bad_sector)
        began_ms, traffic = world.clock.now_ms(), Traffic(world.clock)
        for file in sorted(bad):  # as a proof does, from region to region
            assert "makes it anew" in await fault_of(shelf, file_of(file), 1, traffic, InlineWorkers(), mark=True)
        assert len(await shelf.marked()) == len(bad) > 2
        assert world.clock.now_ms() - began_ms < 2 * PATIENCE_MS
        began_ms = world.clock.now_ms()
        await world.taking(shelf).run()
        assert world.clock.now_ms() - began_ms < 60_000, "systemd gives a follower two minutes for its first backup"
        assert (bad, await world.check(), await shelf.marked()) == (set(), 2, [])

    run_sim(main())

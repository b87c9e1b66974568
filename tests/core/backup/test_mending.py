"""A copy that a proof has marked is replaced by the next backup, so that the older ones are whole again, too."""

from contextlib import suppress
from pathlib import Path

import pytest

from groundwork.core.errors import StoreRefused, StoreUnavailable
from groundwork.objects.copying import PART_BYTES
from metasrv_backup.checking import damage, fault_of
from metasrv_backup.core.documents import DAMAGED, FILES, File, copy_of, file_of
from metasrv_backup.mending import mended_files
from metasrv_backup.patience import PATIENCE_MS, PatientStore
from metasrv_backup.pruning import prune
from metasrv_backup.shelf import Shelf
from metasrv_backup.traffic import Traffic
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.workers import InlineWorkers

GOOD, BAD = b"g" * 1_000, b"b" * 1_000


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


def _mark(world: World, name: str, body: bytes, in_copy: bytes | None, in_cluster: bytes | None) -> File:
    file = File(name, copy_of(1, body))
    world.backups.objects[file.mark] = b""
    if in_copy is not None:
        world.backups.objects[file.key] = in_copy
    if in_cluster is not None:
        world.live.objects[name] = in_cluster
    return file


async def _mended(world: World, shelf: Shelf, bytes_a_second: int = 0) -> set[str]:
    source = PatientStore(world.store, world.clock, lambda _: None)
    return await mended_files(shelf, source, Traffic(world.clock, bytes_a_second), InlineWorkers())


@pytest.mark.parametrize(
    ("in_copy", "in_cluster", "reads"),
    [(GOOD, GOOD, 1), (BAD, None, 1), (None, BAD, 1), (None, GOOD, 1), (BAD, GOOD, 2)],
    ids=["read wrongly", "merged", "other bytes", "gone", "altered"],
)
def test_mending_keeps_the_rate(in_copy: bytes | None, in_cluster: bytes | None, reads: int) -> None:
    """Only what it put had counted. As in any copy, a read waits for those before it, and its put is free."""

    async def main() -> None:
        world = World(1)
        for number in range(5):
            _mark(world, f"file-{number}", GOOD, in_copy, in_cluster)
        began_ms = world.clock.now_ms()
        await _mended(world, world.shelf(), len(GOOD) // 10)
        assert 5 * reads - 1 <= (world.clock.now_ms() - began_ms) / 10_000 < 5 * reads + 0.5

    run_sim(main())


def _open_files_of(size: int) -> int:
    found = 0
    for one in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):  # it was closed since the listing
            found += one.stat().st_size == size
    return found


def test_a_large_damaged_copy_is_let_go_before_the_good_file_comes() -> None:
    """Both were in the folder for temporary files, which needs room for only one such file."""

    async def main() -> None:
        world, size, held = World(1), PART_BYTES + 4_321, list[int]()
        file = _mark(world, "large", bytes(size), b"x" * size, bytes(size))

        async def count(operation: str, key: str, _when: str) -> None:
            if (operation, key) == ("delete", file.key):
                held.append(_open_files_of(size))

        assert await _mended(world, world.shelf(gate=count)) == {file.key}
        assert set(held) == {1}

    run_sim(main())

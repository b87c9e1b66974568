"""A document of one backup cannot be read: the others come back, new ones are taken, and the error says what to do."""

from typing import Any, cast

import pytest

from groundwork.core.errors import Damaged, Unreadable
from metactl.commands.restore import _chosen
from metasrv_backup.core.documents import CONTENTS, MOVES, STAYING, File, record_key
from metasrv_backup.pruning import bytes_freed, going_of, prune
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


@pytest.mark.parametrize("begins", [record_key(2), f"{CONTENTS}0000000002"])
def test_backups_go_on_behind_a_bad_sector(begins: str) -> None:
    """Each later backup failed on the same document."""

    async def gate(operation: str, key: str, _: object) -> None:
        if operation.startswith("get") and begins in key:
            raise Unreadable(f"get {key}: Input/output error")

    async def main() -> None:
        world = await _with_two_backups()
        assert (await world.taking(world.shelf(gate=gate)).run()).number == 3
        with pytest.raises(Damaged, match=r"Input/output error\. So backup 2 cannot be read"):
            await prune(world.shelf(gate=gate), (), world.clock.wall_ms())

    run_sim(main())


def test_p1_no_backup_is_given_up_for_one_that_cannot_be_read() -> None:
    """P1: the whole one counted no more, though the error said that it was still there."""

    async def main() -> None:
        world = await _with_two_backups()
        first, second = await world.shelf().records()
        world.backups.objects[f"{CONTENTS}{second.contents}"] = b""
        with pytest.raises(Damaged, match="backup 2 cannot be read"):
            await prune(world.shelf(), [first], world.clock.wall_ms())
        assert await world.shelf().record(1) == first

    run_sim(main())


@pytest.mark.parametrize("how", ["gone", "marked"])
def test_p1_the_last_whole_backup_stays(how: str) -> None:
    """P1: all that stayed named the same lost copy, and no backup had that table any more."""

    async def main() -> None:
        world, said = await _with_two_backups(), list[str]()
        await world.take()
        records = await world.shelf().records()
        assert await going_of(world.shelf(), records, {2, 3}, said.append) == records[:1]
        files = (File(*pair) for pair in (await world.shelf().contents(records[1])).copies())
        file = next(file for file in files if file.copy.backup == 2)
        if how == "gone":
            del world.backups.objects[file.key]
        else:
            world.backups.objects[file.mark] = b""
        assert await going_of(world.shelf(), records, {2, 3}, said.append) == []
        assert said == ["backup 1 stays, too: each of the others that stay lacks files"]

    run_sim(main())


def test_the_plan_tells_of_the_files_of_an_attempt_that_failed() -> None:
    """They may take the room that the next one needs, and no prune deletes them."""

    async def main() -> None:
        world, said = await _with_two_backups(), list[str]()
        del world.backups.objects[record_key(2)]
        assert await bytes_freed(world.shelf(), await world.shelf().records(), (), said.append) == 0
        [line] = said
        assert line.startswith("backup 2 is not finished, and keeps ")
        assert ".0000000002." in line
        assert any(".0000000002." in key for key in await world.shelf().files())

    run_sim(main())

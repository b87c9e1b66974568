"""What a restore says of what does not come back, and of what is in its way."""

import asyncio

import pytest
from msgspec.structs import replace

from groundwork.core.database import Database, View
from groundwork.core.errors import BadInput, Damaged, Refused
from groundwork.objects import generations
from metasrv_backup.core.documents import Contents, Record
from metasrv_backup.core.returning import expired, of_database, returns
from metasrv_backup.restoring import CAME_EARLIER, LEFT, MARKS, Restoring
from metasrv_backup.traffic import Traffic
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.workers import InlineWorkers


async def _backup(world: World) -> Record:
    """With one row of each region, whose time is the first millisecond of 1970."""
    for region in world.regions.values():
        await region.move()
        region.write()
    return await world.take()


def _restoring(target: Target, record: Record) -> Restoring:
    """With the log behind that backup."""
    world, workers = target.world, InlineWorkers()
    return Restoring(target, target.store, world.shelf(), record, world, Traffic(world.clock), workers, lambda _: None)


def _damage_the_log(world: World) -> None:
    """That of the first region of the table `lasting`, behind its last backup."""
    region = next(iter(world.regions.values()))
    region.write()
    region.damaged = region.acknowledged


def test_what_a_table_lacks_is_told_by_the_restore_that_goes_on() -> None:
    """P1: the one that brought it back was interrupted before it could say so."""

    async def main() -> None:
        world = World(1)
        record, target = await _backup(world), Target(world)
        wanted = returns(await world.shelf().contents(record), ["lasting"])
        _damage_the_log(world)
        attempt = asyncio.create_task(_restoring(target, record).run(wanted, ()))
        target.on_table = attempt.cancel
        await asyncio.gather(attempt, return_exceptions=True)
        again = _restoring(target, record)
        await again.run(wanted, ())
        assert again.lacking == ["lasting, partition 0: it is damaged"]

    run_sim(main())


def test_what_a_table_lacks_is_told_where_another_cannot_come_back() -> None:
    """P1: the error does not only say that the others are back."""

    async def main() -> None:
        world = World(1)
        record = await _backup(world)
        _damage_the_log(world)
        world.backups.objects[next(key for key in world.backups.objects if key.startswith("files/regions/2/"))] = b"[8]"
        with pytest.raises(Damaged, match="Incomplete: lasting, partition 0: it is damaged"):
            await _restoring(Target(world), record).run(returns(await world.shelf().contents(record)), ())

    run_sim(main())


def test_rows_that_have_expired_since_the_backup_are_told() -> None:
    """A table comes back with its time to live, perhaps empty. What was gone already when it was taken is no news."""

    async def main() -> None:
        world = World(1)
        contents = await world.shelf().contents(await _backup(world))
        lasting, other = contents.tables
        wanted = returns(replace(contents, tables=(replace(lasting, ttl_ms=60_000), other)))
        assert expired(wanted, taken_ms=1_000, now_ms=60_001) == []
        assert expired(wanted, taken_ms=1_000, now_ms=70_000) == [
            "lasting has a time to live, so its rows from before 1970-01-01 00:00:10 UTC do not come back"
        ]
        assert expired(wanted, taken_ms=65_000, now_ms=70_000) == []

    run_sim(main())


def test_a_name_that_no_table_can_have_is_refused_before_anything_is_copied() -> None:
    """metasrv would refuse it only when all files are in the cluster's store, where nobody deletes them."""

    async def main() -> None:
        world = World(1)
        record, target = await _backup(world), Target(world)
        contents = await world.shelf().contents(record)
        await target.add_view("public", View("v", "SELECT 1"))
        with pytest.raises(Refused, match="there is a view v already"):
            await _restoring(target, record).check(returns(contents, ["lasting"], "v"), (), whole=False)
        for name in ("public/", "ä" * 128):
            with pytest.raises(BadInput, match="1 to 255 bytes"):
                returns(contents, ["lasting"], name)

    run_sim(main())


def test_who_asks_for_what_was_dropped_before_the_backup_is_sent_to_an_older_one() -> None:
    """Where backups are taken all the time, the last one lacks it after ten seconds."""
    with pytest.raises(BadInput, match="name an older backup"):
        of_database(Contents((), (), ()), "plant")
    with pytest.raises(BadInput, match="name an older backup"):
        returns(Contents((), (), ()), ["cpu"])


def test_tables_of_a_restore_of_an_older_backup_are_called_that() -> None:
    """It was interrupted, and the last backup is another one by now: to type the same again cannot go on."""

    async def main() -> None:
        world = World(1)
        record, target = await _backup(world), Target(world)
        attempt = asyncio.create_task(target.restore(record, await world.shelf().contents(record)))
        target.on_table = attempt.cancel
        await asyncio.gather(attempt, return_exceptions=True)
        newer = await _backup(world)
        for whole in (True, False):
            with pytest.raises(Refused, match="is of an interrupted restore of another backup"):
                await target.restore(newer, await world.shelf().contents(newer), whole=whole)

    run_sim(main())


def test_a_table_that_a_client_makes_meanwhile_keeps_no_other_away() -> None:
    """A collector never stops writing. Once its table is out of the way, the restore goes on beside its other ones."""

    async def main() -> None:
        world = World(1)
        record = await _backup(world)
        contents, target = await world.shelf().contents(record), Target(world)
        restoring, first = asyncio.create_task(target.restore(record, contents)), contents.tables[0]
        await asyncio.sleep(0.015)  # it has looked at the tables that are there
        target.tables[100] = replace(first, table_id=100)
        with pytest.raises(Refused, match=rf"1 of 2 tables are not back.*\({first.name}\): stop whoever writes"):
            await restoring
        assert len(target.tables) == 2
        with pytest.raises(Refused, match=f"there is a table {first.name} already: stop whoever writes"):
            await target.restore(record, contents)
        target.tables[100] = replace(first, table_id=100, name="new")
        await target.restore(record, contents)
        assert sorted(table.name for table in target.tables.values()) == ["dropped", "lasting", "new"]

    run_sim(main())


def test_p1_a_table_comes_back_with_the_log_that_the_plan_names() -> None:
    """P1: an attempt wrote a first manifest and ended. The next one has more of the log, and kept that manifest."""

    async def main() -> None:
        world = World(1)
        record, target = await _backup(world), Target(world)
        wanted = returns(await world.shelf().contents(record), ["lasting"])
        attempt = asyncio.create_task(_restoring(target, record).run(wanted, ()))
        target.bucket.on_put = lambda key, _: "/manifest/" in key and attempt.cancel()
        await asyncio.gather(attempt, return_exceptions=True)
        region = next(iter(world.regions.values()))
        region.write()
        await _restoring(target, record).run(wanted, ())
        [table] = target.tables.values()
        assert (await target.rows(table.region_ids[0]))[-1] == region.acknowledged
        left = [int(body) for key, body in target.bucket.objects.items() if key.startswith(MARKS)]
        assert left == [1], "an operator finds the files of the first attempt by this mark"

    run_sim(main())


@pytest.mark.parametrize("more", [False, True])
def test_p1_a_table_that_came_back_with_less_of_the_log_is_named(more: bool) -> None:
    """P1: the plan of the restore that goes on names a later moment than that table has."""

    async def main() -> None:
        world = World(1)
        record, target = await _backup(world), Target(world)
        wanted = returns(await world.shelf().contents(record), ["lasting"])
        attempt = asyncio.create_task(_restoring(target, record).run(wanted, ()))
        target.on_table = attempt.cancel
        await asyncio.gather(attempt, return_exceptions=True)
        if more:
            next(iter(world.regions.values())).write()
        again = _restoring(target, record)
        await again.run(wanted, ())
        assert (again.earlier, again.lacking) == (["lasting"], [f"lasting: {CAME_EARLIER}"] * more)
        assert not [key for key in target.bucket.objects if key.startswith(MARKS)]

    run_sim(main())


def test_a_table_that_an_outrun_attempt_makes_is_named_as_such() -> None:
    """It was called a table of another backup, with the advice to ask for that one."""

    async def main() -> None:
        world = World(1)
        record, target = await _backup(world), Target(world)
        wanted = returns(await world.shelf().contents(record), ["lasting"])
        target.tables[7], target.bucket.objects[f"{MARKS}{record.contents}{LEFT}7"] = wanted[0].table, b"7"
        with pytest.raises(Refused, match="made it from another log"):
            await _restoring(target, record).check(wanted, (), whole=False)

    run_sim(main())


def test_another_view_of_the_same_name_is_in_the_way() -> None:
    """The restore said that it was done, and the name went on meaning the other query."""

    async def main() -> None:
        world = World(1)
        record, target = await _backup(world), Target(world)
        there = View("v", "SELECT 1")
        await target.add_view("public", there)
        restoring = _restoring(target, record)
        await restoring.check([], [Database("public", views=(there,))], whole=False)
        with pytest.raises(Refused, match="there is a view v already, with another query"):
            await restoring.check([], [Database("public", views=(View("v", "SELECT 2"),))], whole=False)

    run_sim(main())


@pytest.mark.parametrize("sign", [generations.key_of(2), generations.key_of(1) + generations.SET_BACK])
def test_it_is_not_done_where_the_cluster_began_again_meanwhile(sign: str) -> None:
    """The last replica of metasrv, or the last store, may have missed the tables that had come back."""

    async def main() -> None:
        world = World(1)
        record, target = await _backup(world), Target(world)
        contents = await world.shelf().contents(record)
        await target.store.put(generations.key_of(1), b"")

        def begin_again() -> None:
            target.tables.clear()
            target.bucket.objects[sign] = b""

        target.on_table = begin_again
        with pytest.raises(Refused, match="has begun again during this restore"):
            await target.restore(record, contents)
        target.on_table = lambda: None
        await target.restore(record, contents)
        assert {table.name for table in target.tables.values()} == {table.name for table in contents.tables}

    run_sim(main())


@pytest.mark.parametrize(
    ("typed", "said"),
    [("plant/hot", "is a view.*with: SELECT 1"), ("public/v", "is a view"), ("plant/cold", "no table 'plant/cold'")],
)
def test_a_view_is_not_taken_for_a_table_that_was_dropped(typed: str, said: str) -> None:
    """The advice was to try an older backup, and the name was given back as `public/plant/hot`."""
    databases = (Database("plant", views=(View("hot", "SELECT 1"),)), Database("public", views=(View("v", "q"),)))
    with pytest.raises(BadInput, match=said):
        returns(Contents((), databases, ()), [typed])

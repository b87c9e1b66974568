"""A restore that is interrupted, and begun again, until it is done."""

import asyncio
from collections.abc import Callable, Collection

import pytest
from msgspec.structs import replace

from groundwork.core.database import Database, View
from groundwork.core.errors import BadInput, Damaged, Refused
from groundwork.core.table import Table
from groundwork.objects.manifests import newest_manifest
from metasrv_backup.core.documents import Clocks, Contents, Record, Sum
from metasrv_backup.core.ports import Catalog, Held
from metasrv_backup.core.returning import complete_at, of_database, returns, title
from metasrv_backup.patience import PatientStore
from metasrv_backup.restoring import Restoring
from metasrv_backup.traffic import Traffic
from metasrv_backup.trial import copying_ms
from tests.core.backup.files import rows_in
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.objects import Bucket, Faults, Gate, SimObjectStore
from tests.sim.workers import InlineWorkers


class Target:
    """The Cluster port on an empty cluster. A table can be made only where all its files are there."""

    def __init__(self, world: World, faults: Faults | None = None, gate: Gate | None = None) -> None:
        self.world, self.bucket = world, Bucket()
        self.store = PatientStore(
            SimObjectStore(self.bucket, faults or Faults(latency_ms=(0, 20)), 7, gate), world.clock, lambda _: None
        )
        self.tables: dict[int, Table] = {}
        self.databases = {"public": Database("public")}
        self.on_table: Callable[[], object] = lambda: None
        self.ids = 1
        self.newest_token = 0

    async def catalog(self) -> Catalog:
        """All tables."""
        await asyncio.sleep(0.01)
        return Catalog(dict(self.tables), dict(self.databases))

    async def reserve_table(self, newest_token: int) -> int:
        """The next id."""
        taken, self.ids = self.ids, self.ids + 1
        self.newest_token = max(self.newest_token, newest_token)
        await asyncio.sleep(0.01)
        return taken

    async def check_not_dropping(self, table: Table) -> None:
        """Drops take no time here."""

    async def restore_table(self, table: Table) -> None:
        """Its regions are opened at once."""
        for region in table.region_ids:
            manifest = await newest_manifest(self.store, region)
            assert manifest is not None, "the table is made before its manifests: a datanode would find it empty"
            assert all(sst.key in self.bucket.objects for sst in manifest.ssts)
            assert manifest.epoch <= self.newest_token, "nobody can claim it: every token of this cluster is older"
        if (table.database, table.name) in [(known.database, known.name) for known in self.tables.values()]:
            raise Refused("exists", "there is one")
        self.tables[table.table_id] = table
        self.on_table()
        await asyncio.sleep(0.01)

    async def await_table(self, table: Table) -> None:
        """All serve."""

    async def add_database(self, database: Database) -> int:
        """As it is, but for its views."""
        self.databases[database.name] = replace(database, views=())
        return database.ttl_ms

    async def add_view(self, database: str, view: View) -> None:
        """Behind the others."""
        before = self.databases[database]
        self.databases[database] = replace(before, views=(*before.views, view))

    async def held(self, region_ids: Collection[int]) -> Held:
        """Nobody asks."""
        return Held({}, {}, {})

    def owners(self) -> dict[int, int]:
        """Nobody asks."""
        return {}

    def versions(self) -> dict[int, int]:
        """Nobody asks."""
        return {}

    def first_token(self) -> int:
        """Nobody asks."""
        return 0

    def routes_age_ms(self) -> float:
        """Nobody asks."""
        return 0.0

    async def changed(self, within_ms: float) -> None:
        """Nobody asks."""

    async def flush(self, region_id: int) -> int | None:
        """Nobody writes."""
        return None

    async def sum(self, region_id: int) -> tuple[int, Sum] | None:
        """Nobody asks."""
        return None

    async def note(self, record: Record) -> None:
        """Nobody asks."""

    async def note_log(self, record: Record, copied_ms: int) -> None:
        """Nobody asks."""

    async def restore(self, record: Record, contents: Contents, to_ms: int | None = None, whole: bool = True) -> None:
        """All of these contents, as `metactl restore` does."""
        traffic, workers = Traffic(self.world.clock), InlineWorkers()
        shelf, log = self.world.shelf(), None if to_ms is None else self.world
        restoring = Restoring(self, self.store, shelf, record, log, traffic, workers, lambda _: None, to_ms)
        await restoring.check(returns(contents), contents.databases, whole)
        await restoring.run(returns(contents), contents.databases)

    async def rows(self, region: int) -> list[int]:
        """What a region has."""
        manifest = await newest_manifest(self.store, region)
        assert manifest is not None
        return sorted(row for sst in manifest.ssts for row in rows_in(self.bucket.objects[sst.key]))


def test_it_goes_on_where_it_was_interrupted() -> None:
    """However often it ends halfway: then each table is there once, with every row, and no file was left behind."""

    async def main(seed: int) -> None:
        world = World(seed)
        for region in world.regions.values():
            await region.move()
            for _ in range(3):
                for _ in range(region.region % 5 + 2):
                    region.write()
                await region.flush()
        record = await world.take()
        contents = await world.shelf().contents(record)
        target = Target(world)
        for _ in range(6):
            attempt = asyncio.create_task(target.restore(record, contents))
            await asyncio.sleep(world.random.uniform(0, 0.5))
            attempt.cancel()
            await asyncio.gather(attempt, return_exceptions=True)
        if len(target.tables) < 2:
            await target.restore(record, contents)
        assert sorted(table.name for table in target.tables.values()) == ["dropped", "lasting"]
        for table in target.tables.values():
            old = next(one for one in contents.tables if one.name == table.name)
            for region, before in zip(table.region_ids, old.region_ids, strict=True):
                assert await target.rows(region) == sorted(world.rows(contents, before))
        ids = {int(key.split("/")[1]) for key in target.bucket.objects if key.startswith("regions/")}
        assert ids == set(target.tables)

    for seed in range(10):
        run_sim(main(seed))


def test_those_tables_come_back_that_were_named() -> None:
    """Each of them, however many; a name that the backup does not have is refused before any comes back."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
        kept = await world.shelf().contents(await world.take())
        lasting = next(table for table in kept.tables if table.name == "lasting")
        contents = replace(kept, tables=(lasting, replace(lasting, name="other")))

        def found(*names: str, new_name: str = "") -> list[str]:
            return sorted(title(one.table) for one in returns(contents, names, new_name))

        assert found() == found("lasting", "other") == ["lasting", "other"]
        assert found("lasting") == ["lasting"]
        assert found("lasting", new_name="logs/before") == ["logs/before"]
        assert found("lasting", new_name="public/http/requests") == ["public/http/requests"]
        with pytest.raises(BadInput, match="no table 'lost'"):
            found("lasting", "lost")
        contents = replace(kept, tables=(replace(lasting, name="x/y"),))
        assert found("x/y") == found("public/x/y") == ["public/x/y"]
        contents = replace(kept, tables=(*contents.tables, replace(lasting, database="x", name="y")))
        assert (found("x/y"), found("public/x/y")) == (["x/y"], ["public/x/y"])

    run_sim(main())


def test_another_moment_is_another_restore() -> None:
    """One that was interrupted is gone on with for the same moment only: else it would bring back some of each."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        record = await world.take()
        contents = await world.shelf().contents(record)
        target = Target(world)
        attempt = asyncio.create_task(target.restore(record, contents, to_ms=5_000))
        target.on_table = attempt.cancel
        await asyncio.gather(attempt, return_exceptions=True)
        assert len(target.tables) == 1
        for to_ms in (4_000, None):
            with pytest.raises(Refused, match="interrupted restore of another backup, or moment"):
                await target.restore(record, contents, to_ms)
        target.on_table = lambda: None
        await target.restore(record, contents, to_ms=5_000)
        assert len(target.tables) == 2

    run_sim(main())


def test_a_cluster_that_lives_on_has_newer_tokens() -> None:
    """Its regions move between two attempts of one restore elsewhere: what comes back can be claimed all the same."""

    async def main() -> None:
        world, attempts = World(1), list[asyncio.Task[None]]()
        for region in world.regions.values():
            await region.move()
            region.write()
        record = await world.take()
        contents = await world.shelf().contents(record)

        async def gate(operation: str, key: str, when: str) -> None:
            if operation == "create" and "/sst/" in key and attempts:
                attempts.pop().cancel()

        target = Target(world, gate=gate)
        attempts.append(asyncio.create_task(target.restore(record, contents, to_ms=5_000)))
        await asyncio.gather(*attempts, return_exceptions=True)
        assert not target.tables and not attempts
        for region in world.regions.values():
            await region.move()
        await target.restore(record, contents, to_ms=5_000)
        assert len(target.tables) == 2

    run_sim(main())


def test_a_database_comes_back_beside_the_others() -> None:
    """It is as it was, or has another name; what is there already, keeps its rows as long as before."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        record = await world.take()
        found = await world.shelf().contents(record)
        view = View("v", "SELECT * FROM plant.dropped")
        contents = replace(
            found,
            tables=tuple(replace(one, database="plant") if one.name == "dropped" else one for one in found.tables),
            databases=(Database("plant", 5_000, (view,)), Database("public", 1_000)),
        )
        target = Target(world)
        await target.restore(record, of_database(contents, "plant"), whole=False)
        assert target.databases == {"plant": contents.databases[0], "public": Database("public")}
        assert [(table.database, table.name) for table in target.tables.values()] == [("plant", "dropped")]
        with pytest.raises(Refused, match="there is a table plant/dropped already"):
            await target.restore(record, of_database(contents, "plant"), whole=False)

        await target.restore(record, of_database(contents, "plant", "old"), whole=False)
        assert target.databases["old"] == Database("old", 5_000), "a view would read the table that is there"
        await target.restore(record, of_database(contents, "public", "plant"), whole=False)
        assert target.databases["plant"].ttl_ms == 5_000, "rows that are there would be deleted"
        names = sorted((table.database, table.name) for table in target.tables.values())
        assert names == [("old", "dropped"), ("plant", "dropped"), ("plant", "lasting")]
        await target.restore(record, of_database(contents, "public"), whole=False)
        target.databases["public"] = Database("public")  # an operator took its time to live away
        await target.restore(record, of_database(contents, "plant", "public"), whole=False)
        assert target.databases["public"].ttl_ms == 0, "rows that were to stay for ever would be deleted"
        with pytest.raises(BadInput, match="no database 'plan'; those that it has: plant, public"):
            of_database(contents, "plan")
        with pytest.raises(BadInput, match="take another name"):  # no query would reach its tables
            of_database(contents, "plant", "information_schema")

    run_sim(main())


def test_a_plan_says_how_long_copying_takes() -> None:
    """Where the cluster's store takes ten files a second, it says so before anything comes back, and leaves nothing."""

    async def main() -> None:
        world, door = World(1, regions=20), asyncio.Lock()
        for region in world.regions.values():
            await region.move()
            for _ in range(5):
                region.write()
                await region.flush()
        contents = await world.shelf().contents(await world.take())

        async def slow(operation: str, key: str, moment: str) -> None:
            if (operation, moment) == ("create", "before"):
                async with door:
                    await asyncio.sleep(0.1)

        target = Target(world, gate=slow)
        expected_ms = await copying_ms(returns(contents), world.shelf().store, target.store, world.clock)
        assert expected_ms == pytest.approx(100 * sum(1 for _ in contents.copies()), rel=0.2)
        assert not target.bucket.objects
        assert await copying_ms([], world.shelf().store, target.store, world.clock) == 0

    run_sim(main())


def test_a_damaged_table_does_not_keep_the_others_away() -> None:
    """Nothing of it is left behind, and the error names it with the file."""

    async def main() -> None:
        world = World(3)
        for region in world.regions.values():
            await region.move()
            region.write()
        record = await world.take()
        key = next(key for key in world.backups.objects if key.startswith("files/regions/2/"))
        world.backups.objects[key] = b"[8]"
        target = Target(world)
        with pytest.raises(Damaged, match=f"1 of 2 tables cannot be restored .* dropped: {key} was altered"):
            await target.restore(record, await world.shelf().contents(record))
        assert [table.name for table in target.tables.values()] == ["lasting"]
        assert {key.split("/")[1] for key in target.bucket.objects} == {str(*target.tables)}

    run_sim(main())


def test_a_backup_has_nothing_later_than_the_moment() -> None:
    """Where the clock of a datanode is ahead, what a backup has may be later by it than the backup is itself."""
    first = Record(1, "c", "x", 9_000, 10_000, 0, 0, 0, 0, 0, 0, 0)
    ahead = replace(first, number=2, ended_ms=20_000, clocks=Clocks(1_990, 2_010))
    behind = replace(first, number=3, ended_ms=30_000, clocks=Clocks(-5_010, -4_990))
    found = [complete_at([first, ahead, behind], to_ms, 99_000).number for to_ms in (10_000, 22_000, 22_010, 25_010)]
    assert found == [1, 1, 2, 3]
    assert [Clocks(*pair).apart_ms for pair in ((1_990, 2_010), (-5_010, -4_990), (-3, 4))] == [2_010, 5_010, 7]
    with pytest.raises(BadInput, match="the first that there is was complete at 1970-01-01 00:00:10 UTC"):
        complete_at([first, ahead], 9_999, 99_000)


def test_a_moment_is_not_taken_from_a_backup_whose_clock_was_behind() -> None:
    """It had the deletion that was to be undone. One whose time is still to come is in nobody's way."""
    first = Record(1, "c", "x", 9_000, 10_000, 0, 0, 0, 0, 0, 0, 0)
    second, wrong = replace(first, number=2, ended_ms=20_000), replace(first, number=3, ended_ms=5_000)
    with pytest.raises(BadInput, match="backup 3 came after backup 2, and has an earlier time"):
        complete_at([first, second, wrong], 15_000, 99_000)
    assert complete_at([first, replace(second, ended_ms=100_000), wrong], 15_000, 99_000) == wrong


@pytest.mark.parametrize("ttl_ms", [0, 9_000])
def test_a_time_to_live_is_neither_overwritten_nor_hidden(ttl_ms: int) -> None:
    """The database that is there keeps the one that somebody gave it. Tables that differ show theirs."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
        record, target = await world.take(), Target(world)
        contents = await world.shelf().contents(record)
        tables = tuple(replace(table, ttl_ms=1_000) for table in contents.tables)
        target.databases["public"] = Database("public", ttl_ms=ttl_ms)
        await target.restore(record, replace(contents, tables=tables, databases=(Database("public", ttl_ms=1_000),)))
        assert target.databases["public"].ttl_ms == (ttl_ms or 1_000)
        assert {(table.ttl_ms, table.own_ttl) for table in target.tables.values()} == {(1_000, bool(ttl_ms))}
        view = Contents((), (Database("public", views=(View("lasting", "SELECT 1"),)),), ())
        with pytest.raises(Refused, match="there is a table lasting already"):
            await target.restore(record, view, whole=False)

    run_sim(main())

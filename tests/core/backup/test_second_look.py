"""Tables and columns come and go under a backup, so that it looks once more."""

import pytest
from msgspec.structs import replace

from groundwork.core.ids import region_id
from groundwork.core.table import Column, ColumnRole
from metasrv_backup.catalog import LOOKS_MAX
from metasrv_backup.core.ports import Catalog
from tests.core.backup.world import Region, World, table
from tests.sim.clock import run_sim


def test_p1_another_table_is_copied_and_dropped_during_the_second_look(monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: a script replaces one table after the other. The backup had the rows of the second in neither table."""

    async def main() -> None:
        world = World(1, regions=1)
        for number in (3, 4):
            world.regions[region_id(number, 0)] = Region(world, region_id(number, 0), table(number, f"t{number}", 1))
        for region in world.regions.values():
            await region.move()
        world.regions[region_id(1, 0)].write()
        looks = iter(range(100))

        async def catalog() -> Catalog:
            if (look := next(looks)) in (1, 2):
                new = world.regions[region_id(2 + look, 0)]
                world.tables[2 + look] = new.table
                if look == 2:
                    new.write()
                del world.tables[3 - look]
            return Catalog(dict(world.tables), {})

        monkeypatch.setattr(world, "catalog", catalog)
        record = await world.taking(world.shelf()).run()
        assert (record.tables, record.rows, record.incomplete) == (2, 1, 0)

    run_sim(main())


def test_p1_a_column_is_copied_and_dropped_under_a_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: so a column gets another type. The backup had the new column of its end, and the files from before it."""

    async def main() -> None:
        world = World(1, regions=1)
        for region in world.regions.values():
            await region.move()
        lasting, looks, known = world.regions[region_id(1, 0)], iter(range(100)), world.tables[1]

        async def catalog() -> Catalog:
            if (look := next(looks)) == 1:
                lasting.write()  # the copy
            column = Column("v", "int64", ColumnRole.FIELD, number=11 if look else 10)
            schema = replace(known.schema, columns=(*known.schema.columns, column))
            return Catalog(world.tables | {1: replace(known, schema=schema)}, {})

        monkeypatch.setattr(world, "catalog", catalog)
        record = await world.taking(world.shelf()).run()
        assert (record.rows, record.incomplete) == (1, 0)

    run_sim(main())


def test_a_table_that_is_made_under_a_backup_is_in_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """It had taken the name of another, so the backup had no table of that name. The others are not looked at again."""

    async def main() -> None:
        world, looks = World(1, regions=1), iter(range(100))
        new = world.regions[region_id(3, 0)] = Region(world, region_id(3, 0), table(3, "new", 1))
        for region in world.regions.values():
            await region.move()

        async def catalog() -> Catalog:
            if next(looks) == 1:
                world.tables[3] = new.table
                for region in world.regions.values():
                    region.write()
            return Catalog(dict(world.tables), {})

        monkeypatch.setattr(world, "catalog", catalog)
        record = await world.taking(world.shelf()).run()
        assert (record.tables, record.rows, record.incomplete) == (3, 1, 0)

    run_sim(main())


def test_new_tables_do_not_use_up_the_look_after_a_drop(monkeypatch: pytest.MonkeyPatch) -> None:
    """Prometheus makes one for each new metric. The backup ends although they never do."""

    async def main() -> None:
        world, looks = World(1, regions=1), iter(range(100))
        for region in world.regions.values():
            await region.move()

        async def catalog() -> Catalog:
            number = 3 + (look := next(looks))
            new = Region(world, region_id(number, 0), table(number, f"t{number}", 1))
            world.regions[new.region], world.tables[number] = new, new.table
            await new.move()
            if look == LOOKS_MAX + 1:
                world.regions[region_id(1, 0)].write()  # the copy
                del world.tables[2]
            return Catalog(dict(world.tables), {})

        monkeypatch.setattr(world, "catalog", catalog)
        record = await world.taking(world.shelf()).run()
        assert (record.rows, record.incomplete) == (1, 0)

    run_sim(main())


def test_the_second_look_does_not_lose_what_the_first_has_copied(monkeypatch: pytest.MonkeyPatch) -> None:
    """The region was damaged in between, and the backup had nothing of it."""

    async def main() -> None:
        world = World(1, regions=1)
        for region in world.regions.values():
            await region.move()
        lasting, looks = world.regions[region_id(1, 0)], iter(range(100))
        lasting.write()

        async def catalog() -> Catalog:
            if next(looks) == 1:
                del world.tables[2]
                world.live.objects.clear()
            return Catalog(dict(world.tables), {})

        monkeypatch.setattr(world, "catalog", catalog)
        record = await world.taking(world.shelf()).run()
        assert (record.rows, record.incomplete) == (1, 1)

    run_sim(main())

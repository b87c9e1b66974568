"""A restore goes on long after it began, and the cluster has lived meanwhile."""

import pytest
from msgspec.structs import replace

from groundwork.core.database import Database, View
from groundwork.core.errors import Damaged, Refused
from groundwork.core.table import Table
from metasrv_backup.core.documents import Record
from metasrv_backup.restoring import MARKS
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.sim.clock import run_sim


async def _backed_up() -> tuple[World, Record]:
    """A cluster with a row in each region, and a backup of it."""
    world = World(3)
    for region in world.regions.values():
        await region.move()
        region.write()
    return world, await world.take()


def test_p1_a_restore_that_wakes_late_deletes_nothing_of_the_live_table() -> None:
    """P1: it was suspended. Another one has finished meanwhile, and the backup was pruned."""

    async def main() -> None:
        world, record = await _backed_up()
        target, contents = Target(world), await world.shelf().contents(record)
        await target.restore(record, contents)
        live, target.ids = dict(target.bucket.objects), min(target.tables)
        target.tables.clear()  # it knows of none yet, and has the same ids
        for key in [key for key in world.backups.objects if key.startswith("files/")]:
            del world.backups.objects[key]
        with pytest.raises(Damaged):
            await target.restore(record, contents)
        assert live.items() <= target.bucket.objects.items()

    run_sim(main())


def test_views_that_were_left_come_back_beside_other_tables() -> None:
    """The restore ended behind its last table, and a client has made one of its own since."""

    class Interrupted(Target):
        async def add_view(self, database: str, view: View) -> None:
            if not self.databases.get("other"):
                raise TimeoutError
            await super().add_view(database, view)

    async def main() -> None:
        world, record = await _backed_up()
        public = Database("public", views=(View("v", "SELECT 1"),))
        contents, target = replace(await world.shelf().contents(record), databases=(public,)), Interrupted(world)
        with pytest.raises(TimeoutError):
            await target.restore(record, contents)
        target.databases["other"] = Database("other")
        target.tables[1_000] = replace(contents.tables[0], table_id=1_000, database="other")
        await target.restore(record, contents)
        assert target.databases["public"] == public

    run_sim(main())


def test_a_restore_that_another_one_has_finished_makes_no_table() -> None:
    """Its mark went while it copied. The table may have been dropped since, and its id must not come back."""

    async def main() -> None:
        world, record = await _backed_up()
        target = Target(world)

        def marks_go(key: str, body: bytes) -> None:
            for mark in [one for one in target.bucket.objects if one.startswith(MARKS) and "/sst/" in key]:
                del target.bucket.objects[mark]

        target.bucket.on_put = marks_go
        with pytest.raises(Refused, match="another restore"):
            await target.restore(record, await world.shelf().contents(record))
        assert not target.tables

    run_sim(main())


def test_a_mark_that_another_restore_deletes_at_once() -> None:
    """That one is done, and cleans up. This one ended with the bare name of the mark."""

    async def main() -> None:
        async def gate(operation: str, key: str, when: str) -> None:
            if (operation, when) == ("create", "after") and key.startswith(MARKS):
                del target.bucket.objects[key]

        world, record = await _backed_up()
        target = Target(world, gate=gate)
        with pytest.raises(Refused, match="another restore has brought table"):
            await target.restore(record, await world.shelf().contents(record))

    run_sim(main())


def test_p1_a_file_of_which_the_stores_have_only_the_name_is_copied_again() -> None:
    """P1: they began again between two attempts. The second one said "done", and the table could not be read."""

    class Interrupted(Target):
        async def restore_table(self, table: Table) -> None:
            if not self.bucket.lost:
                raise TimeoutError
            await super().restore_table(table)

    async def main() -> None:
        world, record = await _backed_up()
        contents, target = await world.shelf().contents(record), Interrupted(world)
        with pytest.raises(TimeoutError):
            await target.restore(record, contents)
        key = next(key for key in target.bucket.objects if "/sst/" in key)
        body, target.bucket.objects[key] = target.bucket.objects[key], b""
        target.bucket.lost.add(key)
        await target.restore(record, contents)
        assert target.bucket.objects[key] == body

    run_sim(main())

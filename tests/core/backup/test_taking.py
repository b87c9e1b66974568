"""Backups of regions that are written, flushed, merged, cleaned up and moved meanwhile."""

import asyncio
import json
from collections.abc import AsyncGenerator, Sequence

import pytest
from msgspec.structs import replace

from groundwork.core.errors import Refused
from groundwork.core.ids import first_token
from groundwork.core.manifest import Manifest, Sst, manifest_key, sst_key
from metasrv_backup.core.documents import Record
from metasrv_backup.core.ports import Catalog, Logged
from metasrv_backup.pruning import prune
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.objects import Bucket, SimObjectStore


@pytest.mark.parametrize("seed", range(20))
@pytest.mark.slow
def test_a_backup_is_a_prefix_of_what_was_acknowledged(seed: int) -> None:
    """P1: each has everything that was acknowledged before it began, and no hole, whatever happens meanwhile.

    Others are taken, interrupted and given up at the same time, and what remains can be brought back.
    """

    async def main() -> None:
        world = World(seed)
        for region in world.regions.values():
            await region.move()
        life, follower = asyncio.create_task(world.live_on()), world.shelf()
        for _ in range(6):
            work = [asyncio.create_task(world.take(kept)) for kept in (None, follower)]  # one has to begin again
            await asyncio.sleep(world.random.uniform(0, 0.5))
            work += [asyncio.create_task(world.prune()) for _ in range(world.random.randrange(3))]
            if world.random.random() < 0.5:
                work[0].cancel()  # the next one goes on with what it copied
            for outcome in await asyncio.gather(*work, return_exceptions=True):
                assert not isinstance(outcome, Record) or not outcome.incomplete
                if isinstance(outcome, BaseException) and not isinstance(outcome, Refused | asyncio.CancelledError):
                    raise outcome
            assert await world.check()
        assert not life.done(), life
        life.cancel()

    run_sim(main())


def test_a_former_owner_is_not_believed_that_nothing_has_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: the last backup knows a later owner, who has more by now."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
        as_it_was = await world.held(world.regions)
        for region in world.regions.values():
            await region.move()
        await world.take()
        for region in world.regions.values():
            region.write()
        monkeypatch.setattr(world, "held", lambda _: asyncio.sleep(0, as_it_was))

        assert (await world.take(world.shelf())).rows == len(world.regions)

    run_sim(main())


@pytest.mark.parametrize("how", ["followed", "without an owner", "from a snapshot"])
@pytest.mark.parametrize("lost", [2, 5])
def test_a_backup_after_beginning_again_has_the_new_rows(lost: int, how: str) -> None:
    """P1: the last backup has versions of a manifest that the cluster has lost, and that it numbers again."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
        older = region.manifest
        for _ in range(lost):
            region.write()
            await region.flush()
        await world.take()
        await world.store.delete([manifest_key(region.region, 2 + n) for n in range(lost)])
        region.manifest, region.acknowledged = older, 0
        if how != "from a snapshot":
            region.epoch = first_token(2)
            await region.move()
        region.write()
        await region.flush()
        region.reached = how != "without an owner"

        assert (await world.take(world.shelf() if how == "followed" else None)).rows == 1

    run_sim(main())


def test_only_the_backup_that_was_given_up_goes() -> None:
    """Each of the others is there with all that it needs, also one that is not the newest."""

    async def main() -> None:
        world = World(1)
        for _ in range(3):
            for region in world.regions.values():
                await region.move()
                region.write()
                await region.flush()
            await world.take()
        first, *others = await world.shelf().records()
        await prune(world.shelf(), [first], world.clock.wall_ms())
        assert await world.shelf().records() == others
        assert await world.check() == 2

    run_sim(main())


def test_a_region_that_stayed_where_it_was_is_kept_with_the_epoch_of_its_owner() -> None:
    """P1: what it writes next has that epoch, and comes back from the log behind this backup only up to the known one.

    Its manifest has the older one until its next flush.
    """

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
            await region.flush()
        for _ in range(2):  # its files are copied, then they are there already
            for region in world.regions.values():
                await region.stay()
            contents = await world.shelf().contents(await world.take())
            assert [r.manifest.epoch for r in contents.regions] == [r.epoch for r in world.regions.values()]

    run_sim(main())


def test_p1_a_store_that_the_cluster_has_left_is_not_all_that_it_acknowledged() -> None:
    """Its data went to another one since the program began: what it finds is whole, and old."""

    async def main() -> None:
        world, shelf = World(1), World(1).shelf()
        for region in world.regions.values():
            await region.move()
            region.write()
        await world.taking(shelf).run()
        taking, moved = world.taking(shelf), Bucket()
        moved.objects.update(world.live.objects)
        world.live, world.store = moved, SimObjectStore(moved)
        for region in world.regions.values():
            await region.move()
            region.write()
        contents = await shelf.contents(await taking.run())
        assert all("the cluster has its objects elsewhere by now" in region.lacks for region in contents.regions)

    run_sim(main())


def test_a_damaged_region_holds_up_nothing() -> None:
    """The backup has its beginning, and says so; once an operator has accepted the loss the next one has all again."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        damaged = next(iter(world.regions.values()))
        await damaged.flush()
        for _ in range(9):
            damaged.write()
        damaged.reached, damaged.damaged = False, 5
        for _ in range(3):
            record = await world.take()
            contents = await world.shelf().contents(record)
            assert record.incomplete == 1
            assert [region.lacks for region in contents.regions] == ["it is damaged", "", "", ""]
            assert world.rows(contents, damaged.region) == [1, 2, 3, 4]
        damaged.reached, damaged.damaged = True, 0
        assert (await world.take()).incomplete == 0

    run_sim(main())


def test_a_region_that_lost_a_file_stays_as_it_was() -> None:
    """The last backup still has the file: so that is what the next ones have, and the other regions are new."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        first = await world.take()
        broken = next(iter(world.regions.values()))
        broken.write()
        await broken.flush()
        assert broken.manifest is not None
        del world.live.objects[broken.manifest.ssts[-1].key]
        broken.reached = False
        for _ in range(2):
            record = await world.take()
            contents = await world.shelf().contents(record)
            assert contents.regions[0].lacks.startswith(f"this is what backup {first.number} of ")
            assert "is gone from the store of the cluster" in contents.regions[0].lacks
            assert (record.incomplete, world.rows(contents, broken.region)) == (1, [1])

    run_sim(main())


class Returning(World):
    """One region leaves its lane and comes back to it while that is read: what it wrote in between is in another."""

    def __init__(self) -> None:
        super().__init__(1)
        self.left = 0

    async def flushed(self, manifests: Sequence[Manifest]) -> AsyncGenerator[Logged, None]:
        """The Logs port."""
        async for logged in super().flushed(manifests):
            if self.left:
                yield logged
                continue
            region = self.regions[logged.manifest.region]
            self.left = region.region
            for _ in range(2):
                await region.move()
                region.write()
            row, epoch = region.acknowledged, region.epoch
            key, body = sst_key(region.region, epoch, "log-behind"), json.dumps([row]).encode()
            behind = Sst(key, 1, len(body), row, row, (epoch, row), (epoch, row))
            manifest = replace(logged.manifest, epoch=epoch, ssts=(*logged.manifest.ssts, behind))
            yield Logged(manifest, {**logged.bodies, key: body}, logged.lacks)


def test_a_region_that_comes_back_while_its_log_is_read_has_no_hole() -> None:
    """It is read again, by the manifest that names the other lane, too."""

    async def main() -> None:
        world = Returning()
        for region in world.regions.values():
            await region.move()
            region.write()
            region.reached = False
        record = await world.take()
        assert world.rows(await world.shelf().contents(record), world.left) == [1, 2, 3]

    run_sim(main())


def test_a_table_that_replaces_another_meanwhile_is_in_the_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: rows are copied into a new table, and the old one is dropped. The backup must not lack both."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        ids = iter([2])
        monkeypatch.setattr(
            world, "catalog", lambda: asyncio.sleep(0, Catalog({(n := next(ids, 1)): world.tables[n]}, {}))
        )
        record = await world.take()
        assert (record.tables, record.rows) == (1, 2)

    run_sim(main())


@pytest.mark.parametrize("follows", [False, True])
def test_a_table_that_was_there_may_take_the_rows_of_a_dropped_one(
    monkeypatch: pytest.MonkeyPatch, follows: bool
) -> None:
    """P1: it was made before the backup began, and filled after its turn. The backup had the rows in neither table."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            if region.table.table_id == 2:
                region.write()
        await world.take()
        looks = iter(range(100))

        async def catalog() -> Catalog:
            if next(looks) == 1:
                del world.tables[2]
                for region in world.regions.values():
                    region.write()
            return Catalog(dict(world.tables), {})

        monkeypatch.setattr(world, "catalog", catalog)
        record = await world.take(world.shelf() if follows else None)
        assert (record.tables, record.rows) == (1, 2)

    run_sim(main())

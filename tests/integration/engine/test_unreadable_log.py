"""One object of the copied log cannot be read. The restore fails, and what its error advises brings back the rest."""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from groundwork.core.errors import MetasrvError, StoreRefused, StoreUnavailable
from metactl.commands.restore import _chosen, _passed_over
from metactl.proving import prove
from metasrv_backup.checking import check_log
from metasrv_backup.core.behind import LOG, piece_of
from metasrv_backup.core.documents import COPIED, MOVES
from metasrv_backup.core.returning import returns
from metasrv_backup.kept_log import all_kept_ms
from metasrv_backup.restoring import Restoring
from tests.core.backup.test_restoring import Target
from tests.integration.engine.cluster import V1
from tests.integration.engine.test_rescued_log import Followed, _followed
from tests.sim.objects import Bucket
from tests.ssts import read_sst


@asynccontextmanager
async def _three_pieces(bucket: Bucket) -> AsyncIterator[Followed]:
    """Row 1 is in the backup. Rows 2, 3 and 4 have a piece each, and are noted as copied."""
    async with _followed(bucket) as one:
        await asyncio.sleep(10)
        await one.write(4)
        await one.archive.note_copied()
        await asyncio.sleep(10)
        yield one


async def _restore(
    one: Any, to: Target, number: int | None = None, to_ms: int | None = None
) -> tuple[list[float], int, bool]:
    """The rows, the moment of the plan, and whether it is called incomplete."""
    record, as_of_ms, _, log, missing = await _chosen(one, one.shelf, number, to_ms)
    restoring = Restoring(to, to.store, one.shelf, record, log, one.traffic, one.workers, lambda _: None, to_ms)
    wanted = returns(await one.shelf.contents(record))
    await restoring.check(wanted, (), whole=True)
    await restoring.run(wanted, ())
    files = [read_sst(body, V1, ["value"]) for key, body in to.bucket.objects.items() if "/sst/" in key]
    incomplete = bool(restoring.lacking or missing)
    return sorted(row for file in files for row in file.column("value").to_pylist()), as_of_ms, incomplete


def _fails(one: Followed, key: str, error: type[Exception]) -> None:
    def get(asked: str) -> None:
        if asked == key:
            raise error(key)

    one.world.backups.on_get = get


async def _follow_the_advice(one: Followed) -> tuple[list[float], int, bool]:
    """Both ways that it names. What comes back by the better one, into the cluster where the restore failed."""
    with pytest.raises(MetasrvError) as failed:
        await _restore(one, to := Target(one.world))
    said = re.search(r"`mv backups/(\S+) backups/(\S+)`.*`metactl restore backups (\d+)`", str(failed.value))
    assert said, failed.value
    assert (await _restore(one, Target(one.world), int(said[3])))[0] == [1]
    one.world.backups.objects[said[2]] = one.world.backups.objects.pop(said[1])
    return await _restore(one, to)


@pytest.mark.parametrize("error", [StoreUnavailable, StoreRefused])
@pytest.mark.parametrize(
    ("folder", "at", "rows", "incomplete"),
    [(LOG, -2, [1, 2], True), (LOG, -1, [1, 2, 3], True), (COPIED, 0, [1, 2, 3, 4], False)],
)
async def test_all_before_it_comes_back(
    bucket: Bucket, error: type[Exception], folder: str, at: int, rows: list[int], incomplete: bool
) -> None:
    """P1: there is no hole, and the plan promises only what the backup has."""
    async with _three_pieces(bucket) as one:
        _fails(one, (await one.shelf.keys(folder))[at], error)
        assert await _follow_the_advice(one) == (rows, (await one.shelf.record()).began_ms, incomplete)


async def test_without_a_note_of_moves_the_region_ends_where_it_moved(bucket: Bucket) -> None:
    """P1: the moment of the plan is before that."""
    async with _three_pieces(bucket) as one:
        moved_ms = one.clock.wall_ms()
        await one.move()
        one.routed = one.epoch
        await one.write(5)
        await one.archive.note_copied()
        assert (await _restore(one, Target(one.world)))[0] == [1, 2, 3, 4, 5]
        (note,) = await one.shelf.keys(MOVES)
        one.world.backups.objects[note] = b"rot"
        rows, as_of_ms, incomplete = await _follow_the_advice(one)
        assert rows == [1, 2, 3, 4] and as_of_ms < moved_ms and incomplete


async def test_p1_a_last_piece_that_is_gone_is_reported(bucket: Bucket) -> None:
    """P1: no gap shows it. The note of the follower does."""
    async with _three_pieces(bucket) as one:
        del one.world.backups.objects[(await one.shelf.keys(LOG))[-1]]
        rows, _, incomplete = await _restore(one, Target(one.world))
        assert (rows, incomplete) == ([1, 2, 3], True)


async def test_an_earlier_moment_does_not_need_it(bucket: Bucket) -> None:
    """The piece behind the moment was read, too."""
    async with _three_pieces(bucket) as one:
        last = piece_of((await one.shelf.keys(LOG))[-1])
        _fails(one, last.key, StoreUnavailable)
        to_ms = last.earliest_ms - 1
        assert await _restore(one, Target(one.world), to_ms=to_ms) == ([1, 2, 3], to_ms, False)


async def test_only_a_piece_that_is_missed_is_reported(bucket: Bucket) -> None:
    """Nothing prunes what was set aside. It must not make each later restore look incomplete."""
    async with _three_pieces(bucket) as one:
        last, objects = piece_of((await one.shelf.keys(LOG))[-1]), one.world.backups.objects
        record = await one.shelf.record()
        objects[f"{last.key}.bad"] = objects[f"{LOG}notes.bad"] = objects[f"{MOVES}0-ab.bad"] = b"rot"
        assert not await _passed_over(one.shelf, record, None), "a whole copy was put back"
        del objects[last.key]
        assert [last.key in said for said in await _passed_over(one.shelf, record, None)] == [True]
        assert not await _passed_over(one.shelf, record, last.earliest_ms - 1)
        assert not await _passed_over(one.shelf, replace(record, log=((last.lane, last.end),)), None)


async def test_p1_a_proof_does_not_count_on_a_log_that_is_damaged(bucket: Bucket) -> None:
    """P1: it said that only some seconds would be lost, and a restore ended at the damage."""
    async with _three_pieces(bucket) as one:
        record, objects = await one.shelf.record(), one.world.backups.objects
        contents, kept_ms = await one.shelf.contents(record), await all_kept_ms(one.shelf, one.node.clock)
        proving = partial(prove, one.shelf, record, contents, kept_ms, one.node.clock, one.workers, lambda _: None)
        whole = await proving()
        assert not whole.wrong and whole.kept_ms > record.began_ms
        key = (await one.shelf.keys(LOG))[-2]
        objects[key] = objects[key][:-1]
        damaged = await proving()
        assert [key in said for said in damaged.wrong] == [True]
        assert damaged.kept_ms == record.began_ms


async def test_log_that_is_pruned_while_it_is_checked_is_not_damaged(bucket: Bucket) -> None:
    """A follower prunes every ten minutes, also during a proof."""
    async with _three_pieces(bucket) as one:
        keys = await one.shelf.keys(LOG)
        one.world.backups.on_get = lambda _: one.world.backups.objects.pop(keys[0], None)
        assert await check_log(one.shelf, one.traffic, one.workers, lambda _: None) == (len(keys) - 1, [])

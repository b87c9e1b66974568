"""What does not fit into memory goes to the disk, up to a bound, and leaves nothing there."""

import asyncio
import os
import pkgutil
import shutil
import tempfile
import threading
from pathlib import Path
from typing import Any

import pytest

from groundwork.runtime.clock import SystemClock
from metasrv_frontend.query_engine.processes import PROGRAMS, _Template
from metasrv_frontend.query_engine.wire import Question
from metasrv_frontend.service import WORKER_THREADS
from metasrv_frontend.temporary import LOCKED, PREFIX, QueriesFolder, make_within
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import World, cluster, world

GROUPS = 1_000_000
MANY = f"SELECT count(*) FROM (SELECT value % {GROUPS} AS v, count(*) FROM generate_series(1, {GROUPS + 5}) GROUP BY v)"
ROOTS = "SELECT round(sum(cbrt(v))) FROM m"  # which datanodes do not compute: all rows are read

REFUSED_FOR_ITS_KEY = pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="DataFusion 56 runs out of memory where a long key is an expression"
)


def _on_disk(w: World) -> list[str]:
    folder = w.frontend._engines.folder
    assert folder is not None
    return [path for path, _, files in os.walk(folder) if files]


async def test_groups_that_do_not_fit_into_memory() -> None:
    """They were refused, however much room the disk had."""
    async with world(query_bytes_max=16 << 20) as w:
        assert await w.rows(MANY) == [[GROUPS]]
        await until(lambda: not _on_disk(w), SystemClock(), "nothing is left")  # threads of the engine delete it
    for most in (0, 1 << 20):
        async with world(query_bytes_max=16 << 20, query_disk_bytes_max=most) as w:
            refused = await w.sql(MANY)
            assert (refused.status_code, refused.json()["code"]) == (400, 6000), refused.text
            assert ("query_disk_bytes_max" in refused.json()["error"]) == bool(most)
            await until(lambda w=w: not _on_disk(w), SystemClock(), "nothing is left")  # type: ignore[misc]


async def test_rows_that_do_not_fit_into_memory(tmp_path: Path) -> None:
    """They are read into files, each region's into its own, and the engine looks at them there."""
    # 80 KB for each time that the table is read. Twice is too much, whichever of the regions memory has room for.
    async with cluster(tmp_path, query_bytes_max=60_000, query_disk_bytes_max=90_000, auto_partitions=2) as c:
        w = c.world
        assert (await w.write("\n".join(f"m,t=a{i % 7} v={i} {i}" for i in range(10_000)))).status_code == 204
        assert await w.rows(ROOTS) == [[161572.0]]
        assert not _on_disk(w) and not w.frontend._queries.memory.held
        c.nodes["dn-1"].wire.cut_scans = 1
        refused = await w.sql("SELECT count(*) FROM m a JOIN m b ON a.v = b.v + 0.5 WHERE sqrt(a.v) > 0")
        assert (refused.status_code, refused.json()["code"]) == (400, 6000), refused.text
        assert "query_disk_bytes_max" in refused.json()["error"]
        assert not _on_disk(w) and not w.frontend._queries.memory.held


async def test_a_query_that_is_ended_leaves_nothing_on_the_disk() -> None:
    """Its process is killed, and can delete nothing."""
    sorts = (
        "SELECT sum(n) FROM (SELECT row_number() OVER (ORDER BY value % 1000) AS n FROM generate_series(1, 1000000000))"
    )
    async with world(query_bytes_max=16 << 20) as w:
        assert (await w.sql("SELECT 1")).status_code == 200
        asking = asyncio.create_task(w.sql(sorts))
        await until(lambda: bool(_on_disk(w)), SystemClock(), "some of it is on the disk")
        asking.cancel()
        await until(lambda: not _on_disk(w), SystemClock(), "nothing is left")


async def test_nothing_stays_on_the_disk_behind_a_frontend_that_was_killed() -> None:
    """The process from which engines are copied outlives it for a moment, and cleans up."""
    template = _Template(PROGRAMS[Question])
    connection, _ = template.copy(1 << 20)
    assert template.folder is not None
    await until(lambda: any(template.folder.glob("engine-*")), SystemClock(), "an engine has its folder")
    template._socket.close()  # as the kernel does
    await until(lambda: not template.folder.exists(), SystemClock(), "the folder is gone")
    connection.close()
    template.close()


@pytest.mark.slow
@pytest.mark.parametrize("key", ["long", pytest.param("repeat(t, 200)", marks=REFUSED_FOR_ITS_KEY)])
async def test_a_sort_of_several_regions_goes_to_the_disk(tmp_path: Path, key: str) -> None:
    """Each was sorted by a thread of its own, and one left the other no memory: so it was refused."""
    wide = "(SELECT t, repeat(t, 200) AS long, v FROM m)"
    sorts = f"SELECT sum(n) FROM (SELECT row_number() OVER (PARTITION BY t ORDER BY {key}, v) AS n FROM {wide})"
    async with cluster(tmp_path, query_bytes_max=64 << 20, auto_partitions=4) as c:
        lines = "\n".join(f"m,t=a{i % 8} v={i} {i}" for i in range(240_000))
        assert (await c.world.write(lines)).status_code == 204
        assert await c.world.rows(sorts) == [[8 * sum(range(30_001))]]


@pytest.mark.slow
async def test_an_engine_that_has_set_much_memory_aside_answers_no_other_query() -> None:
    """That counts against its limit for good: every second large query was refused."""
    async with world(query_bytes_max=64 << 20) as w:
        idle = w.frontend._engines._idle[Question]
        assert await w.rows("SELECT 1") == [[1]]
        first = [*idle]
        assert await w.rows("SELECT 2") == [[2]]
        assert idle == first
        long = "SELECT max(length(repeat('x', 160000 + value % 2))) FROM generate_series(1, 1000)"
        assert await w.rows(long) == [[160_001]]
        assert first[-1] not in idle


@pytest.mark.slow
@pytest.mark.parametrize("call", ["os.mkdir", "io.open", "os.rmdir"])
async def test_a_disk_that_hangs_stops_only_queries_that_spill(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    """They took the threads of writes, or the event loop itself, and kept their places when their clients had left."""
    real, healed, hanging = pkgutil.resolve_name(call), threading.Event(), list[threading.Thread]()

    def hang(path: Any, *args: Any, **options: Any) -> Any:
        if "metasrv-queries-" in str(path):
            hanging.append(threading.current_thread())
            if threading.current_thread() is not threading.main_thread():
                healed.wait()
        return real(path, *args, **options)

    async with cluster(tmp_path, query_bytes_max=60_000) as c:
        w, clock, lines = c.world, SystemClock(), "\n".join(f"m v={i} {i}" for i in range(10_000))
        assert (await w.write(lines)).status_code == 204
        assert await w.rows("SELECT 1") == [[1]]
        monkeypatch.setattr(call, hang)
        asking = [asyncio.create_task(w.sql(ROOTS)) for _ in range(WORKER_THREADS)]
        try:
            await until(lambda: bool(hanging) and len(c.nodes["dn-1"].wire.scans) >= len(asking), clock, "they hang")
            assert not {threading.main_thread(), *w.frontend._workers._threads}.intersection(hanging)
            assert (await w.write(lines)).status_code == 204
            for task in asking:
                task.cancel()
            await until(lambda: not w.frontend.running_queries, clock, "their places are free")
            assert await w.rows("SELECT count(*) FROM m") == [[10_000]]
        finally:
            healed.set()
        assert await w.rows(ROOTS) == [[161572.0]]
        assert not _on_disk(w)


async def test_a_folder_that_a_cleaner_has_deleted_is_made_again(tmp_path: Path) -> None:
    """Each query that began another engine failed, and each that needed the disk."""
    async with cluster(tmp_path, query_bytes_max=60_000) as c:
        w = c.world
        assert (await w.write("\n".join(f"m v={i} {i}" for i in range(10_000)))).status_code == 204
        for _ in range(2):  # the first query begins an engine, and the second uses it
            assert w.frontend._engines.folder is not None
            shutil.rmtree(w.frontend._engines.folder)
            assert await w.rows(ROOTS) == [[161572.0]]


@pytest.mark.slow
async def test_an_engine_makes_its_deleted_folder_again() -> None:
    """Also where it has used it before."""
    async with world(query_bytes_max=16 << 20) as w:
        for first in ("SELECT 1", MANY):
            assert (await w.sql(first)).is_success and w.frontend._engines.folder is not None
            shutil.rmtree(w.frontend._engines.folder)
            assert await w.rows(MANY) == [[GROUPS]]


def test_the_folder_of_a_killed_frontend_is_deleted_by_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """But none that is in use, or whose frontend takes no lock."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    in_use, left, unknown = QueriesFolder(), tmp_path / f"{PREFIX}left", tmp_path / f"{PREFIX}unknown"
    (left / LOCKED).mkdir(parents=True)
    unknown.mkdir()
    QueriesFolder().close()
    assert set(tmp_path.iterdir()) == {in_use.path, unknown}
    in_use.close()
    left.symlink_to(unknown)
    with pytest.raises(PermissionError):
        make_within(left / "rows")

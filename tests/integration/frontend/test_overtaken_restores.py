"""Somebody changes the catalog while a database comes back."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from datanode_agent.engine.manifests import Manifests
from groundwork.core.errors import Refused, Unknown
from groundwork.core.manifest import Manifest
from groundwork.runtime.clock import SystemClock
from tests.integration.agent.replica import until
from tests.integration.frontend.backed_up import Operator, operator
from tests.integration.frontend.harness import World, cluster

pytestmark = pytest.mark.slow
COLUMNS = "(h STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, x INT)"
DAY_MS = 86_400_000


async def _do(w: World, text: str) -> None:
    answer = await w.sql(text)
    assert answer.is_success, answer.text


def _row(days: int) -> str:
    """One that is so old."""
    return f"VALUES ('a', {int(time.time() * 1000) - days * DAY_MS}, 1)"


@asynccontextmanager
async def _dropped(folder: Path, ttl: str = "forever") -> AsyncIterator[tuple[World, Operator]]:
    """The database d was backed up and dropped. Its table has a row of five days ago, and a view."""
    async with cluster(folder) as c, operator(c.world, folder) as one:
        w = c.world
        await _do(w, f"CREATE DATABASE d WITH (ttl = '{ttl}'); CREATE TABLE d.t {COLUMNS}; INSERT INTO d.t {_row(5)}")
        await _do(w, "CREATE VIEW d.v AS SELECT x FROM d.t")
        await one.taking().run()
        await _do(w, "DROP DATABASE d")
        await until(lambda: not w.replica.machine.state.tables, SystemClock(), "its regions are gone")
        yield w, one


async def test_p1_restored_rows_outlive_a_database_that_was_made_meanwhile(tmp_path: Path) -> None:
    """P1: the table took the short time to live of that database, and came back empty."""
    async with _dropped(tmp_path) as (w, one):
        one.cluster.before_database = lambda: _do(w, "CREATE DATABASE IF NOT EXISTS d WITH (ttl = '1d')")
        await one.restore("d")
        assert await w.rows("SELECT x FROM d.t") == [[1]]


@pytest.mark.parametrize("ttl", ["365d", "forever"])
async def test_p1_a_database_that_was_made_meanwhile_keeps_its_time_to_live(tmp_path: Path, ttl: str) -> None:
    """P1: it got the shorter one of the backup, which took the rows of its new table."""
    async with _dropped(tmp_path, "7d") as (w, one):
        made = f"CREATE DATABASE d WITH (ttl = '{ttl}'); CREATE TABLE d.new {COLUMNS}; INSERT INTO d.new {_row(30)}"
        one.cluster.before_database = lambda: _do(w, made)
        await one.restore("d")
        assert await w.rows("SELECT x FROM d.new") == [[1]]


@pytest.mark.parametrize(("kind", "rest"), [("TABLE", COLUMNS), ("VIEW", "AS SELECT 42 AS x")])
async def test_a_view_whose_name_was_taken_meanwhile_is_named(tmp_path: Path, kind: str, rest: str) -> None:
    """The restore said that it was done, and the view was not back."""
    async with _dropped(tmp_path) as (w, one):
        one.cluster.before_table = lambda: _do(w, f"CREATE {kind} d.v {rest}")
        with pytest.raises(Refused, match="view d/v is not back"):
            await one.restore("d")
        await _do(w, f"DROP {kind} d.v")
        await one.restore("d")
        assert await w.rows("SELECT x FROM d.v") == [[1]]


async def test_two_equal_restores_do_not_take_each_other_for_writers(tmp_path: Path) -> None:
    """The slower one said that the table was not back, and told to drop it."""
    async with _dropped(tmp_path) as (w, one), operator(w, tmp_path) as other:
        one.cluster.before_table = lambda: other.restore("d")
        assert (await one.restore("d")).earlier == ["d/t"]
        assert await w.rows("SELECT x FROM d.v") == [[1]]


async def test_a_table_that_is_dropped_before_it_serves_is_not_waited_for(tmp_path: Path) -> None:
    """The whole restore failed after a minute, and said that this table is made."""
    async with _dropped(tmp_path) as (w, one):

        async def drop() -> None:
            while not w.replica.machine.state.table_named("t", "d"):  # noqa: ASYNC110  it serves within milliseconds
                await asyncio.sleep(0)
            await w.frontend.routes.drop_table("t", database="d")

        await asyncio.gather(one.restore("d"), drop())
        assert w.replica.machine.state.databases["d"].view("v")


def _hold_manifests(monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """No datanode writes one until that is set."""
    go, create = asyncio.Event(), Manifests._create

    async def held(manifests: Manifests, manifest: Manifest, body: bytes) -> Manifest | None:
        await go.wait()
        return await create(manifests, manifest, body)

    monkeypatch.setattr(Manifests, "_create", held)
    return go


async def _gives_up(one: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    """A restore ends since its table does not serve."""
    with monkeypatch.context() as patch:
        patch.setattr("metasrv_backup.cluster.OPEN_MS_MAX", 0)
        with pytest.raises(Unknown, match="do not serve yet"):
            await one.restore("d")


async def test_the_id_of_a_table_that_is_being_dropped_is_not_used_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The drop ended just before the table was made again. The restore was done, and no frontend had the table."""
    async with _dropped(tmp_path) as (w, one):
        go = _hold_manifests(monkeypatch)
        await _gives_up(one, monkeypatch)
        await _do(w, "DROP TABLE d.t")

        async def drop_ends() -> None:
            go.set()
            await until(lambda: not w.replica.machine.state.tables, SystemClock(), "its regions are gone")

        one.cluster.before_table = drop_ends
        with pytest.raises(Refused, match="still being dropped"):
            await one.restore("d")
        await drop_ends()
        await one.restore("d")
        assert await w.rows("SELECT x FROM d.t") == [[1]]


async def test_a_restore_that_goes_on_is_not_done_before_its_tables_serve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second attempt said that it was done, and the table could not be read."""
    async with _dropped(tmp_path) as (w, one):
        go = _hold_manifests(monkeypatch)
        for _ in range(2):
            await _gives_up(one, monkeypatch)
        assert w.replica.machine.state.databases["d"].view("v"), "that table holds up nothing else"
        go.set()
        assert (await one.restore("d")).earlier == ["d/t"]
        assert await w.rows("SELECT x FROM d.t") == [[1]]

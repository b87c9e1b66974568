"""A frontend's own change, where others act while it is under way, or metasrv answers only its second attempt."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests.integration.frontend.harness import Cluster, World, cluster, deafen
from tests.ports import free_ports

pytestmark = pytest.mark.slow
LATE_S = 1.0  # far less than a lease
Send = Callable[[], Awaitable[Any]]


def around(w: World, monkeypatch: pytest.MonkeyPatch, kind: str, instead: Callable[[Send], Awaitable[Any]]) -> None:
    """The next request of this kind for metasrv is left to the test, which sends it when and as often as it likes."""
    calls = w.frontend.routes.calls
    call = calls.call

    async def held(method: Any, request: Any, *more: Any, **options: Any) -> Any:
        if request.DESCRIPTOR.name != kind:
            return await call(method, request, *more, **options)
        monkeypatch.setattr(calls, "call", call)
        return await instead(lambda: call(method, request, *more, **options))

    monkeypatch.setattr(calls, "call", held)


def delay_orders(c: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The datanode gets the orders of metasrv late."""
    engine, loop = c.nodes["dn-1"].agent._engine, asyncio.get_running_loop()
    apply = engine.apply
    monkeypatch.setattr(engine, "apply", lambda told: loop.call_later(LATE_S, apply, told))


async def is_kept(w: World, database: str) -> bool:
    """Whether a row that is written now is there once all have heard the news, which come late."""
    writing = asyncio.create_task(w.write("cpu v=2 2", params={"db": database}))
    await asyncio.wait([writing], timeout=LATE_S)
    await w.frontend.routes.start()
    assert (await writing).status_code == 204
    return w.replica.machine.state.table_named("cpu", database) is not None


async def test_p1_a_table_that_was_made_during_the_drop_of_its_database_is_forgotten(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: a write behind the DROP DATABASE was acknowledged, and went to that dropped table."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.sql("CREATE DATABASE d")).is_success
        await deafen(w)

        async def behind_a_first_write(send: Send) -> Any:
            assert (await w.write("cpu v=1 1", params={"db": "d"})).status_code == 204
            delay_orders(c, monkeypatch)
            return await send()

        around(w, monkeypatch, "DatabaseRequest", behind_a_first_write)
        assert (await w.sql("DROP DATABASE d")).is_success
        assert await is_kept(w, "d")
        assert await w.rows("SELECT v FROM d.cpu") == [[2]]


async def test_a_late_answer_brings_back_no_table_of_a_dropped_database(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The answer of the DROP DATABASE has overtaken it."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.sql("CREATE DATABASE d")).is_success
        await deafen(w)

        async def overtaken(send: Send) -> Any:
            reply = await send()
            assert (await w.sql("DROP DATABASE d")).is_success
            return reply

        around(w, monkeypatch, "CreateTableRequest", overtaken)
        assert (await w.sql("CREATE TABLE d.cpu (ts TIMESTAMP TIME INDEX)")).is_success
        assert not w.frontend.routes.tables()


async def test_p1_a_drop_in_a_block_is_known_also_where_its_first_answer_is_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: the second answer names no table. A write behind the COMMIT was acknowledged, and went to the dropped one."""
    port = free_ports(1)[0]
    async with cluster(tmp_path, postgres_listen=f"127.0.0.1:{port}") as c:
        w = c.world
        assert (await w.write("cpu v=1 1")).status_code == 204
        await deafen(w)
        delay_orders(c, monkeypatch)

        async def twice(send: Send) -> Any:
            await send()
            return await send()

        around(w, monkeypatch, "DropTableRequest", twice)
        async with await psycopg.AsyncConnection.connect(f"host=127.0.0.1 port={port} dbname=public") as client:
            await client.execute("DROP TABLE cpu")
            await client.commit()
        assert await is_kept(w, "public")
        assert await w.rows("SELECT v FROM cpu") == [[2]]


@pytest.mark.parametrize(
    ("change", "asked", "found"),
    [
        ("ADD COLUMN z INT", "v, z", [[5, None], [6, None]]),
        ("ADD COLUMN z STRING PRIMARY KEY", "v, z", [[5, None], [6, None]]),
        ("MODIFY COLUMN v DOUBLE", "v", [[5], [6]]),
        ("RENAME COLUMN h TO g", "g", [["a"], ["b"]]),
        ("DROP COLUMN v; ALTER TABLE c ADD COLUMN z INT", "z", [[None], [None]]),
    ],
)
async def test_a_create_as_writes_the_columns_that_it_made(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str, asked: str, found: list[list[Any]]
) -> None:
    """The second answer has the table as it is by then. The rows were sent as if they had those columns."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = "CREATE TABLE t (h STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v INT)"
        assert (await w.sql(f"{made}; INSERT INTO t VALUES ('a', 1, 5), ('b', 2, 6)")).is_success

        async def changed_in_between(send: Send) -> Any:
            await send()
            assert (await w.sql(f"ALTER TABLE c {change}")).is_success
            return await send()

        around(w, monkeypatch, "CreateTableRequest", changed_in_between)
        answer = await w.sql("CREATE TABLE c AS SELECT * FROM t")
        assert answer.is_success, answer.text
        assert await w.rows(f"SELECT {asked} FROM c ORDER BY ts") == found

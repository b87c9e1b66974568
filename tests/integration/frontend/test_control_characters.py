"""Names with control characters: clients of PostgreSQL cut a name at a NUL, and terminals obey the others."""

from pathlib import Path

from groundwork.core.database import View
from groundwork.core.table import Column, ColumnRole
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import cluster

REFUSAL = "has a control character"


async def test_no_new_name_has_one(tmp_path: Path) -> None:
    """By whichever way it comes. The other lines of a write are taken."""
    async with cluster(tmp_path) as (w, _):
        for name in ("a\0b", "a\x1b[2J", "a\x9b2J"):
            answers = [
                await w.write(f"{name} v=1 1\ncpu v=1 1"),
                await w.write("cpu v=1 1", params={"db": name}),
                await w.http.post("/v1/influxdb/query", data={"q": f'CREATE DATABASE "{name}"'}),
                await w.http.post("/api/v2/buckets", json={"name": name}),
                await w.sql(f'CREATE DATABASE "{name}"'),
                await w.sql(f'CREATE TABLE "{name}" (ts TIMESTAMP TIME INDEX)'),
                await w.sql(f'CREATE TABLE "{name}" LIKE cpu'),
                await w.sql(f'CREATE TABLE "{name}" AS SELECT * FROM cpu'),
                await w.sql(f'ALTER TABLE cpu RENAME TO "{name}"'),
                await w.sql(f'CREATE VIEW "{name}" AS SELECT v FROM cpu'),
            ]
            assert [(at, one.text) for at, one in enumerate(answers) if REFUSAL not in one.text] == []
        assert await w.rows("SHOW DATABASES") == [["public"]]
        assert await w.rows("SHOW TABLES") == [["cpu"]]
        assert (await w.write("blå\u00a0bær v=1 1")).status_code == 204


async def test_what_has_such_a_name_already_goes_on_working(tmp_path: Path) -> None:
    """An earlier release made it, or a restore, which asks metasrv itself. Agents create theirs at each start."""
    name, view = "a\0b", "v\0w"
    async with cluster(tmp_path) as (w, _):
        routes = w.frontend.routes
        await routes.create_database(name)
        await routes.create_table(name, [Column("ts", "timestamp_ns", ColumnRole.TIME)], database=name)
        await routes.create_view(View(view, "SELECT 1"), database=name)
        await until(lambda: routes.databases()[name].view(view), w.replica.clock, "the view is known")
        assert (await w.write(f"{name} v=1 1", params={"db": name})).status_code == 204
        assert await w.rows(f'SELECT v FROM "{name}"', db=name) == [[1.0]]
        assert [name] in await w.rows("SHOW DATABASES")
        assert "error" not in (await w.http.post("/v1/influxdb/query", data={"q": f'CREATE DATABASE "{name}"'})).text
        assert (await w.http.post("/api/v2/buckets", json={"name": name})).json()["code"] == "conflict"
        for statement in (
            f'CREATE DATABASE IF NOT EXISTS "{name}"',
            f'CREATE TABLE IF NOT EXISTS "{name}" (ts TIMESTAMP TIME INDEX)',
            f'CREATE OR REPLACE VIEW "{view}" AS SELECT 2 AS two',
            f'DROP VIEW "{view}"',
            f'ALTER TABLE "{name}" RENAME TO plain',
            f'DROP DATABASE "{name}"',
        ):
            answer = await w.sql(statement, db=name)
            assert answer.status_code == 200, answer.text
        assert await w.rows("SHOW DATABASES") == [["public"]]

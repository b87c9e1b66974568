"""Views: kept by metasrv, read through the regions of the tables below them, and listed beside tables."""

from pathlib import Path
from typing import Any

import pytest

from groundwork.core.database import View
from tests.integration.frontend.harness import cluster
from tests.integration.postgres.harness import connected, rows

MADE = """
CREATE TABLE cpu (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v DOUBLE) PARTITION BY HASH (host) PARTITIONS 4;
INSERT INTO cpu VALUES ('a', 1, 1), ('a', 2, 3), ('b', 2, 5);
CREATE VIEW busy AS SELECT * FROM cpu WHERE ts > 1;
CREATE VIEW hosts (name, most) AS SELECT host, max(v) FROM busy GROUP BY host -- of each the highest
"""


async def test_views(tmp_path: Path) -> None:
    """A view of a view reads only the regions that it needs, from any database, with what is there when it is read."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.sql(MADE)).status_code == 200
        assert await w.rows("SELECT * FROM hosts ORDER BY name") == [["a", 3.0], ["b", 5.0]]
        explained = await w.rows("EXPLAIN SELECT v FROM busy WHERE host = 'a'")
        assert explained[0][1].startswith("public.cpu: 1 of 4 regions; columns host, ts, v; times from 2000000 ")
        elsewhere = """CREATE DATABASE other; USE other; CREATE TABLE cpu (ts TIMESTAMP TIME INDEX);
                INSERT INTO public.cpu VALUES ('c', 3, 7);
                CREATE VIEW top AS SELECT name FROM public.hosts WHERE most > 3;
                SELECT count(*) FROM cpu, top JOIN public.busy ON name = host"""
        assert await w.rows(elsewhere) == [[0]]
        assert await w.rows("SELECT * FROM other.top ORDER BY name") == [["b"], ["c"]]
        dotted = 'CREATE DATABASE "other.b"; CREATE VIEW "other.b"."c.d" AS SELECT 7; SELECT * FROM "other.b"."c.d"'
        assert await w.rows(dotted) == [[7]]
        assert await w.rows("SHOW TABLES") == [["busy"], ["cpu"], ["hosts"]]
        assert await w.rows("SHOW VIEWS LIKE 'h%'") == [["hosts"]]
        assert [row[:2] for row in await w.rows("DESC hosts")] == [["name", "String"], ["most", "Float64"]]
        told = """SELECT t.table_name, v.view_definition FROM information_schema.tables t
                JOIN information_schema.views v ON t.table_name = v.table_name WHERE t.table_type = 'VIEW' LIMIT 1"""
        assert len(await w.rows(told)) == 1
        ((_, statement),) = await w.rows("SHOW CREATE VIEW hosts")
        assert (await w.sql(f"DROP VIEW hosts; {statement}")).status_code == 200
        assert await w.rows("SELECT count(*) FROM hosts") == [[3]]


async def test_what_cannot_be_a_view(tmp_path: Path) -> None:
    """A name has one meaning, a view does not read itself, and one whose table is gone says which that was."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.sql(MADE)).status_code == 200
        for sql, code, why in (
            ("CREATE VIEW cpu AS SELECT 1", 4000, "a table 'cpu' already"),
            ("CREATE VIEW busy AS SELECT 1", 4000, "a view 'busy' already"),
            ("CREATE TABLE busy (ts TIMESTAMP TIME INDEX)", 1004, "is a view"),
            ("CREATE OR REPLACE VIEW busy AS SELECT * FROM hosts", 1004, "would read itself"),
            ("CREATE VIEW v AS SELECT * FROM nothing", 4001, "nothing"),
            ("CREATE VIEW v AS SELECT wrong FROM cpu", 4002, "wrong"),
            ("INSERT INTO busy VALUES ('a', 1, 1)", 1004, "busy is a view"),
            ("DROP TABLE busy", 1004, "busy is a view"),
            ("DROP VIEW nothing", 4001, "nothing"),
            ("SHOW CREATE VIEW cpu", 4001, "cpu"),
        ):
            answer = await w.sql(sql)
            assert (answer.status_code, answer.json()["code"]) == (400, code), answer.text
            assert why in answer.json()["error"]
        line = await w.write("busy v=1 1\ncpu,host=z v=1 1")
        assert line.status_code == 400 and "is a view" in line.text
        assert (await w.sql("CREATE VIEW IF NOT EXISTS busy AS SELECT 1; DROP TABLE cpu")).status_code == 200
        gone = await w.sql("SELECT * FROM hosts")
        assert (gone.status_code, gone.json()["code"]) == (400, 4001) and "cpu" in gone.json()["error"]


@pytest.mark.slow
async def test_tools_see_views(tmp_path: Path) -> None:
    """Over the PostgreSQL protocol: their kind, and their columns."""
    async with connected(tmp_path) as (found, client, _):
        assert (await found.world.sql("DROP TABLE cpu;" + MADE)).status_code == 200
        columns = """SELECT relname, attname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
                WHERE relkind = 'v' AND relname = 'hosts' ORDER BY attnum"""
        assert await rows(client, columns) == [("hosts", "name"), ("hosts", "most")]
        kinds = "SELECT table_name, table_type FROM information_schema.tables ORDER BY table_name"
        assert await rows(client, kinds) == [("busy", "VIEW"), ("cpu", "BASE TABLE"), ("hosts", "VIEW")]
        assert await rows(client, "SELECT most FROM hosts WHERE name = 'b'") == [(5.0,)]
        both = """SELECT h.name, t.table_type FROM hosts h
                JOIN information_schema.tables t ON t.table_name = 'hosts' WHERE h.most > 3"""
        assert await rows(client, both) == [("b", "VIEW")]


async def test_names_in_a_view_keep_their_meaning(tmp_path: Path) -> None:
    """That of a WITH in capitals was taken for a table's. Names for the columns of * would shift with the table."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write("t,host=a v=1 1\nt,host=b v=2 2")).status_code == 204
        made = "CREATE VIEW v AS WITH T AS (SELECT * FROM t WHERE host = 'b') SELECT count(*) FROM t; SELECT * FROM v"
        assert await w.rows(made) == [[1]]
        for shifts in ("w (a, b, c) AS SELECT * FROM t", "w AS SELECT b FROM t AS u (a, b, c)"):
            assert "name each one" in (await w.sql(f"CREATE VIEW {shifts}")).text
        fixed = "CREATE VIEW w (a) AS SELECT * FROM (SELECT max(v) FROM t) AS u; SELECT a FROM w"
        assert await w.rows(fixed) == [[2]]


async def test_a_view_as_an_older_release_kept_it(tmp_path: Path) -> None:
    """With its comments and E'...', which are written anew before its bounds are."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = "CREATE TABLE t (ts TIMESTAMP TIME INDEX, s STRING); INSERT INTO t VALUES (1000, 'a'), (2000, 'b')"
        assert (await w.sql(made)).status_code == 200
        query = "SELECT s FROM public.t WHERE s <> E'c' /* a remark */ AND ts >= '1970-01-01 00:00:01.0005'"
        await w.frontend.routes.create_view(View("old", query, ()))
        assert await w.rows("SELECT * FROM old") == [["b"]]


@pytest.mark.slow
async def test_subqueries_are_checked_once_all_is_known(tmp_path: Path) -> None:
    """P1: the DELETE removed rows that it did not name. Views, and what ALIGN means, are learnt while planning."""
    async with cluster(tmp_path) as c:
        w = c.world
        await w.sql(MADE)
        for sql, why in (
            ("DELETE FROM cpu WHERE NOT EXISTS (SELECT count(*) FROM hosts WHERE most = v)", "the outer column v"),
            ("SELECT v FROM cpu WHERE v NOT IN (SELECT v FROM nothing)", "Table not found"),
            ("SELECT v FROM cpu WHERE v IN (SELECT 1 +)", "ParserError"),
        ):
            assert why in (await w.sql(sql)).text
        assert await w.rows("SELECT v FROM cpu WHERE v NOT IN (SELECT v FROM busy)") == [[1.0]]
        assert await w.rows("SELECT max(v) RANGE '1s' FROM cpu WHERE v < (SELECT 4) ALIGN '1s'") == [[3.0]]
        tables = """SELECT table_name FROM information_schema.tables WHERE table_schema = 'public'
                AND table_name NOT IN (SELECT table_name FROM information_schema.views)"""
        assert await w.rows(tables) == [["cpu"]]


@pytest.mark.slow
async def test_a_column_in_a_subquery_stays_with_its_table(tmp_path: Path) -> None:
    """Once it was renamed it meant that of the outer table. The view had all rows then, and a DELETE took them."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (
            await w.write("cpu,host=a v=1 1\ncpu,host=b v=1 1\nretired,host=a n=1 1\nspare,name=a n=1 1")
        ).is_success
        made = """CREATE VIEW old AS SELECT host FROM cpu c WHERE EXISTS (SELECT 1 FROM retired WHERE host = c.host);
            CREATE VIEW used AS SELECT host FROM cpu WHERE NOT EXISTS (SELECT 1 FROM spare WHERE name = host)"""
        assert (await w.sql(made)).status_code == 200
        assert (await w.rows("SELECT * FROM old"), await w.rows("SELECT * FROM used")) == ([["a"]], [["b"]])
        assert (await w.write("spare,name=x,host=y n=1 2")).is_success
        assert await w.rows("SELECT * FROM used") == [["b"]]
        assert (await w.sql("ALTER TABLE retired RENAME COLUMN host TO name")).status_code == 200
        refused = await w.sql("DELETE FROM cpu WHERE host IN (SELECT host FROM old)")
        assert (refused.status_code, "retired.host" in refused.text) == (400, True), refused.text

        assert (await w.write("cpu,host=a v=1 1", params={"db": "archive"})).is_success
        made = "SELECT host FROM cpu WHERE EXISTS (SELECT 1 FROM archive.cpu WHERE host = public.cpu.host)"
        assert await w.rows(f"CREATE VIEW kept AS {made}; SELECT * FROM kept") == [["a"]]
        assert (await w.sql("ALTER TABLE archive.cpu RENAME COLUMN host TO name")).status_code == 200
        assert (await w.sql("SELECT * FROM kept")).status_code == 400


async def test_a_view_that_is_heard_of_while_metasrv_is_asked_is_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The SELECT was refused with the words that a view "can be read and dropped, no more"."""
    async with cluster(tmp_path) as c:
        w, refresh = c.world, c.world.frontend.routes.refresh

        async def overtaken(*asked: Any, **options: Any) -> Any:
            found = await refresh(*asked, **options)
            assert (await w.sql("CREATE VIEW late AS SELECT 1 AS one")).is_success
            return found

        monkeypatch.setattr(w.frontend.routes, "refresh", overtaken)
        assert await w.rows("SELECT one FROM late") == [[1]]

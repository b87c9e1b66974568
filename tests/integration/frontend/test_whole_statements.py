"""A statement that destroys something is read to its end, or refused. Each of these took rows that it did not name."""

from pathlib import Path

import pytest

from tests.integration.frontend.harness import cluster

MADE = """CREATE TABLE {0}.r (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, ok BOOLEAN);
    INSERT INTO {0}.r VALUES ('a', 1, true), ('b', 2, false), ('c', 3, true), ('d', 4, NULL)"""
REFUSED = (
    ("DROP DATABASE old.lab", "has quotes"),
    ("DROP SCHEMA lab", "CASCADE"),
    ("DROP DATABASE lab RESTRICT", "CASCADE"),
    ("DROP TEMPORARY TABLE IF EXISTS r", "TEMPORARY in DROP"),
    ("DROP TABLE r RESTRICT", "RESTRICT, which keeps what a view reads"),
    ("DROP TABLE r ON lab", "ON in DROP"),
    ('DROP TABLE "".r', "name is NAME"),
    ("DROP TABLE :r", "is a variable"),
    ("DROP DATABASE @lab", "is a variable"),
    ("ALTER TABLE r DROP COLUMN @ok", "is a variable"),
    ("ALTER TABLE r ADD COLUMN fine BOOLEAN AFTER ts", "a new column is the last one"),
    ("DELETE FROM r WHERE var_map(1) = 1", "too few arguments"),
    ("DROP VIEW v, other", "not found"),
    ("DELETE FROM r BEFORE (TIMESTAMP => '1960-01-01')", "name is NAME"),
    ("DELETE FROM r WHERE EXISTS (SELECT 1 FROM r u WHERE u.host = r.host LIMIT 1 OFFSET 1)", "OFFSET within EXISTS"),
    ("DELETE FROM r WHERE EXISTS (SELECT 1 FROM r u WHERE u.host = r.host LIMIT 1, 1)", "OFFSET within EXISTS"),
    ("DELETE FROM r WHERE true NOT IN (SELECT ok FROM r)", "a constant before NOT IN"),
    ("DELETE FROM r WHERE 1 IN (SELECT rank() OVER (ORDER BY ts) FROM r u WHERE u.host = r.host)", "has a window"),
    ("DELETE FROM r WHERE host IN (WITH gone AS (DELETE FROM r) SELECT 'a')", "a query"),
    ("DELETE FROM r WHERE (host, ok) IS NOT NULL", "of a row"),
    ("DELETE FROM r WHERE length(host) >> 1 & 1 = 1", "write brackets"),
    ("DELETE FROM r WHERE 1 IN (CASE WHEN ok THEN 1 END, 2)", "list of IN"),
    ("SELECT 1 FROM r WHERE ok IS DISTINCT FROM true AND ARRAY[host] @> ARRAY['b']", "not supported in this query"),
    ("DELETE FROM r WHERE host LIKE 'a' IS DISTINCT FROM true AND host = 'b'", "in brackets"),
    ("CREATE TABLE archive LIKE r WITH (ttl = 'forever')", "LIKE with other clauses"),
    ("CREATE TABLE fine (ts TIMESTAMP(Nanosecond) TIME INDEX)", "0, 3, 6 or 9"),
)


@pytest.mark.slow
async def test_what_would_be_passed_over_is_refused(tmp_path: Path) -> None:
    """And nothing is changed."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = f"CREATE DATABASE lab; {MADE.format('lab')}; {MADE.format('public')}; CREATE VIEW v AS SELECT * FROM r"
        assert (await w.sql(made)).status_code == 200
        for sql, why in REFUSED:
            answer = await w.sql(sql)
            assert (answer.status_code, why in answer.text) == (400, True), (sql, answer.text)
        assert [await w.rows(f"SELECT count(*) FROM {name}") for name in ("v", "lab.r")] == [[[4]]] * 2
        assert (await w.sql("CREATE SCHEMA empty; DROP SCHEMA empty; DROP SCHEMA lab CASCADE")).status_code == 200
        assert await w.rows("SHOW DATABASES") == [["public"]]


async def test_all_of_a_statement_counts(tmp_path: Path) -> None:
    """What follows IS DISTINCT FROM or a carriage return, the header that names a database, and VALUES in a query."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.sql(f"CREATE DATABASE lab; {MADE.format('lab')}; {MADE.format('public')}")).status_code == 200
        await w.http.post("/v1/sql", data={"sql": "TRUNCATE r"}, headers={"x-greptime-db-name": "lab"})
        assert await w.rows("SELECT count(*) FROM lab.r") == [[0]]
        await w.sql("DELETE FROM r WHERE ok IS DISTINCT FROM true AND host ~ '^b'")
        await w.sql("DELETE FROM r WHERE host > '' -- only a\r AND host IN ('a', '\r')")
        assert await w.rows("SELECT host FROM r ORDER BY 1") == [["c"], ["d"]]
        wide = "CREATE TABLE f (ts TIMESTAMP TIME INDEX, v FLOAT(53)); INSERT INTO f VALUES (1, 1234567.891)"
        assert await w.rows(f"{wide}; SELECT v FROM f") == [[1_234_567.891]]
        both = "INSERT INTO f (ts) SELECT 2 UNION ALL VALUES (3); SELECT ts FROM f ORDER BY 1"
        assert await w.rows(both) == [[1], [2], [3]]


async def test_a_deletion_by_all_of_its_own_table(tmp_path: Path) -> None:
    """It deleted every row."""
    async with cluster(tmp_path) as c:
        last = "SELECT host FROM r WHERE ts >= ALL (SELECT ts FROM r)"
        await c.world.sql(f"{MADE.format('public')}; DELETE FROM r WHERE host IN ({last})")
        assert await c.world.rows("SELECT host FROM r ORDER BY 1") == [["a"], ["b"], ["c"]]


async def test_a_deletion_with_a_named_query(tmp_path: Path) -> None:
    """It ended the connection."""
    async with cluster(tmp_path) as c:
        named = "WITH gone AS (SELECT 'b' AS host UNION SELECT 'c') SELECT host FROM gone"
        await c.world.sql(f"{MADE.format('public')}; DELETE FROM r WHERE host IN ({named})")
        assert await c.world.rows("SELECT host FROM r ORDER BY 1") == [["a"], ["d"]]


async def test_a_write_may_repeat_what_means_nothing_here(tmp_path: Path) -> None:
    """It was refused with 400, for which a writer throws its rows away."""
    async with cluster(tmp_path) as c:
        for path in ("/api/v2/write?org=a&org=b&bucket=lab", "/write?extra_label=a=1&extra_label=b=2"):
            assert (await c.world.write("m v=1 1", path)).status_code == 204


async def test_no_part_of_a_form_is_left_out(tmp_path: Path) -> None:
    """`curl -d` sends an & as it is, and a second `-d sql=...` as a second field."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.sql(f"CREATE DATABASE r; {MADE.format('public')}")).status_code == 200
        for path, form, why in (
            ("/v1/sql", "sql=DELETE FROM r WHERE ok && host = 'a'", "%26"),
            ("/v1/sql", "sql=DROP DATABASE r&d", "%26"),
            ("/v1/sql", "sql=CREATE TABLE kept AS SELECT * FROM r&sql=TRUNCATE r", "twice"),
            ("/v1/sql?db=lab", "db=public&sql=TRUNCATE r", "twice"),
            ("/write?db=r&db=lab", "cpu v=1", "twice"),
            ("/query", "q=DROP DATABASE r&d", "%26"),
            ("/v1/sql?sql=DELETE+FROM+r+WHERE+ok+&&+host+=+'a'", "", "%26"),
            ("/query?q=DROP+DATABASE+r&d", "", "%26"),
            ("/query?q=CREATE+DATABASE+kept", "q=DROP DATABASE r", "twice"),
        ):
            answer = await w.http.post(path, content=form)
            assert (answer.status_code, why in answer.text) == (400, True), (form, answer.text)
        assert (await w.http.post("/query?pretty&db=r", content="db=r&rp=&q=SHOW MEASUREMENTS&")).status_code == 200
        assert (await w.http.post("/query?q=SHOW+DATABASES", json={})).status_code == 200, "that body is no form"
        assert await w.rows("SELECT count(*) FROM r") == [[4]]
        assert await w.rows("SHOW DATABASES") == [["public"], ["r"]]


async def test_an_alias_may_begin_with_an_at_sign(tmp_path: Path) -> None:
    """The engine takes it for a name. A view that had one could not be read in another zone any more."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write("m v=1 1")).status_code == 204
        assert (await w.sql("CREATE VIEW logs AS SELECT greptime_timestamp AS @timestamp FROM m")).is_success
        for sql in ("SELECT * FROM logs", "SELECT l.@timestamp::date FROM logs l"):
            answer = await w.http.post("/v1/sql", data={"sql": sql}, headers={"x-greptime-timezone": "Europe/Berlin"})
            assert answer.is_success, answer.text


async def test_a_tag_that_is_not_null_refuses_rows_without_it(tmp_path: Path) -> None:
    """The words were passed over. So rows whose tag had gone missing replaced one another."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = "CREATE TABLE t (host STRING NOT NULL, ts TIMESTAMP TIME INDEX, v DOUBLE, PRIMARY KEY (host))"
        assert (await w.sql(made)).status_code == 200
        for rows in ("VALUES (NULL, 1, 1)", "(ts, v) VALUES (1, 1)", "SELECT nullif('a', 'a'), 1, 1"):
            assert "'host' is NOT NULL" in (await w.sql(f"INSERT INTO t {rows}")).text
        assert '"host" STRING NOT NULL' in (await w.rows("SHOW CREATE TABLE t"))[0][1]
        assert (await w.write("t v=1 1000000")).status_code == 204  # it holds for SQL alone
        assert await w.rows("SELECT host, v FROM t") == [[None, 1.0]]
        assert (await w.sql("DELETE FROM t WHERE host IS NULL")).status_code == 200
        assert await w.rows("SELECT host, v FROM t") == []

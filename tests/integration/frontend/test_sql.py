"""SQL as people write it, from the statement to the rows that a real datanode gives back."""

from pathlib import Path

import pytest

from tests.integration.frontend.harness import cluster

EVERY_TYPE = """
CREATE TABLE every_type (
  ts TIMESTAMP(9) TIME INDEX, host STRING PRIMARY KEY, t TINYINT, s SMALLINT, i INT, b BIGINT, ut TINYINT UNSIGNED,
  us SMALLINT UNSIGNED, ui INT UNSIGNED, ub BIGINT UNSIGNED, f FLOAT, d DOUBLE, c DECIMAL(10, 2), day DATE,
  seen TIMESTAMP(3), raw BINARY, doc JSON, ok BOOLEAN DEFAULT TRUE, note STRING NOT NULL DEFAULT 'none',
)"""


async def test_every_type_is_read_back_as_it_was_written(tmp_path: Path) -> None:
    """Values, expressions, defaults and nulls; once more through INSERT ... SELECT, into columns of other types."""
    async with cluster(tmp_path) as c:
        w = c.world
        for statement in (
            EVERY_TYPE,
            "INSERT INTO every_type VALUES (5, 'a', -128, -32768, 1, 9223372036854775807, 255, 65535, 4294967295, "
            "18446744073709551615, 1.5, 0.1, 12.34, '2024-02-29', '2024-02-29 12:00:00+02:00', "
            """'\\x00ff', '{"a": 1}', DEFAULT, DEFAULT)""",
            "INSERT INTO every_type (ts, host, i, d, seen, ok) VALUES (1 + 5, upper('b'), 10 / 2, sqrt(16), "
            "to_timestamp_millis(7), NULL)",
            "CREATE TABLE narrow (ts TIMESTAMP(9) TIME INDEX, host STRING PRIMARY KEY, i SMALLINT, seen STRING)",
            "INSERT INTO narrow SELECT ts, host, i, ts AS again FROM every_type",
        ):
            answer = await w.sql(statement)
            assert answer.status_code == 200, answer.text
        assert await w.rows("SELECT * FROM every_type WHERE host = 'a'") == [
            [5, "a", -128, -32768, 1, 9223372036854775807, 255, 65535, 4294967295, 18446744073709551615, 1.5, 0.1,
             "12.34", "2024-02-29", 1709200800000, "00ff", '{"a": 1}', True, "none"],
        ]  # fmt: skip
        assert await w.rows("SELECT ts, i, d, seen, ok, note, t FROM every_type WHERE host = 'B'") == [
            [6, 5, 4.0, 7, None, "none", None]
        ]
        assert await w.rows("SELECT * FROM narrow ORDER BY ts") == [
            [5, "a", 1, "1970-01-01 00:00:00.000000005"], [6, "B", 5, "1970-01-01 00:00:00.000000006"],
        ]  # fmt: skip
        refused = await w.sql("INSERT INTO narrow SELECT ts, host, ub, '' FROM every_type")
        assert (refused.status_code, refused.json()["code"]) == (400, 1004), refused.text
        refused = await w.sql("SELECT 10 / (i - 1) FROM every_type")  # at a datanode: that it can be read is no doubt
        assert refused.status_code == 400 and "Divide by zero" in refused.text, refused.text


@pytest.mark.slow
async def test_the_time_zone_of_a_session(tmp_path: Path) -> None:
    """Text without a zone is of the client's, in an INSERT and in a query; so are the days that rows are put into."""
    async with cluster(tmp_path) as c:
        shanghai = {"x-greptime-timezone": "Asia/Shanghai"}
        text = """CREATE TABLE t (ts TIMESTAMP(9) TIME INDEX);
                INSERT INTO t VALUES ('2024-01-01 07:59:59'), ('2024-01-01 08:00:00'), ('2024-01-01T00:00:01Z');
                SELECT ts FROM t WHERE ts >= '2024-01-01 08:00:00' ORDER BY ts;
                SELECT date_trunc('day', ts) AS day, count(*) FROM t GROUP BY day"""
        answer = await c.world.http.post("/v1/sql", data={"sql": text}, headers=shanghai)
        assert answer.status_code == 200, answer.text
        second = 1_000_000_000
        noon = 1_704_067_200 * second
        assert answer.json()["output"][2]["records"]["rows"] == [[noon], [noon + second]]
        assert answer.json()["output"][3]["records"]["rows"] == [[noon - 8 * 3600 * second, 3]]
        assert len(await c.world.rows("SELECT date_trunc('day', ts) AS day FROM t GROUP BY day")) == 2
        since_1970 = """SET time_zone = 'Asia/Shanghai'; INSERT INTO t VALUES (from_unixtime(1704067202));
                SELECT ts FROM t WHERE ts > from_unixtime(1704067200) ORDER BY ts"""
        assert await c.world.rows(since_1970) == [[noon + second], [noon + 2 * second]]
        wrong = await c.world.http.post(
            "/v1/sql", data={"sql": "SELECT now()"}, headers={"x-greptime-timezone": "Mars"}
        )
        assert (wrong.status_code, "Mars" in wrong.json()["error"]) == (400, True), wrong.text


@pytest.mark.slow
async def test_what_is_there_can_be_asked(tmp_path: Path) -> None:
    """SHOW, USE, a table like another, information_schema joined with a table, and what EXPLAIN says is read."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = """CREATE TABLE cpu (host STRING PRIMARY KEY, ts TIMESTAMP(9) TIME INDEX, v DOUBLE DEFAULT 1
                COMMENT 'load') PARTITION BY HASH (host) PARTITIONS 4;
                CREATE TABLE memory LIKE cpu; INSERT INTO cpu (host, ts) VALUES ('a', 5)"""
        assert (await w.sql(made)).status_code == 200
        ((name, statement),) = await w.rows("SHOW CREATE TABLE memory")
        assert name == "memory"
        assert (await w.sql(f"DROP TABLE memory; {statement}")).status_code == 200
        assert await w.rows("SHOW CREATE TABLE memory") == [[name, statement]]
        assert await w.rows("SHOW COLUMNS FROM cpu LIKE 'v%'") == [["v", "Float64", "YES", "", "1", "load"]]
        asked = """SELECT c.host, s.column_name, p.regions FROM cpu c JOIN information_schema.columns s ON true
                JOIN (SELECT table_name, count(*) AS regions FROM information_schema.partitions GROUP BY table_name) p
                ON p.table_name = s.table_name WHERE s.table_name = 'cpu' AND s.semantic_type = 'TAG'"""
        assert await w.rows(asked) == [["a", "host", 4]]
        assert await w.rows("USE information_schema; SELECT node_id, regions FROM cluster_info") == [["dn-1", 8]]
        assert await w.rows("SELECT DISTINCT status FROM information_schema.region_peers") == [["SERVING"]]
        assert await w.rows("SET time_zone = '+01:00'; SELECT to_char(to_timestamp_seconds(0), '%H')") == [["01"]]
        explained = await w.rows("EXPLAIN ANALYZE SELECT v FROM cpu WHERE host = 'a'")
        assert explained[0][1].startswith("public.cpu: 1 of 4 regions; columns host, v; ")
        assert "  dn-1 answered for 1 of them within " in explained[0][1] and " ms there, of these " in explained[0][1]
        assert "output_rows=1" in explained[1][1]
        explained = await w.rows("EXPLAIN SELECT host, avg(v) FROM cpu GROUP BY host")
        assert "in each region: Aggregate: groupBy=[[rows_56.host" in explained[0][1]
        assert "sum(rows_56.v)" in explained[0][1] and "count(rows_56.v)" in explained[0][1]
        assert (await w.sql("USE nowhere")).status_code == 400
        ranged = "SELECT host, count(v) RANGE '1d' AS n FROM cpu ALIGN '1d' ORDER BY host"
        assert await w.rows(ranged) == await w.rows("SELECT host, count(v) FROM cpu GROUP BY host ORDER BY host")
        assert "in each region: Aggregate: groupBy=" in (await w.rows(f"EXPLAIN {ranged}"))[0][1]
        refused = (await w.sql("SELECT ts, avg(v) RANGE '5s' FROM cpu c ALIGN '5s'")).json()
        assert (refused["code"], "reads one table" in refused["error"]) == (1001, True)


@pytest.mark.slow
async def test_partitions_that_are_ranges(tmp_path: Path) -> None:
    """Rows written by SQL and by line protocol are where the ranges say, and a query reads only the ranges it names."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = await w.sql("""CREATE TABLE cpu (host STRING PRIMARY KEY, ts TIMESTAMP(9) TIME INDEX, v DOUBLE)
                PARTITION ON COLUMNS (host) (host < 'g', host >= 'g' AND host < 'p', host >= 'p');
                INSERT INTO cpu VALUES ('a', 1, 1), ('g', 1, 2), ('z', 1, 3)""")
        assert made.status_code == 200, made.text
        assert (await w.write("cpu,host=fox v=4 2\ncpu,host=g v=5 2\ncpu v=6 2")).status_code == 204
        assert await w.rows("SELECT v FROM cpu WHERE host < 'g' ORDER BY v") == [[1.0], [4.0]]
        assert await w.rows("SELECT v FROM cpu WHERE host = 'g' ORDER BY v") == [[2.0], [5.0]]
        assert await w.rows("SELECT v FROM cpu WHERE host IS NULL") == [[6.0]]
        assert await w.rows("SELECT count(*) FROM cpu") == [[6]]
        explained = await w.rows("EXPLAIN SELECT v FROM cpu WHERE host < 'g'")
        assert explained[0][1].startswith("public.cpu: 1 of 3 regions; ")
        told = "SELECT partition_method, partition_expression FROM information_schema.partitions"
        assert (await w.rows(told))[1] == ["RANGE", "\"host\" >= 'g' AND \"host\" < 'p'"]
        statement = (await w.rows("SHOW CREATE TABLE cpu"))[0][1]
        assert (await w.sql(f"DROP TABLE cpu; {statement}; CREATE TABLE gpu LIKE cpu")).status_code == 200
        assert (await w.rows("SHOW CREATE TABLE gpu"))[0][1] == statement.replace("cpu", "gpu")


@pytest.mark.slow
async def test_a_table_from_a_query(tmp_path: Path) -> None:
    """Its columns are those of the query; no row replaces another, and a table that cannot get its rows is not made."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = await w.sql("""CREATE TABLE cpu (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v DOUBLE, n INT);
                INSERT INTO cpu VALUES ('a', 1, 1, 7), ('a', 2, 3, 7), ('b', 2, 5, 8);
                CREATE TABLE hourly WITH (ttl = '99y') AS
                    SELECT host, date_trunc('hour', ts) AS hour, avg(v) AS v, count(*) FROM cpu GROUP BY host, hour""")
        assert made.status_code == 200 and made.json()["output"][2] == {"affectedrows": 2}, made.text
        assert await w.rows("SELECT * FROM hourly ORDER BY host") == [["a", 0, 2.0, 2], ["b", 0, 5.0, 1]]
        keys = [row[0] for row in await w.rows("DESC hourly") if row[2] == "PRI"]
        assert keys == ["host", "hour"]
        assert await w.rows("CREATE TABLE IF NOT EXISTS hourly AS SELECT 1; SELECT count(*) FROM hourly") == [[2]]
        refused = await w.sql("CREATE TABLE few AS SELECT ts, n FROM cpu")
        assert refused.status_code == 400 and "PRIMARY KEY" in refused.json()["error"], refused.text
        assert (await w.sql("DESC few")).status_code == 400
        named = "CREATE TABLE few (PRIMARY KEY (n), TIME INDEX (ts)) AS SELECT ts, n FROM cpu; SELECT * FROM few"
        assert sorted(await w.rows(named)) == [[1, 7], [2, 7], [2, 8]]
        typed = "CREATE TABLE one (at TIMESTAMP(9) TIME INDEX, n TINYINT) AS SELECT ts, n FROM cpu WHERE host = 'b'"
        assert await w.rows(f"{typed}; SELECT * FROM one") == [[2_000_000, 8]]


@pytest.mark.slow
async def test_databases_deletes_and_milliseconds(tmp_path: Path) -> None:
    """Two databases have a table of one name; rows go by condition; times are milliseconds where nobody says more."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = """CREATE DATABASE metrics; CREATE TABLE metrics.t (id BIGINT PRIMARY KEY, ts TIMESTAMP TIME INDEX);
                CREATE TABLE t (id BIGINT PRIMARY KEY, ts TIMESTAMP TIME INDEX, v INT);
                INSERT INTO t VALUES (1, 1700000000000, 1), (2, 1700000000000, 2), (2, 1700000000001, 3);
                USE metrics; INSERT INTO t VALUES (9, 5); ALTER TABLE t ADD COLUMN note STRING"""
        answer = await w.sql(made)
        assert answer.status_code == 200, answer.text
        assert await w.rows("SELECT * FROM t", db="metrics") == [[9, 5, None]]
        both = "SELECT a.id, b.id FROM t a JOIN metrics.t b ON a.ts > b.ts WHERE a.id = 1"
        assert await w.rows(both) == [[1, 9]]
        assert await w.rows("SELECT v FROM t WHERE ts > 1700000000000") == [[3]]
        assert await w.rows("SELECT count(*) FROM t WHERE ts BETWEEN '2023-11-14 22:13' AND '2023-11-14 22:14'") == [
            [3]
        ]
        finer = "ts >= '2023-11-14 22:13:20.0015'"  # half a millisecond behind the last row
        assert (await w.sql(f"DELETE FROM t WHERE {finer}")).json()["output"] == [{"affectedrows": 0}]
        assert await w.rows("SELECT (row_number() OVER () - 2) / 2 FROM t LIMIT 1") == [[0]]  # it is rewritten
        whole = "SELECT v FROM late WHERE v <= (SELECT max(v) FROM t)"  # which is not cut into parts
        assert await w.rows(f"CREATE VIEW late AS SELECT v FROM t WHERE {finer}; {whole}") == []
        assert finer in (await w.rows("SHOW CREATE VIEW late"))[0][1]
        assert (await w.sql("DELETE FROM t WHERE id = 2 AND v < 3")).json()["output"] == [{"affectedrows": 1}]
        assert await w.rows("SELECT id, ts, v FROM t ORDER BY ts") == [[1, 1700000000000, 1], [2, 1700000000001, 3]]
        assert (await w.write("t,id=01 v=5i 1700000000002000000\nRooms v=1 1")).status_code == 204
        assert 'there is "Rooms"' in (await w.sql("SELECT * FROM Rooms")).json()["error"]
        assert await w.rows("SELECT v FROM t WHERE id = 1 ORDER BY ts") == [[1], [5]]
        far = await w.sql(f"INSERT INTO t (id, ts) SELECT 1, {2**63 - 1}")
        assert far.status_code == 400 and "too far from 1970" in far.text, far.text
        assert (await w.sql("TRUNCATE t")).json()["output"] == [{"affectedrows": 3}]
        assert await w.rows("SELECT count(*) FROM t") == [[0]]
        changed = """ALTER TABLE t MODIFY COLUMN v BIGINT; ALTER TABLE t RENAME COLUMN v TO w;
                ALTER TABLE t SET 'ttl' = '9y';
                INSERT INTO t VALUES (3, now(), 9000000000); SELECT id, w FROM t WHERE id = 3"""
        assert await w.rows(changed) == [[3, 9_000_000_000]]
        assert (await w.sql("ALTER TABLE t DROP COLUMN IF EXISTS nothing")).status_code == 200
        assert (await w.sql("ALTER TABLE t DROP COLUMN IF EXISTS nothing, DROP COLUMN w")).status_code == 200
        assert [row[0] for row in await w.rows("DESC t")] == ["id", "ts"]
        assert (await w.sql("DROP DATABASE metrics")).status_code == 200
        assert await w.rows("SHOW DATABASES") == [["public"]]


@pytest.mark.slow
async def test_a_renamed_table(tmp_path: Path) -> None:
    """It keeps its rows and takes writes under the new name; the old one is unknown to SQL, and free again."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = """CREATE TABLE cpu (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v DOUBLE);
                CREATE VIEW busy AS SELECT 1"""
        assert (await w.sql(made)).status_code == 200
        assert (await w.write("cpu,host=a v=1 1000000")).status_code == 204
        for sql, code in (
            ("ALTER TABLE cpu RENAME TO cpu", 4000),
            ("ALTER TABLE cpu RENAME TO busy", 1004),
            ("ALTER TABLE nothing RENAME TO cpu", 4001),
        ):
            answer = await w.sql(sql)
            assert (answer.status_code, answer.json()["code"]) == (400, code), answer.text
        assert await w.rows("ALTER TABLE cpu RENAME TO old; INSERT INTO old VALUES ('b', 2, 2); SELECT v FROM old") == [
            [1.0],
            [2.0],
        ]
        gone = await w.sql("INSERT INTO cpu VALUES ('c', 3, 3)")
        assert (gone.status_code, gone.json()["code"]) == (400, 4001), gone.text
        assert (await w.write("cpu,host=z v=9 9000000")).status_code == 204
        assert await w.rows("SELECT host FROM cpu") == [["z"]]
        assert await w.rows("SHOW TABLES") == [["busy"], ["cpu"], ["old"]]


@pytest.mark.slow
async def test_words_of_other_databases(tmp_path: Path) -> None:
    """What people type first who come from TimescaleDB, PostgreSQL or MySQL."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = """CREATE TABLE t (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v DOUBLE NOT NULL);
                INSERT INTO t VALUES
                  ('a', '2024-01-03 10:01:00', 1), ('a', '2024-01-03 10:04:00', 2), ('a', '2024-01-08', 3)"""
        assert (await w.sql(made)).status_code == 200
        for width, days in (("5 minutes", 2), ("1 week", 2), ("1 month", 1)):
            found = await w.rows(f"SELECT time_bucket('{width}', ts) AS b, sum(v) FROM t GROUP BY b ORDER BY b")
            assert len(found) == days, found
        monday = await w.rows("SELECT CAST(time_bucket('1 week', ts) AS STRING) FROM t WHERE v = 1")
        assert monday[0][0].startswith("2024-01-01")
        assert await w.rows("SELECT EXISTS (SELECT 1 FROM t WHERE v > 2), EXISTS (SELECT * FROM t WHERE v > 3)") == [
            [True, False]
        ]
        both = await w.sql("SELECT current_database(), database()")
        assert both.json()["output"][0]["records"]["rows"] == [["public", "public"]], both.text
        assert both.json()["output"][0]["records"]["schema"]["column_schemas"][0]["name"] == "current_database"
        assert await w.rows("SHOW INDEX FROM t") == [["t", 0, "PRIMARY", 1, "host"], ["t", 0, "PRIMARY", 2, "ts"]]
        assert await w.rows("SHOW VARIABLES LIKE 'time%'") == [["time_zone", "UTC"]]
        assert await w.rows("SHOW STATUS LIKE 'Up%'") == []
        (region,) = await w.rows("SHOW REGIONS FROM t")
        assert (region[0], *region[2:]) == ("t", "dn-1", "Yes")
        again = "CREATE TABLE u LIKE t; INSERT INTO u SELECT * FROM t; SELECT count(*) FROM u"
        assert await w.rows(again) == [[3]]
        twice = "INSERT INTO u (host, ts, v) SELECT host, 1, 1 FROM t WHERE v = 3; SELECT v, v FROM u WHERE ts < 2"
        assert await w.rows(twice) == [[1, 1]]
        assert await w.rows("SELECT max(ts) - min(ts) > INTERVAL '1 day' FROM t") == [[True]]

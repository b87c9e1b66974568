"""Answers that the engine alone would get wrong without a word, and by which a DELETE would take other rows."""

from itertools import permutations
from pathlib import Path

import pytest

from tests.integration.frontend.harness import cluster

pytestmark = pytest.mark.slow
TABLE = "CREATE TABLE t (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, n BIGINT, day DATE, price DECIMAL(38, 18))"
NEW_YORK = "SET time_zone = 'America/New_York'; "


async def test_a_day_begins_at_midnight_of_the_session(tmp_path: Path) -> None:
    """In New York, ten in the evening of May 31 is June 1 in UTC."""
    async with cluster(tmp_path) as c:
        await c.world.sql(f"{NEW_YORK}{TABLE}; INSERT INTO t (ts, day) VALUES ('2024-05-31 22:00:00', '2024-06-01')")
        for condition in (
            "ts < DATE '2024-06-01'", "day > ts", "ts < ts::date + 1", "date_trunc('day', ts) = ts::date",
            "ts BETWEEN day - INTERVAL '1 day' AND make_date(2024, 6, 1)", "ts < (SELECT max(day) FROM t)",
            "day = '2024-06-01'", "day - 1 IN (ts::date, current_date)", "ts < (TIMESTAMP '2024-06-01')::date",
            "ts < INTERVAL '1 day' + DATE '2024-05-31'", "day < (SELECT DATE '9999-12-31')", "day > 19000",
            "to_local_time(ts) = TIMESTAMP '2024-05-31 22:00:00'", "day::timestamptz - ts = INTERVAL '2 hours'",
        ):  # fmt: skip
            assert await c.world.rows(f"{NEW_YORK}SELECT count(*) FROM t WHERE {condition}") == [[1]], condition
        for asked in (
            "WITH b AS (SELECT DATE '2024-06-01' AS first) SELECT count(*) FROM t, b WHERE ts < first",
            "SELECT count(*) FROM (SELECT date_trunc('day', ts) AS day, ts FROM t) WHERE day = date_trunc('day', ts)",
            "SELECT count(*) FROM (SELECT extract(day FROM ts) AS day FROM t) WHERE day = 31",
            "SELECT count(*) FROM (SELECT nullif(day, NULL) AS d FROM t) WHERE d BETWEEN DATE '2024-06-01' AND now()",
            "CREATE VIEW v AS SELECT ts::date AS ts FROM t; SELECT count(*) FROM v WHERE ts = DATE '2024-05-31'",
        ):
            assert await c.world.rows(NEW_YORK + asked) == [[1]], asked
        delete = "DELETE FROM t WHERE ts >= DATE '2024-06-01'; SELECT count(*) FROM t"
        assert await c.world.rows(NEW_YORK + delete) == [[1]]
        assert await c.world.rows(delete) == [[0]]


async def test_a_day_begins_also_where_clocks_change_at_midnight(tmp_path: Path) -> None:
    """Santiago skipped it in September, and had the hour before it twice in April. Havana had midnight twice."""
    async with cluster(tmp_path) as c:
        await c.world.sql(TABLE)
        for zone, day, begins in (
            ("Santiago", "2024-09-08", "04"), ("Santiago", "2024-04-07", "04"), ("Havana", "2024-11-03", "04"),
        ):  # fmt: skip
            await c.world.sql(f"INSERT INTO t (ts, day) VALUES ('{day}T{begins}:00:00Z', '{day}')")
            asked = f"SET time_zone = 'America/{zone}'; SELECT count(*) FROM t WHERE ts = DATE '{day}' AND ts = day"
            assert await c.world.rows(asked) == [[1]], day


async def test_seconds_since_1970_are_the_same_in_every_zone(tmp_path: Path) -> None:
    """Written or stored, whole or not. Text is a time of the session's."""
    async with cluster(tmp_path) as c:
        await c.world.sql(f"{NEW_YORK}{TABLE}; INSERT INTO t (ts, n) VALUES (to_timestamp(1717236000), 1717236000)")
        assert await c.world.rows("SELECT ts FROM t") == [[1_717_236_000_000]]
        for given in ("1717236000", "1717236000.0", "n", "n / 1.0", "'2024-06-01 06:00:00'", "ts"):
            asked = f"{NEW_YORK}SELECT count(*) FROM t WHERE ts = to_timestamp({given})"
            assert await c.world.rows(asked) == [[1]], given


async def test_seconds_with_a_fraction_keep_their_millisecond(tmp_path: Path) -> None:
    """P1: many became the millisecond before, and so their rows replaced other ones."""
    async with cluster(tmp_path) as c:
        many = "SELECT to_timestamp(1700000000 + value / 1000.0), value FROM generate_series(2, 999)"
        await c.world.sql(f"{NEW_YORK}{TABLE}; INSERT INTO t (ts, n) {many}")
        await c.world.sql("INSERT INTO t (ts, n) VALUES (to_timestamp(1700000000.001), 1)")
        assert await c.world.rows("SELECT ts, n FROM t ORDER BY 1") == [[17 * 10**11 + n, n] for n in range(1, 1000)]
        assert await c.world.rows("SELECT n FROM t WHERE ts = to_timestamp(1700000000.123)") == [[123]]


async def test_a_number_that_is_cast_to_a_decimal_keeps_its_digits(tmp_path: Path) -> None:
    """So SQLAlchemy writes each value for such a column. By way of a float it was 1234567.889999999868600320."""
    async with cluster(tmp_path) as c:
        await c.world.sql(TABLE)
        kind = "numeric(38, 18)"
        for sign, value in (
            ("", f"1234567.89::{kind}"), ("", f"CAST(1.23456789e6 AS {kind})"), ("-", f"(-1234567.89)::{kind}"),
            ("-", f"-1234567.89::{kind}"), ("-", f"CAST((-1234567.89) AS {kind})"),
            ("-", f"CAST(-1234567.89 AS {kind})"),
        ):  # fmt: skip
            found = await c.world.rows(f"INSERT INTO t (ts, price) VALUES (1, {value}); SELECT price FROM t")
            assert found == [[f"{sign}1234567.890000000000000000"]], value
        others = "SELECT abs(-1.5)::numeric(2, 1), CAST(3 - 1.5 AS numeric(2, 1)), CAST(-1.5 * 2 AS numeric(2, 1))"
        assert await c.world.rows(others) == [["1.5", "1.5", "-3.0"]]


async def test_a_decimal_is_compared_as_it_is_cast(tmp_path: Path) -> None:
    """The engine left the cast out."""
    async with cluster(tmp_path) as c:
        await c.world.sql(f"{TABLE}; INSERT INTO t (ts, price) VALUES (1, 8.2)")
        for condition in ("price::int = 8", "NOT CAST(price AS decimal(10, 0)) > 8", "price::bigint IN (7, 8)"):
            assert await c.world.rows(f"SELECT count(*) FROM t WHERE {condition}") == [[1]], condition


async def test_the_last_value_by_a_tag_that_older_files_lack(tmp_path: Path) -> None:
    """Their rows are a group of their own. The question failed until those files were merged."""
    async with cluster(tmp_path) as c:
        for statement in (
            TABLE, "INSERT INTO t (host, ts, n) VALUES ('a', 1, 1)", "ADMIN flush_table('t')",
            "ALTER TABLE t ADD COLUMN site STRING PRIMARY KEY",
            "INSERT INTO t (host, site, ts, n) VALUES ('a', 'x', 86400000, 2)",
        ):  # fmt: skip
            assert (await c.world.sql(statement)).status_code == 200
        found = await c.world.rows("SELECT site, last(n,ts) FROM t GROUP BY site ORDER BY site")
        assert found == [["x", 2], [None, 1]]


async def test_a_time_is_compared_with_a_number_before_1970(tmp_path: Path) -> None:
    """So `metactl export` asks for its parts."""
    async with cluster(tmp_path) as c:
        await c.world.sql(f"{TABLE}; INSERT INTO t (ts) VALUES (-5), (-3), (3)")
        assert await c.world.rows("SELECT ts FROM t WHERE ts > -5 AND ts BETWEEN -9 AND - 1") == [[-3]]


async def test_all_rows_are_deleted_however_many_writes_that_takes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No write has more values than others may have. The two zeros are equal, and in two partitions."""
    async with cluster(tmp_path) as c:
        table = "CREATE TABLE z (h DOUBLE PRIMARY KEY, ts TIMESTAMP TIME INDEX) PARTITION BY HASH (h) PARTITIONS 4"
        await c.world.sql(f"{table}; INSERT INTO z VALUES (0.0, 1), (1, 2), (2, 3); INSERT INTO z VALUES (-0.0, 4)")
        assert await c.world.rows("DELETE FROM z WHERE ts = 1 OR ts = 4; SELECT count(*) FROM z") == [[2]]
        monkeypatch.setattr("metasrv_frontend.core.rows.CELLS_MAX", 2)
        assert await c.world.rows("TRUNCATE z; SELECT count(*) FROM z") == [[0]]


async def test_rows_without_a_time_do_not_replace_one_another(tmp_path: Path) -> None:
    """P1: all rows of one INSERT get the same present time."""
    async with cluster(tmp_path) as c:
        w = c.world
        await w.rows("CREATE TABLE t (h STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v INT); SELECT 1")
        for values in ("(h, v) VALUES ('a', 1), ('a', 2)", "VALUES ('a', null, 1), ('b', 5, 2), ('a', DEFAULT, 3)"):
            assert "give each its time" in (await w.sql(f"INSERT INTO t {values}")).text
        taken = "INSERT INTO t VALUES ('a', NULL, 1), ('b', NULL, 2), ('a', 5, 3), ('a', 5, 4)"
        assert await w.rows(f"{taken}; SELECT v FROM t ORDER BY v") == [[1], [2], [4]]


async def test_a_number_beside_a_time_is_in_the_unit_of_its_column(tmp_path: Path) -> None:
    """An alias may give a column the name of another one."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = "CREATE TABLE t (ts TIMESTAMP(3) TIME INDEX, seen TIMESTAMP(0), fine TIMESTAMP(6))"
        both = "SELECT count(*) FROM t WHERE ts = 7 AND seen BETWEEN 6 AND 8 AND 7 = fine"
        assert await w.rows(f"{made}; INSERT INTO t VALUES (7, 7, 7); {both}") == [[1]]
        steps = "SELECT count(*) FROM (SELECT date_bin('1 second', ts) AS ts FROM t) WHERE ts = 0"
        assert await w.rows(steps) == [[1]]
        assert (await w.sql("SELECT * FROM (SELECT seen AS ts FROM t) WHERE ts > 8")).status_code == 400


async def test_p1_a_long_interval_does_not_wrap_around(tmp_path: Path) -> None:
    """P1: on its way to the regions it kept 32 bits of its seconds, and a DELETE took a row that it did not name."""
    async with cluster(tmp_path) as c:
        await c.world.sql("CREATE TABLE t (ts TIMESTAMP TIME INDEX, born TIMESTAMP)")
        await c.world.sql("INSERT INTO t VALUES ('2024-01-01', '1940-01-01'), ('2024-01-02', '2020-01-01')")
        for seconds in (2**31 - 1, 2**31, -(2**31) - 1):
            asked = f"SELECT min(ts + INTERVAL '{seconds} seconds') FROM t"
            assert await c.world.rows(asked) == [[1_704_067_200_000 + 1000 * seconds]], seconds
        await c.world.sql("DELETE FROM t WHERE born + INTERVAL '700000 hours' < ts")
        assert await c.world.rows("SELECT born FROM t") == [[1_577_836_800_000]]


async def test_a_nan_does_not_hide_the_first_group(tmp_path: Path) -> None:
    """Prometheus ends each series with one. Whether the winner was dropped depended on the order of the groups."""
    async with cluster(tmp_path) as c:
        await c.world.sql("CREATE TABLE t (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v DOUBLE)")
        for values in permutations(("1", "2", "'NaN'")):
            await c.world.sql(f"INSERT INTO t VALUES {', '.join(f'({n}, {n}, {v})' for n, v in enumerate(values))}")
            asked = "SELECT min(v) FROM t GROUP BY ts ORDER BY 1 LIMIT 1"
            assert await c.world.rows(asked) == [[1.0]], values


async def test_the_largest_limit_beside_an_offset(tmp_path: Path) -> None:
    """The regions were asked again until the deadline, and the error blamed a datanode."""
    async with cluster(tmp_path) as c:
        await c.world.sql(f"{TABLE}; INSERT INTO t (ts, n) VALUES (1, 7), (2, 7)")
        assert await c.world.rows(f"SELECT n FROM t LIMIT {2**63 - 1} OFFSET 1") == [[7]]


@pytest.mark.parametrize("zone", ["", NEW_YORK], ids=["UTC", "New York"])
async def test_p1_a_float_keeps_its_last_bit(tmp_path: Path, zone: str) -> None:
    """P1: some became their neighbour on the way to the regions, and a DELETE took the row of that one."""
    async with cluster(tmp_path) as c:
        await c.world.sql("CREATE TABLE t (ts TIMESTAMP TIME INDEX, v DOUBLE)")
        values = [37.199999999999996, 37.2, 0.9943110573344579, 7.07e-26]
        await c.world.sql(f"INSERT INTO t VALUES {', '.join(map(str, enumerate(values)))}")
        for value in values:
            assert await c.world.rows(f"{zone}SELECT v, {value} FROM t WHERE v = {value}") == [[value, value]]
        await c.world.sql(f"{zone}DELETE FROM t WHERE v = {values[0]}")
        assert await c.world.rows("SELECT v FROM t ORDER BY ts") == [[value] for value in values[1:]]


async def test_an_outer_join_may_compare_two_columns_of_one_side(tmp_path: Path) -> None:
    """Read back from its travelling form, that was a key to join by, and the error named a table `cut_0`."""
    async with cluster(tmp_path) as c:
        await c.world.sql("CREATE TABLE t (ts TIMESTAMP TIME INDEX, n INT, m INT)")
        await c.world.sql("INSERT INTO t VALUES (1, 1, 1), (2, 2, 3)")
        asked = "SELECT a.n, b.n FROM t a LEFT JOIN t b ON a.ts = b.ts AND a.n = a.m ORDER BY 1"
        assert await c.world.rows(asked) == [[1, 1], [2, None]]


async def test_p1_a_float_is_not_rounded_beside_a_numeric(tmp_path: Path) -> None:
    """P1: SQLAlchemy casts each `Decimal` so. The column became a decimal, and a DELETE took the neighbour, too."""
    async with cluster(tmp_path) as c:
        await c.world.sql("CREATE TABLE t (ts TIMESTAMP TIME INDEX, v DOUBLE)")
        await c.world.sql("INSERT INTO t VALUES (1, 0.3), (2, 0.30000000000000004), (3, 1.2345678901234567e-20)")
        for condition, found in {
            "v > 0::numeric": [1, 2, 3], "0.3::numeric < v": [2], "v IN (0.3::numeric, 7::numeric)": [1],
            "v = 1.2345678901234567e-20::numeric": [3], "v NOT BETWEEN 0::numeric AND 0.3::numeric": [2],
            f"v::numeric(38, 0) < '{10**27}'::numeric(38, 0)": [1, 2, 3],
            "-v = -0.3::numeric": [1], "-v < -0.3::decimal(2, 1)": [2],
            "v = 0.34::decimal(2, 1)": [1], "round(v::numeric, 1) = 0.3::numeric": [1, 2],
        }.items():  # fmt: skip
            rows = await c.world.rows(f"SELECT ts FROM t WHERE {condition} ORDER BY 1")
            assert rows == [[ts] for ts in found], condition
        group = "CASE WHEN v > 0.3::numeric THEN 1 ELSE 0 END"
        assert await c.world.rows(f"SELECT count(*) FROM t GROUP BY {group} HAVING {group} > 0::numeric") == [[1]]
        await c.world.sql("DELETE FROM t WHERE v = CAST(0.3 AS NUMERIC)")
        assert await c.world.rows("SELECT ts FROM t ORDER BY 1") == [[2], [3]]


async def test_a_decimal_of_many_digits_can_be_asked_for(tmp_path: Path) -> None:
    """From 24 digits on the query failed, in a branch that it did not take."""
    async with cluster(tmp_path) as c:
        await c.world.sql("CREATE TABLE t (ts TIMESTAMP TIME INDEX, n DECIMAL(38, 0))")
        await c.world.sql(f"INSERT INTO t VALUES (1, {10**23}), (2, {10**23 + 1})")
        assert await c.world.rows(f"SELECT ts FROM t WHERE n = {10**23 + 1}") == [[2]]


async def test_p1_a_real_is_found_in_a_list_of_numbers(tmp_path: Path) -> None:
    """P1: the column was widened and equalled none of them, so that a DELETE with NOT IN took all rows."""
    async with cluster(tmp_path) as c:
        await c.world.sql("CREATE TABLE t (ts TIMESTAMP TIME INDEX, r REAL)")
        await c.world.sql("INSERT INTO t VALUES (1, 0.1), (2, -2.7), (3, 0.7)")
        for condition in (
            "r IN (0.1, -2.7, 1e39)", "r IN ('0.1', -2.7::numeric)", "r BETWEEN -3.5 AND '0.1'", "abs(r) IN (0.1, 2.7)",
            "ts IN (SELECT ts FROM (SELECT ts, 'on' AS r FROM t WHERE r < 0.5) WHERE r IN ('on', '0.1'))",
        ):  # fmt: skip
            assert await c.world.rows(f"SELECT ts FROM t WHERE {condition} ORDER BY 1") == [[1], [2]], condition
        await c.world.sql("DELETE FROM t WHERE r NOT IN (0.1, -2.7)")
        assert await c.world.rows("SELECT ts FROM t ORDER BY 1") == [[1], [2]]


async def test_p1_a_day_of_a_subquery_begins_at_midnight_of_the_session(tmp_path: Path) -> None:
    """P1: it began in UTC, and a DELETE of what is on no listed day took all rows."""
    async with cluster(tmp_path) as c:
        await c.world.sql(f"{NEW_YORK}{TABLE}; INSERT INTO t (ts, day) VALUES ('2024-05-31 22:00:00', '2024-06-01')")
        for condition in (
            "ts < (SELECT day FROM t ORDER BY day DESC LIMIT 1)", "ts < ALL (SELECT day FROM t)",
            "ts + INTERVAL '2 hours' IN (SELECT day FROM t)", "ts + INTERVAL '2 hours' = ANY (SELECT day FROM t)",
            "ts + INTERVAL '2 hours' IN (SELECT DISTINCT day FROM t)", "day IN (SELECT day FROM t GROUP BY day)",
            "day IN (SELECT ts + INTERVAL '2 hours' FROM t)", "day = ANY (SELECT ts + INTERVAL '2 hours' FROM t)",
            "(SELECT min(day) FROM t WHERE day > ts) > ts", "ts < ALL (SELECT day FROM t ORDER BY day LIMIT 1)",
            "ts + INTERVAL '2 hours' IN (SELECT DISTINCT day FROM t ORDER BY day DESC LIMIT 1)",
            "ts + INTERVAL '2 hours' IN (SELECT day FROM t GROUP BY 1 HAVING day > DATE '2024-01-01')",
            "ts + INTERVAL '2 hours' IN (SELECT day FROM t UNION SELECT current_date)",
            "ts < (SELECT d FROM (VALUES (DATE '2024-06-01')) AS v (d))", "ts < DATE '2024-08-30' - 30 * 3",
            "ts < (SELECT max(day) FILTER (WHERE n IS NULL) FROM t)",
        ):  # fmt: skip
            assert await c.world.rows(f"{NEW_YORK}SELECT count(*) FROM t WHERE {condition}") == [[1]], condition
        await c.world.sql(f"{NEW_YORK}DELETE FROM t WHERE ts + INTERVAL '2 hours' NOT IN (SELECT day FROM t)")
        assert await c.world.rows("SELECT count(*) FROM t") == [[1]]


async def test_a_column_that_is_cast_can_be_a_sort_key(tmp_path: Path) -> None:
    """The engine refused these. As in PostgreSQL, the name alone means the result, and else it is the table's."""
    async with cluster(tmp_path) as c:
        await c.world.sql(f"{TABLE}; INSERT INTO t (ts, n) VALUES (1, 9), (2, 10), (3, 100)")
        as_text, as_numbers = [["10"], ["100"], ["9"]], [["9"], ["10"], ["100"]]
        for asked, wanted in (
            ("n::text FROM t ORDER BY n", as_text),
            ("t.N::text FROM t ORDER BY (n) DESC", as_text[::-1]),
            ("DISTINCT n::text FROM t ORDER BY n", as_text),
            ("n::text FROM t ORDER BY t.n", as_numbers),
            ("n::text FROM t ORDER BY n + 0, n", as_numbers),
            ("n::text FROM t GROUP BY n HAVING n > 9 ORDER BY n", as_text[:2]),
            ("ts::date, count(*) FROM t GROUP BY 1 ORDER BY ts", [["1970-01-01", 3]]),
            ("*, n::text FROM (SELECT n FROM t WHERE n = 9)", [[9, "9"]]),
            ("DISTINCT ON (n) n::text, 1, 1 FROM t ORDER BY n LIMIT 1", [["9", 1, 1]]),
        ):
            assert await c.world.rows(f"SELECT {asked}") == wanted, asked
        assert not (await c.world.sql("SELECT *, n::text FROM t ORDER BY n")).is_success, "it may mean either"

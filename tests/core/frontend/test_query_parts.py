"""Queries that are computed in parts, where a part could say less than the whole: both answer alike."""

import json

import pytest
from datafusion.substrait import Serde

from datanode_agent.core.deciding import decisive
from metasrv_frontend.core.pushdown import Part
from metasrv_frontend.core.results import Code, QueryFailed
from metasrv_frontend.core.session import Session
from metasrv_frontend.query_engine.engine import QueryEngine
from tests.core.frontend.test_query_engine import ask, in_parts, query, same

LEVELS = '(SELECT CASE WHEN level > 1 THEN host END FROM "Odd events")'
SECONDS = "RANGE BETWEEN INTERVAL '5 seconds' PRECEDING AND CURRENT ROW"


@pytest.mark.parametrize(
    "sql",
    [
        f"SELECT host FROM cpu WHERE host NOT IN {LEVELS}",
        "SELECT host, last_value(v ORDER BY n, ts) IGNORE NULLS FROM cpu GROUP BY host",
        "SELECT ts, last_value(v) IGNORE NULLS OVER (ORDER BY ts) FROM cpu",
        "SELECT ts, count(*) FILTER (WHERE ok) OVER (ORDER BY ts) FROM cpu",
        "SELECT ts, count(DISTINCT dc) OVER (PARTITION BY host) FROM cpu",
        "SELECT host, dc, sum(n) FROM cpu GROUP BY GROUPING SETS ((host, dc))",
        f"SELECT ts, sum(n) OVER (ORDER BY ts {SECONDS}) FROM cpu",
        "SELECT ts, sum(n) OVER (ORDER BY n RANGE BETWEEN CURRENT ROW AND 3 FOLLOWING) FROM cpu",
        "SELECT extract(hour FROM ts AT TIME ZONE 'UTC' AT TIME ZONE 'Asia/Tokyo') FROM cpu",
    ],
)
def test_nothing_is_lost_on_the_way(sql: str) -> None:
    """A plan whose travelling form says less is not cut."""
    whole, parts = (found and sorted(found.to_pylist(), key=repr) for found in (ask(sql), in_parts(sql)))
    assert parts is None or parts == whole


def test_windows_over_parts() -> None:
    """Other windows are: only what is below them comes from the regions."""
    sql = "SELECT ts, sum(n) OVER (PARTITION BY host ORDER BY ts) AS total FROM cpu WHERE ok ORDER BY ts"
    assert in_parts(sql) == ask(sql)


def test_rows_behind_an_offset() -> None:
    """Regions send the first ones, with those that are left out, and not all."""
    for order in ("", "ORDER BY n, ts"):
        sql = f"SELECT ts, n FROM cpu WHERE n > 10 {order} LIMIT 20 OFFSET 15"
        fragment = json.loads(Serde.deserialize_bytes(_parts(sql)[0].plan).to_json())
        assert fragment["relations"][0]["root"]["input"]["fetch"]["countExpr"] == {"literal": {"i64": "35"}}
        found = in_parts(sql)
        assert found is not None and found.num_rows == 20
        assert not order or found == ask(sql)


@pytest.mark.parametrize(
    ("sql", "computed_there"),
    [
        ("SELECT dc, max(v), count(*) FROM {} WHERE ok GROUP BY dc ORDER BY dc", "aggregate"),
        ("SELECT count(DISTINCT host), count(DISTINCT dc) FROM {}", "aggregate"),
        ("SELECT n, ts FROM {} ORDER BY n, ts LIMIT 5", "fetch"),
        ("SELECT n, ts FROM {} LIMIT 5", "fetch"),
        ("SELECT max(n) FROM (SELECT * FROM {} LIMIT 5) AS first", "fetch"),
        ("SELECT n, ts FROM {} WHERE ok", "filter"),
    ],
)
def test_regions_do_their_part_of_a_sorted_subquery(sql: str, computed_there: str) -> None:
    """Its order is given up where the answer does not depend on it, and only there."""
    sql = sql.format("(SELECT * FROM cpu ORDER BY ts DESC) AS newest")
    assert f'"{computed_there}"' in Serde.deserialize_bytes(_parts(sql)[0].plan).to_json()
    same(sql, ordered=True)


@pytest.mark.parametrize("function", ["stddev", "stddev_pop", "var_samp", "var_pop"])
def test_spreads_are_computed_in_parts(function: str) -> None:
    """Also of values that lie close to each other and far from 0, of which sums of squares keep nothing."""
    for sql in (
        f"SELECT dc, {function}(v), {function}(n), count(*) FROM cpu GROUP BY dc",
        f"SELECT {function}(v) FROM cpu",
        f"SELECT {function}(v) FILTER (WHERE ok) FROM cpu WHERE host = 'none'",
        f"SELECT ts, {function}(n) FROM cpu GROUP BY ts",
    ):
        assert _parts(sql)[0].plan
        same(sql)
    far = f"SELECT dc, round({function}(v + 1000000000), 4) AS s FROM cpu GROUP BY dc ORDER BY dc"
    near = f"SELECT dc, round({function}(v), 4) AS s FROM cpu GROUP BY dc ORDER BY dc"
    assert in_parts(far) == in_parts(near)


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT count(DISTINCT host), count(DISTINCT dc) FROM cpu",
        "SELECT dc, count(DISTINCT host), count(DISTINCT n % 5) FILTER (WHERE ok), max(n % 7) FROM cpu GROUP BY dc",
        "SELECT sum(DISTINCT n % 5), count(DISTINCT host) FROM cpu WHERE v > 0",
    ],
)
def test_what_is_counted_once_is_sent_once(sql: str) -> None:
    """Where several columns are counted without repetition regions send what there is together, and not all rows."""
    fragment = json.loads(Serde.deserialize_bytes(_parts(sql)[0].plan).to_json())
    assert "aggregate" in fragment["relations"][0]["root"]["input"]
    same(sql)


@pytest.mark.parametrize(
    "condition",
    [
        "sqrt(n * n) > 20", "power(v, 2) > 1", "exp(v) < 1", "ln(n + 51) > 4", "log10(n + 51) > 1", "log2(n + 51) > 5",
        "signum(v) = 1", "trunc(v) = 0", "isnan(v)", "coalesce(v, 1) > 0", "character_length(msg) > 7",
    ],
)  # fmt: skip
def test_functions_of_one_row(condition: str) -> None:
    """They are computed where the row is."""
    sql = f"SELECT count(*) FROM cpu WHERE {condition}"
    assert _parts(sql)[0].plan
    assert in_parts(sql) == ask(sql)


@pytest.mark.parametrize("end", ["LIMIT 1", "LIMIT 500", "LIMIT 500 OFFSET 7"])
def test_rows_without_columns_behind_a_shared_expression(end: str) -> None:
    """The engine computes it once, and then leaves out all columns. Such a plan was not cut, for a KeyError."""
    sql = f"SELECT 1 FROM cpu WHERE coalesce(msg, '') ~ '11|22' {end}"
    assert '"fetch"' in Serde.deserialize_bytes(_parts(sql)[0].plan).to_json()
    assert in_parts(sql) == ask(sql)


@pytest.mark.parametrize("sql", ["SELECT DISTINCT 1 FROM {}", "SELECT 1 AS one FROM {} ORDER BY one LIMIT 2"])
def test_a_datanode_takes_such_rows(sql: str) -> None:
    """It refused the fragment for a KeyError of its own, and sent all rows."""
    sql = sql.format("cpu WHERE coalesce(msg, '') ~ '11|22'")
    assert decisive(json.loads(Serde.deserialize_bytes(_parts(sql)[0].plan).to_json())) is None
    assert in_parts(sql) == ask(sql)


@pytest.mark.parametrize("zone", ["Europe/Oslo", "Asia/Kathmandu", "-03:30"])
@pytest.mark.parametrize(
    "sql",
    [
        "SELECT host, date_trunc('day', ts) AS day, avg(v), max(ts) FROM cpu GROUP BY host, day",
        "SELECT date_bin(INTERVAL '1 hour', ts) AS hour, sum(n) FROM cpu GROUP BY hour",
        "SELECT ts, n FROM cpu WHERE ts >= '2024-01-01 01:05:00' AND date_part('hour', ts) > 0 ORDER BY ts LIMIT 5",
        "SELECT host, last_value(ts ORDER BY ts) FROM cpu GROUP BY host",
        "SELECT CAST(ts AS DATE) AS day, count(*) FROM cpu GROUP BY day",
        "SELECT a.ts FROM cpu a JOIN cpu b ON a.ts = b.ts WHERE b.n > 45",
    ],
)
def test_times_in_another_zone(sql: str, zone: str) -> None:
    """Regions cut days and hours where the client has them."""
    session = Session(zone=zone)
    assert _parts(sql, session)
    whole, parts = ask(sql, session), in_parts(sql, session)
    assert parts is not None and parts.schema == whole.schema
    assert sorted(parts.to_pylist(), key=repr) == sorted(whole.to_pylist(), key=repr)


def _parts(sql: str, session: Session | None = None) -> tuple[Part, ...]:
    split = QueryEngine(256 << 20).plan(query(sql, session)).split
    assert split.parts, split.why
    return split.parts


def test_a_panic_of_the_engine_is_told_as_what_it_is() -> None:
    """It ended the process, and the query was said to be too deep or too large. DataFusion 56 panics at this one."""
    with pytest.raises(QueryFailed, match="has a defect") as refused:
        ask(f"SELECT lpad(host, n * 0 + {-(1 << 63)}) FROM cpu")
    assert refused.value.code is Code.ENGINE_EXECUTE_QUERY


@pytest.mark.parametrize("order", ["ok", "ok DESC", "n > 0 NULLS FIRST", "date_trunc('minute', ts)"])
@pytest.mark.parametrize("key", ["host", "dc"])
def test_last_values_are_of_one_row(key: str, order: str) -> None:
    """Where several rows are the last, each column is taken from the same one."""
    names = ["host", "dc", "ts", "v", "ok", "msg"]
    lasts = ", ".join(f"last_value({name} ORDER BY {order}) AS last_{name}" for name in names)
    found = in_parts(f"SELECT {lasts} FROM cpu GROUP BY {key}")
    assert found is not None
    rows = ask(f"SELECT {', '.join(names)} FROM cpu").to_pylist()
    assert [row for row in found.rename_columns(names).to_pylist() if row not in rows] == []

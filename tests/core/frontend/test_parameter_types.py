"""The types that a client is told for `$1`, `$2`. asyncpg cuts its values to them, and JDBC refuses others."""

import struct
import time

import pytest

from groundwork.core.errors import BadInput
from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.postgres.expression_types import Relations
from metasrv_frontend.core.postgres.parameter_types import parameter_types
from metasrv_frontend.core.postgres.parameters import bound, literal, parameters
from metasrv_frontend.core.postgres.system_tables import TYPES
from metasrv_frontend.core.session import Session
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.spellings import with_engine_names
from metasrv_frontend.core.sql.text import statements

NAMES = {one.oid: one.name for one in TYPES} | {one.listed: f"{one.name}[]" for one in TYPES}


def table(name: str, **kinds: str) -> Table:
    columns = [Column(column, kind, ColumnRole.FIELD) for column, kind in kinds.items()]
    return Table(1, name, Schema(1, (*columns, Column("ts", "timestamp_ms", ColumnRole.TIME))))


TABLES = [
    table("t", v="float64", tag="string", n="int64", day="date", f="float32", d="decimal(10,2)"),
    table("u", n="float64", tag="string"),
    table("small", f="float32", n="int32"),
]
VIEWS = [table("a_view", n="int32", tag="string")]


def told(sql: str, widens: bool = True, zone: str = "UTC") -> str:
    relations = Relations(TABLES, VIEWS, Session("public", zone))
    return " ".join(NAMES[kind] for kind in parameter_types(statements(sql), parameters(sql), relations, widens))


@pytest.mark.parametrize(
    ("sql", "types"),
    [
        ("SELECT * FROM t WHERE v > $1 AND $2 = tag OR n BETWEEN $3 AND $4 LIMIT $5", "float8 text int8 int8 int8"),
        ("SELECT $1::int, CAST($2 AS timestamp), $3, '$4'", "int4 timestamp text"),
        ('SELECT * FROM t WHERE "n" IN ($1, $2) AND lower(tag) = $3 AND $4', "int8 int8 text bool"),
        ("SELECT v * 2, $1 AS label, CAST(-$2 AS INT) FROM t", "text int4"),
        ("DELETE FROM t WHERE n = $1 AND v NOT BETWEEN $2 AND $3", "int8 float8 float8"),
        ("SELECT * FROM t WHERE ($1 IS NULL OR n = ($1)) AND tag = $1::text AND tag LIKE $2", "int8 text"),
        ("SELECT * FROM t WHERE (ts, tag) > ($1, $2) OR (n, v) IN (($3, $4))", "timestamp text int8 float8"),
        ("SELECT * FROM t WHERE tag = ANY($1) OR n <> ALL($2) OR v = ANY($3::int[])", "text[] int8[] int4[]"),
        ("SELECT 1 FROM t HAVING count(*) > $1 OR avg(n) > $2 OR max(ts) > $3", "numeric float8 timestamp"),
        ("SELECT lag(tag, $1, $2) OVER (), substring(tag FROM $3), $4 FROM t", "int8 text int8 text"),
        ("SELECT * FROM t WHERE ts > now() - $1 AND ts < $2 + INTERVAL '1 day'", "interval timestamp"),
        ("SELECT * FROM t WHERE now() - ts > $1 OR ts - $2 > INTERVAL '1 day'", "interval timestamp"),
        ("SELECT * FROM t WHERE ts > $1 - $2 OR ts > date_bin($3, $4)", "timestamp interval text timestamp"),
        ("SELECT CASE n WHEN $1 THEN $2 ELSE v END, CASE WHEN $3 THEN $4 ELSE tag END FROM t", "int8 float8 bool text"),
        ("SELECT avg(v) RANGE '5m' FROM t WHERE n > $1 ALIGN '1m' BY (tag) LIMIT $2", "int8 int8"),
        ("EXPLAIN ANALYZE SELECT * FROM t WHERE f = $1; COPY (SELECT 1 FROM t WHERE n = $2) TO STDOUT", "float4 int8"),
        ("CREATE TABLE other AS SELECT * FROM t WHERE d = $1 OR day = $2", "numeric date"),
        ("SELECT relname FROM pg_catalog.pg_class c WHERE c.oid = $1 AND relname = $2", "int8 text"),
        ("SELECT $1::int unsigned FROM t WHERE f = coalesce($2, f) AND n = $3 & 3", "int8 float4 int8"),
        ("SELECT what cannot be read here, $1::double precision, $2 WHERE WHERE", "float8 text"),
    ],
)  # fmt: skip
def test_a_value_has_the_type_of_what_it_is_compared_with(sql: str, types: str) -> None:
    """Where nothing tells one, it is text."""
    assert told(sql) == types


@pytest.mark.parametrize(
    ("sql", "types"),
    [
        ("INSERT INTO t (tag, v) VALUES ($1, $2), ($3, $4)", "text float8 text float8"),
        ("INSERT INTO small VALUES ($1, $2, $3)", "float8 int4 timestamp"),  # a FLOAT may be widened later
        ("INSERT INTO nowhere VALUES ($1)", "text"),
        ("INSERT INTO t (n) VALUES ($1 * 1000.0), (CASE WHEN $2 > 2.5 THEN 1 END), ($3)", "float8 float8 int8"),
        ("INSERT INTO t (n, day) VALUES ($1 * 2, coalesce($2, current_date))", "numeric date"),
        ("INSERT INTO t (n, v, tag) VALUES ($1, $1, $2::timestamp with time zone)", "float8 timestamptz"),
        ("INSERT INTO t (ts, n) SELECT CASE WHEN day = $1 THEN $2 END, $3 FROM t", "date timestamp int8"),
        ("INSERT INTO t (n, v) SELECT 1, a FROM (VALUES ($1)) x(a)", "text"),
    ],
)
def test_a_value_has_the_type_of_what_it_is_inserted_into(sql: str, types: str) -> None:
    """Without a list they go by the order of the columns."""
    assert told(sql) == types


@pytest.mark.parametrize(
    ("condition", "types"),
    [
        ("n IN ($1, 3.5) OR d IN ($2, 3.5) OR f IN ($3, v) OR f IN ($4, 3)", "float8 numeric float8 float4"),
        ("t.v * t.n > $1 AND n = 1 AND other > $2 AND other + n > $3", "float8 text numeric"),
        ("v / n > $1 OR $2 < n * v OR n / 2.0 = $3 OR n + 1 > $4", "float8 float8 float8 int8"),
        ("n < $1 * 1.5 OR $2 > n::float8 / 2 OR n < $3 + abs(v) OR n < $4 * 2", "float8 float8 float8 numeric"),
        ("coalesce(n, $1) > 0 OR CASE WHEN f > 0 THEN $2 ELSE f END > 0 OR $3 > 5", "numeric float8 numeric"),
        ("round(n / 3) > $1 OR n * $2 > $3 OR n > round($4, $5)", "numeric int8 numeric numeric int8"),
        ("day + INTERVAL '3 hours' < $1 OR $2 > day::timestamp OR day = $3", "timestamp timestamp date"),
        ("day > '2020-01-01' AND $1 > date_trunc('hour', ts) OR day IN ($2, other(ts))", "timestamp timestamp"),
        ("tag IN (SELECT tag FROM a_view WHERE n < $1 AND ts > $2)", "numeric timestamp"),
    ],
)
def test_no_value_is_told_a_type_that_would_cut_it(condition: str, types: str) -> None:
    """But beside a column of that type, as in PostgreSQL."""
    assert told(f"DELETE FROM t WHERE {condition}") == types


@pytest.mark.parametrize(
    ("sql", "types"),
    [
        ("SELECT * FROM (SELECT v AS f, ts AS day, v AS n FROM t) WHERE f > $1 AND day > $2", "float8 timestamp"),
        ("WITH t(n) AS (SELECT v FROM t WHERE n > $1) SELECT * FROM t WHERE n > $2", "int8 float8"),
        ("SELECT * FROM (SELECT n FROM t UNION ALL SELECT n FROM u) x WHERE x.n > $1", "float8"),
        ("SELECT * FROM t JOIN u USING (tag) WHERE t.n > $1 AND u.n > $2 AND day = $3", "int8 float8 date"),
        ("SELECT * FROM t WHERE EXISTS (SELECT 1 FROM u WHERE n > $1 AND f = $2) AND n = $3", "float8 float4 int8"),
        ("SELECT to_char(ts, 'YYYY') AS ts, avg(n) AS n FROM t WHERE ts > $1 HAVING n > $2", "timestamp float8"),
        ("SELECT * FROM (SELECT * REPLACE (v AS n) FROM t) WHERE n > $1", "numeric"),
        ("SELECT * FROM (VALUES (1), (2.5)) x(n), (SELECT * FROM small) y WHERE x.n > $1 OR y.n > $2", "float8 int4"),
        ("WITH RECURSIVE r AS (SELECT n FROM t UNION SELECT n / 2.0 FROM r) SELECT * FROM r WHERE n > $1", "float8"),
    ],
)
def test_a_name_means_what_the_engine_takes_it_for(sql: str, types: str) -> None:
    """A subquery may give the name of a column to something else."""
    assert told(sql) == types


def test_a_client_that_has_no_type_for_all_numbers_is_told_the_likeliest() -> None:
    """The JDBC driver of Flight refuses a number where it is told text, and a DOUBLE would round a large BIGINT."""
    sql = "SELECT * FROM small JOIN a_view w USING (ts) WHERE w.n = $1 AND coalesce(small.n, $2) > ($3) + 1 OR $4 > 5"
    assert (told(sql), told(sql, widens=False)) == ("numeric numeric numeric numeric", "int4 int4 int4 float8")


def test_a_time_is_told_as_results_have_it() -> None:
    """So a client can send back what it has read."""
    assert told("SELECT 1 FROM t WHERE ts > $1 OR day = $2", zone="Europe/Oslo") == "timestamptz date"


@pytest.mark.slow
def test_statements_made_to_take_long() -> None:
    """Each part is looked at once. One that is too deep or too wide keeps its casts."""
    places = [f"${n}" for n in range(1, 2_001)]
    stars = "".join(f", w{n + 1} AS (SELECT *, * FROM w{n})" for n in range(60))
    began = time.process_time()
    assert set(told(f"SELECT 1 FROM t WHERE n IN ({','.join(places)})").split()) == {"int8"}
    assert set(told(f"SELECT 1 FROM t WHERE {' OR '.join(f'n = {one}' for one in places)}").split()) == {"int8"}
    assert told(f"WITH w0 AS (SELECT * FROM t){stars} SELECT 1 FROM w60 WHERE n = $1") == "text"
    assert told(f"SELECT $1::int FROM t WHERE $2 > {' + '.join(['n'] * 2_000)}") == "int4 text"
    assert time.process_time() - began < 10


def binary_list(*values: bytes | None, dimensions: int = 1) -> bytes:
    parts = (struct.pack(">i", -1) if one is None else struct.pack(">i", len(one)) + one for one in values)
    return struct.pack(">iiiii", dimensions, 0, 0, len(values), 1) + b"".join(parts)


def test_a_binary_list_is_written_as_one_in_text() -> None:
    """No value ends its quotes."""
    assert literal(binary_list(b"a'\"\\", None, b"NULL"), 1009, True) == r"""'{"a''\"\\",NULL,"NULL"}'"""
    assert literal(binary_list(struct.pack(">q", -5), struct.pack(">q", 7)), 1016, True) == "'{-5,7}'"
    assert literal(struct.pack(">iii", 0, 0, 20), 1016, True) == "'{}'"
    for wrong in (binary_list(b"a", dimensions=2), binary_list(b"abc")[:-1], b"\0"):
        with pytest.raises(BadInput):
            literal(wrong, 1009, True)


def test_a_day_is_not_told_as_a_time_with_a_zone() -> None:
    """asyncpg would begin it in the zone of its own host, and a row of that day would be missed."""
    sql = "SELECT 1 FROM t WHERE day BETWEEN $1 AND now() OR day = $2 AND ts >= $2"
    assert told(sql, zone="Asia/Tokyo") == "date timestamp"


def test_a_value_that_is_cast_to_float_keeps_its_digits() -> None:
    """SQLAlchemy writes that cast for every double, and the engine's FLOAT has 32 bits."""
    sql = "SELECT $1::FLOAT, $1::float4, '$1::float'"
    assert (told(sql), bound(sql, ["0.1"])) == ("float8", "SELECT 0.1::float8, 0.1::float4, '$1::float'")


@pytest.mark.parametrize(
    "condition", ["h <> ALL(CAST('{a}' AS text[]))", "h = SOME('{a}'::text[])", "h IN (SELECT unnest(('{a}')::text[]))"]
)
def test_p1_a_list_that_the_engine_would_take_for_one_text_is_refused(condition: str) -> None:
    """P1: no row is that text, so a DELETE of all that are not in the list took every row."""
    with pytest.raises(Unsupported, match="a list can only"):
        with_engine_names(statements(f"SELECT 1 WHERE {condition}")[0])
    (known,) = statements("SELECT 1 WHERE h <> ALL('{a,b}'::varchar(10)[])")
    assert with_engine_names(known) == "SELECT 1 WHERE h NOT IN ('a', 'b')"

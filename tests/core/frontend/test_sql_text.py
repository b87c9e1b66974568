"""SQL text: statements beside CREATE TABLE, names and values, and what is refused with which words."""

import math

import pyarrow as pa
import pytest

from groundwork.core.errors import BadInput
from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.listings import names
from metasrv_frontend.core.session import TableName
from metasrv_frontend.core.sql.errors import SqlSyntax
from metasrv_frontend.core.sql.inserts import found_to_batch, rows_to_batch
from metasrv_frontend.core.sql.spellings import MONDAY, with_engine_names
from metasrv_frontend.core.sql.statements import (
    AddColumns,
    ChangeType,
    CopyForm,
    CopyFrom,
    CopyIn,
    CopyOut,
    CreateDatabase,
    CreateLike,
    CreateView,
    Delete,
    Describe,
    DropColumns,
    DropDatabase,
    DropTable,
    DropView,
    Flush,
    Insert,
    InsertQuery,
    MigrateRegion,
    Parsed,
    RenameColumn,
    RenameTable,
    SetDatabaseTtl,
    SetTtl,
    SetZone,
    Show,
    Use,
)  # fmt: skip
from metasrv_frontend.core.sql.text import parse, statements
from metasrv_frontend.core.sql.views import with_databases
from metasrv_frontend.core.sql.whole_times import times_of, with_whole_times

T = TableName("", "t")
SCHEMA = Schema(
    1,
    (
        Column("host", "string", ColumnRole.TAG),
        Column("ts", "timestamp_ns", ColumnRole.TIME),
        Column("v", "float64", ColumnRole.FIELD),
        Column("n", "int64", ColumnRole.FIELD, nullable=False, default="7"),
    ),
)


def read(sql: str) -> Parsed:
    """The one statement of a text."""
    (statement,) = statements(sql)
    return parse(statement)


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("DROP TABLE IF EXISTS greptime.public.T", DropTable((TableName("public", "t"),), True)),
        ('drop table "T", u', DropTable((TableName("", "T"), TableName("", "u")))),
        ("CREATE DATABASE IF NOT EXISTS metrics", CreateDatabase("metrics", True)),
        ("CREATE SCHEMA metrics", CreateDatabase("metrics", False)),
        ("DROP DATABASE metrics", DropDatabase("metrics", False)),
        ("DELETE FROM t WHERE host = 'a' AND ts < now() - INTERVAL '1 day'",
         Delete(T, "host = 'a' AND ts < now() - INTERVAL '1 day'")),
        ("DELETE FROM t", Delete(T, "")),
        ("TRUNCATE TABLE t", Delete(T, "")),
        ("ALTER TABLE t ADD COLUMN a INT DEFAULT 5, ADD COLUMN IF NOT EXISTS b STRING PRIMARY KEY",
         AddColumns(T, (Column("a", "int32", ColumnRole.FIELD, default="5"), Column("b", "string", ColumnRole.TAG)),
                    ("b",))),
        ("ALTER TABLE t DROP COLUMN a, DROP b", DropColumns(T, ("a", "b"))),
        ("ALTER TABLE t DROP COLUMN IF EXISTS a, DROP b", DropColumns(T, ("a", "b"), ("a",))),
        ("ALTER TABLE t RENAME COLUMN a TO \"B\"", RenameColumn(T, "a", "B")),
        ("ALTER TABLE t RENAME a TO b", RenameColumn(T, "a", "b")),
        ("ALTER TABLE t RENAME TO \"U\"", RenameTable(T, "U")),
        ("ALTER TABLE metrics.t RENAME u", RenameTable(TableName("metrics", "t"), "u")),
        ("COPY t FROM STDIN", CopyIn(T, (), CopyForm())),
        ("COPY t (a, \"B\") FROM STDIN csv header delimiter ';'", CopyIn(T, ("a", "B"), CopyForm(True, ";", "", True))),
        ("copy t to stdout with delimiter as '|' null as 'x'", CopyOut('SELECT * FROM "t"', CopyForm(False, "|", "x"))),
        ("COPY (SELECT (1)) TO STDOUT (FORMAT csv, HEADER, DELIMITER E'\\t', ENCODING 'UTF-8')",
         CopyOut("SELECT (1)", CopyForm(True, "\t", "", True))),
        ("COPY t FROM 'a/b.csv'", CopyFrom(T, (), "a/b.csv", "csv")),
        ("SHOW INDEX FROM t", Show("indexes", T)),
        ("SHOW VARIABLES LIKE 'time%'", Show("variables", like="time%")),
        ("SHOW GLOBAL STATUS LIKE 'Up%'", Show("status", like="Up%")),
        ("SHOW REGION FROM t IN a", Show("regions", TableName("a", "t"))),
        ("ALTER TABLE t MODIFY COLUMN a BIGINT", ChangeType(T, "a", "int64")),
        ("ALTER TABLE t ALTER COLUMN a TYPE DOUBLE PRECISION", ChangeType(T, "a", "float64")),
        ("ALTER TABLE t SET 'ttl' = '7d'", SetTtl(T, 604_800_000)),
        ("ALTER TABLE t SET (ttl = '1h')", SetTtl(T, 3_600_000)),
        ("ALTER TABLE t UNSET 'ttl'", SetTtl(T, None)),
        ("CREATE DATABASE metrics WITH (ttl = '7d')", CreateDatabase("metrics", False, 604_800_000)),
        ("ALTER DATABASE metrics SET 'ttl' = '1h'", SetDatabaseTtl("metrics", 3_600_000)),
        ("ALTER DATABASE metrics UNSET 'ttl'", SetDatabaseTtl("metrics", 0)),
        ("SHOW CREATE DATABASE metrics", Show("create database", TableName("metrics", ""))),
        ("SHOW TABLES", Show("tables")),
        ("show full tables from metrics like 'cpu%'", Show("tables", TableName("metrics", ""), "cpu%")),
        ("SHOW COLUMNS FROM t LIKE 'a%'", Show("columns", T, "a%")),
        ("show full fields in t from metrics", Show("columns", TableName("metrics", "t"))),
        ("SHOW CREATE TABLE metrics.t", Show("create table", TableName("metrics", "t"))),
        ("USE metrics", Use("metrics")),
        ("SET time_zone = '+02:00'", SetZone("+02:00")),
        ("SET TIME ZONE 'Europe/Oslo'", SetZone("Europe/Oslo")),
        ("CREATE TABLE IF NOT EXISTS t LIKE u", CreateLike(T, TableName("", "u"), True)),
        ("CREATE OR REPLACE VIEW v (a, B) AS SELECT 1, 2 -- two",
         CreateView(TableName("", "v"), "SELECT 1, 2", ("a", "b"), replace=True)),
        ("CREATE VIEW IF NOT EXISTS metrics.v AS WITH a AS (SELECT 1) SELECT * FROM a",
         CreateView(TableName("metrics", "v"), "WITH a AS (SELECT 1) SELECT * FROM a", if_not_exists=True)),
        ("DROP VIEW IF EXISTS t, metrics.v", DropView((T, TableName("metrics", "v")), True)),
        ("SHOW VIEWS FROM metrics LIKE 'a%'", Show("views", TableName("metrics", ""), "a%")),
        ("SHOW CREATE VIEW t", Show("create view", T)),
        ("ADMIN flush_table('t')", Flush(T, 0, False)),
        ('admin compact_table("greptime.metrics.t")', Flush(TableName("metrics", "t"), 0, True)),
        ("ADMIN compact_region('1.2')", Flush(None, (1 << 32) + 2, True)),
        ("ADMIN migrate_region(4294967298, 'dn-1', 'dn-2')", MigrateRegion((1 << 32) + 2, "dn-1", "dn-2")),
        ("SHOW DATABASES", Show("databases")),
        ("DESC TABLE t", Describe(T)),
        ("describe t;", Describe(T)),
        ("INSERT INTO t VALUES ('a', 5, -1.5, NULL)", Insert(T, (), (["'a'"], ["5"], ["-1.5"], ["NULL"]))),
        ("INSERT INTO t VALUES (1 + 1, now() - INTERVAL '1 day', DEFAULT,)",
         Insert(T, (), (["1 + 1"], ["now() - INTERVAL '1 day'"], ["DEFAULT"]))),
        ("insert into table t (ts, \"Host\") values (5, 'it''s'), (6, \"b\"),",
         Insert(T, ("ts", "Host"), (["5", "6"], ["'it''s'", '"b"']))),
    ],
)  # fmt: skip
def test_statements(sql: str, expected: Parsed) -> None:
    """Each in the spellings that people use."""
    assert read(sql) == expected


@pytest.mark.parametrize(
    ("sql", "reason"),
    [
        ("", "no statement"),
        (";;", "no statement"),
        ("select 'abc", "cannot be read"),
        ("UPDATE t SET v = 1", "UPDATE is not supported"),
        ("DELETE t", "expected FROM, found 't'"),
        ("DELETE FROM t LIMIT 5", "expected WHERE, found 'LIMIT'"),
        ("ALTER TABLE t ADD COLUMN day DATE, DROP date", "more than one kind of change"),
        ("ALTER TABLE t ADD COLUMN a", "expected a type behind column 'a'"),
        ("ALTER TABLE t ADD COLUMN a INT NOT NULL DEFAULT 6", "leave out NOT NULL"),
        ("ALTER TABLE t SET 'merge_mode' = 'last_row'", "no option 'merge_mode'; there are ttl"),
        ("ALTER TABLE t SET 'append_mode' = 'false'", "SET without 'ttl'"),
        ("ALTER TABLE t MODIFY COLUMN a", "expected a type"),
        ("ALTER TABLE t RENAME COLUMN a", "expected TO"),
        ("COPY t FROM STDIN (FORMAT json)", "COPY in the format json is not supported"),
        ("COPY t FROM STDIN csv quote '|'", "another QUOTE"),
        ("COPY t FROM STDIN (DELIMITER 'ab')", "not one character"),
        ("COPY t FROM STDIN (FREEZE)", "no option 'freeze'"),
        ("COPY t TO STDOUT WHERE a", "expected the end of the statement, found 'WHERE'"),
        ("COPY (SELECT 1) FROM STDIN", "expected a table"),
        ("CREATE VIEW v", "expected AS and a query"),
        ("CREATE MATERIALIZED VIEW v AS SELECT 1", "CREATE MATERIALIZED is not supported"),
        ("DROP t", "DROP T is not supported"),
        ("DROP TABLE t and more", "expected the end of the statement, found 'and'"),
        ("ADMIN flush_table()", "ADMIN flush_table with 0 values is not supported; there are flush_table"),
        ("ADMIN flush_region('cpu')", "'cpu' is no region"),
        ("SHOW THINGS", "CREATE TABLE or CREATE VIEW, found 'THINGS'"),
        ("SHOW TABLES LIKE cpu", "expected a pattern, in quotes, found 'cpu'"),
        ("SET colour = 'red'", "SET COLOUR is not supported"),
        ("INSERT t VALUES (1)", "expected INTO, found 't'"),
        ("INSERT INTO t (1)", "expected VALUES or SELECT, found the end of the statement"),
        ("INSERT INTO t VALUES", "expected"),
        ("INSERT INTO t VALUES (1), (2, 3)", "row 2 has 2 values, and the first one 1"),
        ("INSERT INTO t VALUES (1,,2)", "nothing before a comma"),
        ("INSERT INTO t VALUES (1) RETURNING ts", "RETURNING is not supported"),
    ],
)
def test_refused(sql: str, reason: str) -> None:
    """A refusal says what was expected."""
    with pytest.raises(BadInput, match=reason):
        read(sql)


def test_a_byte_order_mark_is_no_part_of_the_first_word() -> None:
    """It is there where the text was read from a file of Windows."""
    assert read("\ufeffDROP TABLE t") == DropTable((T,))


def test_several_statements() -> None:
    """A text is cut at its semicolons, not at those inside strings; its INSERTs may come first."""
    assert [s.text for s in statements("select ';' ; show tables;")] == ["select ';'", "show tables"]
    text = "INSERT INTO t VALUES (1);INSERT INTO u VALUES (';'), (2);; DROP TABLE t"
    assert [parse(s) for s in statements(text)] == [
        Insert(T, (), (["1"],)), Insert(TableName("", "u"), (), (["';'", "2"],)), DropTable((T,))
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("query", "kept"),
    [
        ("SELECT a.v FROM a, x.b", 'SELECT a.v FROM "d".a, x.b'),
        (
            'WITH a AS (SELECT * FROM a) SELECT é FROM a, "B" c',
            'WITH a AS (SELECT * FROM "d".a) SELECT é FROM a, "d"."B" c',
        ),
        ("SELECT 1 WHERE EXISTS (SELECT 1 FROM `g 2`)", 'SELECT 1 WHERE EXISTS (SELECT 1 FROM "d".`g 2`)'),
        ("SELECT * FROM generate_series(1, 3) UNION TABLE z", 'SELECT * FROM generate_series(1, 3) UNION TABLE "d".z'),
    ],
)
def test_a_view_keeps_its_databases(query: str, kept: str) -> None:
    """Names of the query's own tables and functions stay as they are."""
    assert with_databases(query, "d") == kept


def test_inserted_rows() -> None:
    """Values become the columns' types; an absent tag is null, an absent time is now, and fields have defaults."""
    insert = read("INSERT INTO t (ts, v) VALUES (5, 1), ('2024-01-01 00:00:00.5', NULL), (NULL, '2.5')")
    assert isinstance(insert, Insert)
    batch = rows_to_batch(insert, SCHEMA, "UTC", 77)
    assert batch.column("host").to_pylist() == [None, None, None]
    assert batch.column("ts").cast("int64").to_pylist() == [5, 1_704_067_200_500_000_000, 77]
    assert batch.column("v").to_pylist() == [1.0, None, 2.5]
    assert batch.column("n").to_pylist() == [7, 7, 7]


@pytest.mark.parametrize(
    ("written", "zone", "seconds"),
    [
        ("'2024-01-01'", "UTC", 1_704_067_200),
        ("'2024-01-01 08:00'", "Asia/Shanghai", 1_704_067_200),
        ("'2024-01-01T08:00:00'", "+08:00", 1_704_067_200),
        ("'2024-01-01T00:00:00Z'", "Asia/Shanghai", 1_704_067_200),
        ("'2024-01-01 00:00:00 UTC'", "Asia/Shanghai", 1_704_067_200),
        ("'2024-01-01 01:00:00+01'", "Asia/Shanghai", 1_704_067_200),
        ("'2024-01-01 01:00:00.000000000 +0100'", "UTC", 1_704_067_200),
        ("'1969-12-31 23:59:59'", "UTC", -1),
        ("1704067200", "Asia/Shanghai", 1_704_067_200),
    ],
)
@pytest.mark.parametrize("unit", ["timestamp_s", "timestamp_ms", "timestamp_us", "timestamp_ns"])
def test_times(written: str, zone: str, seconds: int, unit: str) -> None:
    """Text without a zone is of the session's, a whole number is in the column's unit, whatever that is."""
    scale = 10 ** {"timestamp_s": 0, "timestamp_ms": 3, "timestamp_us": 6, "timestamp_ns": 9}[unit]
    if written.isdigit():
        written = str(seconds * scale)
    schema = Schema(1, (Column("ts", unit, ColumnRole.TIME),))
    batch = rows_to_batch(Insert(T, (), ([written],)), schema, zone, 0)
    assert batch.column("ts").cast("int64").to_pylist() == [seconds * scale]


def test_a_time_that_the_clocks_skip_is_refused() -> None:
    """All of that hour would be one moment, and its rows would replace one another."""
    insert = Insert(T, ("ts",), (["'2024-03-10 02:15:00'", "'2024-03-10 02:30:00'"],))
    with pytest.raises(SqlSyntax, match="America/New_York"):
        rows_to_batch(insert, SCHEMA, "America/New_York", 0)


def test_a_fraction_finer_than_the_column_is_cut_off() -> None:
    """As now() is, so that what a program sends at full precision is not refused."""
    schema = Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),))
    insert = Insert(T, (), (["'1970-01-01 00:00:00.123999'", "NULL"],))
    assert rows_to_batch(insert, schema, "UTC", 456_999_999).column("ts").cast("int64").to_pylist() == [123, 456]


@pytest.mark.parametrize("word", ["NULL", "null", "Null"])
def test_null_is_no_text_however_it_is_spelled(word: str) -> None:
    """In quotes it is one."""
    insert = read(f"INSERT INTO t (host) VALUES ({word}), ('{word}')")
    assert isinstance(insert, Insert)
    assert rows_to_batch(insert, SCHEMA, "UTC", 77).column("host").to_pylist() == [None, word]


def test_a_second_time_may_be_left_empty() -> None:
    """A field of type TIMESTAMP is null where a row does not have it, or where no row has it."""
    seen = Column("seen", "timestamp_ns", ColumnRole.FIELD)
    schema = Schema(1, (Column("ts", "timestamp_ns", ColumnRole.TIME), seen))
    for values, expected in (("(5, NULL), (6, 7)", [None, 7]), ("(5, NULL)", [None])):
        insert = read(f"INSERT INTO t VALUES {values}")
        assert isinstance(insert, Insert)
        assert rows_to_batch(insert, schema, "UTC", 77).column("seen").cast("int64").to_pylist() == expected


@pytest.mark.parametrize(
    ("sql", "reason"),
    [
        ("INSERT INTO t VALUES ('a', 5)", "2 values for 4 columns"),
        ("INSERT INTO t (zz) VALUES (1)", "no column 'zz'"),
        ("INSERT INTO t (v, v) VALUES (1, 2)", "named twice"),
        ("INSERT INTO t (v) VALUES ('x')", "column 'v'"),
        ("INSERT INTO t (v) VALUES (1e999)", "too big"),
        ("INSERT INTO t (n) VALUES (1.5)", "column 'n'"),
        ("INSERT INTO t (n) VALUES (NULL)", "column 'n' is NOT NULL"),
        ("INSERT INTO t (n) VALUES (9223372036854775808)", "column 'n'"),
        ("INSERT INTO t (ts) VALUES ('yesterday')", "column 'ts'"),
        ("INSERT INTO t (ts) VALUES (9223372036854775808)", "column 'ts'"),
        ("INSERT INTO t (ts) VALUES (9223372036854775807)", "1677 to 2262"),
    ],
)
def test_rows_refused(sql: str, reason: str) -> None:
    """A value that does not fit names its column."""
    insert = read(sql)
    assert isinstance(insert, Insert)
    with pytest.raises(SqlSyntax, match=reason):
        rows_to_batch(insert, SCHEMA, "UTC", 77)


def test_a_float_that_a_query_found_does_not_become_infinite() -> None:
    """One that is infinite already stays so."""
    schema = Schema(1, (Column("ts", "timestamp_ns", ColumnRole.TIME), Column("f", "float32", ColumnRole.FIELD)))
    insert = InsertQuery(T, ("f",), "")
    assert found_to_batch(insert, pa.table({"v": [math.inf]}), schema, "UTC", 0)["f"].to_pylist() == [math.inf]
    with pytest.raises(SqlSyntax, match="too big"):
        found_to_batch(insert, pa.table({"v": [None, 1e39]}), schema, "UTC", 0)


def test_a_pattern_of_many_wildcards_is_matched_at_once() -> None:
    """Each way to share the name out was tried once: SHOW TABLES with such a pattern stopped the frontend for hours."""
    assert names("Tables", ["a" * 255, "a" * 255 + "b"], "%a" * 100 + "%b").num_rows == 1
    assert names("Tables", ["cpu", "cpu_load", "gpu", "c%u"], "c_u").to_pydict() == {"Tables": ["cpu", "c%u"]}


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("SELECT * FROM t WHERE ts > 5 AND 7 >= t.ts", "SELECT * FROM t WHERE ts > {}(5) AND {}(7) >= t.ts"),
        ("SELECT ts FROM t WHERE t.\"ts\" BETWEEN 5 AND 7 LIMIT 9",
         "SELECT ts FROM t WHERE t.\"ts\" BETWEEN {}(5) AND {}(7) LIMIT 9"),
        ("SELECT 5 = v, 'ts > 5' FROM t WHERE v < 5 AND ts = 5.5", None),
        ("SELECT v FROM t WHERE ts >= '2024-01-01 10:00' AND '2024-01-01T11:00+02' > t.ts",
         "SELECT v FROM t WHERE ts >= '2024-01-01 10:00:00' AND '2024-01-01T11:00:00+02' > t.ts"),
        ("SELECT TIMESTAMP '2024-01-01 10:00', '2024-01-01 10:00'::timestamptz",
         "SELECT TIMESTAMP '2024-01-01 10:00:00', '2024-01-01 10:00:00'::timestamptz"),
        ("SELECT '2024-01-01 10:00' AS timestamp FROM t WHERE host = '2024-01-01 10:00' AND ts > '2024-01-01'", None),
    ],
)  # fmt: skip
def test_times_are_written_as_the_engine_reads_them(written: str, expected: str | None) -> None:
    """A whole number beside a time is in its unit, and a time may end with its minutes; nothing else changes."""
    (statement,) = statements(written)
    times = times_of([Table(7, "t", SCHEMA)])
    assert with_whole_times(statement, times) == (expected or written).replace("{}", "to_timestamp_nanos")


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("SELECT time_bucket('5 minutes', ts), v FROM t",
         f"SELECT date_bin(INTERVAL '5 minutes', ts, {MONDAY}), v FROM t"),
        ("SELECT TIME_BUCKET(INTERVAL '1 month', max(a, b)) FROM t",
         "SELECT date_bin(INTERVAL '1 month', max(a, b)) FROM t"),
        ("SELECT time_bucket('1 day', ts, o) FROM t", "SELECT date_bin(INTERVAL '1 day', ts, o) FROM t"),
        ("SELECT EXISTS (SELECT 1 FROM t), 2",
         'SELECT (SELECT count(*) > 0 FROM (SELECT 1 FROM (SELECT 1 FROM t) LIMIT 1)) AS "exists", 2'),
        ("SELECT EXISTS (SELECT 1) AS a", 'SELECT count(*) > 0 AS "a" FROM (SELECT 1 FROM (SELECT 1) LIMIT 1)'),
        ("SELECT last(v, ts), last(v) FROM t", "SELECT last_value(v ORDER BY ts), last(v) FROM t"),
        ("SELECT to_char(ts, 'YYYY-MM-DD hh24:mi'), to_char(ts, '%Y') FROM t",
         "SELECT to_char(ts, '%Y-%m-%d %H:%M'), to_char(ts, '%Y') FROM t"),
        ("""SELECT 1 FROM t WHERE s >= 'a' COLLATE "C"AND s < 'b' collate "C\"""",
         "SELECT 1 FROM t WHERE s >= 'a'  AND s < 'b'  "),
        ("""SELECT collate "C" FROM t WHERE s < 'b' COLLATE "de_DE" OR s = 'COLLATE "C"'""", None),
        ("SELECT 1 FROM t WHERE s=ANY('{1}')", "SELECT 1 FROM t WHERE s IN ('1')"),
        ("SELECT 1 FROM t WHERE a = ANY('{a,\"it''s \\\\,\",7,07,NULL}') AND b = ANY('{}') OR c = ANY('{5,-7}')",
         "SELECT 1 FROM t WHERE a IN ('a', 'it''s \\,', '7', '07', NULL) AND b IN (NULL) IS TRUE OR c IN ('5', '-7')"),
        ("SELECT EXISTS (SELECT FROM t)",
         'SELECT count(*) > 0 AS "exists" FROM (SELECT 1 FROM (SELECT 1 FROM t) LIMIT 1)'),
        ("SELECT 'time_bucket(', time_bucket FROM t WHERE EXISTS (SELECT 1)", None),
        ("SELECT time_bucket('5 minutes', ts", None),
    ],
)  # fmt: skip
def test_words_of_other_databases(written: str, expected: str | None) -> None:
    """Become those of the engine; nothing else in the text changes."""
    (statement,) = statements(written)
    assert with_engine_names(statement) == (expected or written)

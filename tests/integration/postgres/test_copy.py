"""COPY over a connection, by psycopg and in the words of psql: rows come and go, and a refusal says what is written."""

import asyncio
from datetime import datetime
from pathlib import Path

import asyncpg
import psycopg
import pytest

from metasrv_frontend.core import rows as core_rows
from metasrv_frontend.core.line_values import STRING_BYTES_MAX
from metasrv_frontend.core.postgres import copying
from metasrv_frontend.protocols.postgres_stream import MESSAGE_BYTES_MAX
from tests.clients.works import REQUESTS, works
from tests.integration.postgres.harness import Connection, connected, rows

MADE = """CREATE TABLE t (host STRING PRIMARY KEY, ts TIMESTAMP(9) TIME INDEX, v DOUBLE NOT NULL, ok BOOLEAN,
    raw BINARY, note STRING DEFAULT 'none') PARTITION BY HASH (host) PARTITIONS 3"""
ROWS = [
    ("a\tb", "2024-01-01 00:00:00.123456789", 1.5, True, b"\0\xff", "x"),
    ("c", "2024-01-01 00:00:00", 2, None, None, ""),
]


async def send(client: Connection, sql: str, *parts: str | tuple[object, ...]) -> int:
    """Run a COPY with this text, or these rows; how many rows the server says that there were."""
    async with client.cursor() as cursor:
        async with cursor.copy(sql) as copy:
            for part in parts:
                await (copy.write(part) if isinstance(part, str) else copy.write_row(part))
        return cursor.rowcount


async def taken(client: Connection, sql: str) -> str:
    """The text that a COPY sends."""
    async with client.cursor() as cursor, cursor.copy(sql) as copy:
        return b"".join([bytes(part) async for part in copy]).decode()


@pytest.mark.slow
def test_rows_come_and_go(tmp_path: Path) -> None:
    """As psycopg writes rows, and as files in psql's own words; what was copied out is the same when it is back."""

    async def story() -> None:
        async with connected(tmp_path) as (_, client, address):
            await client.execute(MADE)
            assert await send(client, "COPY t FROM STDIN", *ROWS) == 2
            assert await rows(client, "SELECT host, v, ok, raw, note FROM t ORDER BY v") == [
                ("a\tb", 1.5, True, b"\0\xff", "x"), ("c", 2.0, None, None, ""),
            ]  # fmt: skip
            for options in (
                "",
                " csv header",
                " WITH (FORMAT csv, HEADER, DELIMITER ';')",
                " with delimiter as E'\\t' null 'x'",
            ):
                text = await taken(client, f"COPY t TO STDOUT{options}")
                assert ".123456789" in text
                await client.execute("DROP TABLE IF EXISTS again; CREATE TABLE again LIKE t")
                assert await send(client, f"COPY again FROM STDIN{options}", text) == 2
                assert await taken(client, f"COPY again TO STDOUT{options}") == text
            works("psql", r"`\copy` from and to files, as text and CSV", REQUESTS)
            assert await taken(client, "COPY (SELECT host FROM t WHERE v > 1.5) TO STDOUT") == "c\n"
            async with client.cursor() as cursor, cursor.copy("COPY t (v, host) TO STDOUT") as copy:
                assert sorted([row async for row in copy.rows()]) == [("1.5", "a\tb"), ("2", "c")]
            some = await send(client, "COPY t (host, ts, v) FROM STDIN CSV", "d,1704067200000000000,3\n")
            assert (some, await rows(client, "SELECT note, v FROM t WHERE host = 'd'")) == (1, [("none", 3.0)])
            other = await asyncpg.connect(f"postgresql://ann@127.0.0.1:{address.split('port=')[1].split()[0]}/public")
            await other.copy_to_table("t", source=iter_text(), columns=["host", "ts", "v"], format="csv")
            await other.close()
            assert await rows(client, "SELECT count(*) FROM t") == [(4,)]

    async def iter_text() -> object:
        yield b"e,2024-01-01,4\n"

    asyncio.run(story())


@pytest.mark.slow
async def test_binary_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As psycopg and asyncpg send and read them; of broken ones the pieces before the mistake are written."""
    monkeypatch.setattr(copying, "PIECE_BYTES", 20_000)
    types = ["text", "timestamp", "float8", "bool", "bytea", "text"]
    times = [datetime(2024, 1, 1, 0, 0, n, 123456) for n in range(50)]  # noqa: DTZ001  a timestamp has no zone
    sent = [(f"h{n}", time, n / 2, None, b"\0\xff", "é") for n, time in enumerate(times)]
    async with connected(tmp_path) as (_, client, address):
        await client.execute(MADE)
        async with client.cursor() as cursor, cursor.copy("COPY t FROM STDIN (FORMAT binary)") as copy:
            copy.set_types(types)
            for row in sent:
                await copy.write_row(row)
        for sql, found in (
            ("COPY t TO STDOUT (FORMAT binary)", sent),
            ("COPY (SELECT * FROM t WHERE v < 0) TO STDOUT WITH BINARY", []),
        ):
            async with client.cursor() as cursor, cursor.copy(sql) as copy:
                copy.set_types(types)
                assert sorted([row async for row in copy.rows()], key=lambda row: row[2]) == found
        works("psycopg", "`copy` in both directions, as text and binary")
        other = await asyncpg.connect(f"postgresql://ann@127.0.0.1:{address.split('port=')[1].split()[0]}/public")
        await other.copy_records_to_table("t", records=[("z", times[0], 9.0)], columns=["host", "ts", "v"])
        await other.close()
        works("asyncpg", "`copy_records_to_table`")
        assert await rows(client, "SELECT v, note FROM t WHERE host = 'z'") == [(9.0, "none")]
        with pytest.raises(psycopg.errors.InvalidParameterValue, match=r"column 'v' .* the \d\d rows before these"):
            async with (
                client.cursor() as cursor,
                cursor.copy("COPY t (host, v) FROM STDIN (FORMAT binary)") as copy,
            ):
                for n in range(50):
                    copy.set_types(["text", "float8" if n < 49 else "float4"])
                    await copy.write_row((f"late{n}" * 1_000, 1.0))


async def test_what_is_written_of_a_broken_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Of a short one nothing; of a long one the pieces before the mistake, as the refusal says; the client goes on."""
    monkeypatch.setattr(copying, "PIECE_BYTES", 400)
    async with connected(tmp_path) as (_, client, _):
        await client.execute(MADE)
        into = "COPY t (host, ts, v, note) FROM STDIN CSV"
        good = [f'h{n},{n},{n},"one\n""two"""\n' for n in range(100)]
        with pytest.raises(psycopg.errors.InvalidParameterValue, match=r"column 'v'.*; no row before these was"):
            await send(client, into, *good[:10], "h,5,x,\n")
        assert await rows(client, "SELECT count(*) FROM t") == [(0,)]
        with pytest.raises(psycopg.errors.InvalidParameterValue) as told:
            await send(client, into, *good, "h,5,x,\n")
        [(written,)] = await rows(client, "SELECT count(*) FROM t")
        assert 80 < written < 100 and f"the {written} rows before these are written" in str(told.value)
        assert await rows(client, "SELECT DISTINCT note FROM t") == [('one\n"two"',)]
        with pytest.raises(ValueError, match="own"):
            async with client.cursor() as cursor, cursor.copy(into) as copy:
                await copy.write("left,1,1,\n")
                raise ValueError("the client's own")
        assert await rows(client, "SELECT count(*) FROM t") == [(written,)]
        for wrong, sql in (
            (psycopg.errors.UndefinedTable, "COPY nowhere FROM STDIN"),
            (psycopg.errors.UndefinedColumn, "COPY t (nothing) FROM STDIN"),
            (psycopg.errors.FeatureNotSupported, "COPY t FROM STDIN (FORMAT binary, HEADER)"),
            (psycopg.errors.FeatureNotSupported, "COPY (DELETE FROM t) TO STDOUT"),
        ):
            with pytest.raises(wrong):
                await send(client, sql, "x\n")
        monkeypatch.setattr(core_rows, "CELLS_MAX", 60)  # ten rows of this table
        assert await send(client, into, *good) == 100


@pytest.mark.long
async def test_a_tag_is_as_long_as_in_line_protocol_at_most(tmp_path: Path) -> None:
    """In bytes, however its row comes. Nothing of such a statement is written, and a field may be longer."""
    most, more = "é" * (STRING_BYTES_MAX // 2), "é" * (STRING_BYTES_MAX // 2) + "x"
    refused = pytest.raises(psycopg.Error, match=f"tag 'k' has {STRING_BYTES_MAX + 1} bytes")
    async with connected(tmp_path) as (_, client, _):
        await client.execute("CREATE TABLE t (k STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v STRING)")
        await client.execute("INSERT INTO t VALUES (%s, 1, %s), (NULL, 1, NULL)", [most, more])
        with refused:
            await client.execute("INSERT INTO t VALUES ('a', 2, NULL), (%s, 2, NULL)", [more])
        with refused:
            await client.execute("INSERT INTO t (k, ts) SELECT v, ts FROM t")
        with refused:
            await client.execute("CREATE TABLE u (PRIMARY KEY (k), TIME INDEX (ts)) AS SELECT v AS k, ts FROM t")
        with refused:
            async with client.cursor().copy("COPY t (k, ts) FROM STDIN") as copy:
                await copy.write_row((more, 3))
        assert await rows(client, "SELECT count(*) FROM t") == [(2,)]


@pytest.mark.slow
async def test_a_copy_keeps_to_the_table_that_it_began_with(tmp_path: Path) -> None:
    """Another table that takes its name gets no row, also after a drop. A column that was made anew gets its values."""
    async with connected(tmp_path) as (c, client, _):
        await client.execute("CREATE TABLE t (ts TIMESTAMP TIME INDEX, u INT, v INT); CREATE TABLE next LIKE t")

        async def copy_across(change: str) -> None:
            async with client.cursor().copy("COPY t (ts, v) FROM STDIN") as copy:
                assert (await c.world.sql(change)).is_success
                await copy.write_row((1, 7))

        await copy_across(
            "ALTER TABLE t DROP COLUMN v; ALTER TABLE t ADD COLUMN v INT;"
            "ALTER TABLE t RENAME TO aside; ALTER TABLE next RENAME TO t"
        )
        assert (await rows(client, "SELECT v FROM aside"), await rows(client, "SELECT v FROM t")) == ([(7,)], [])
        with pytest.raises(psycopg.errors.UndefinedTable):
            await copy_across("DROP TABLE t; CREATE TABLE t LIKE aside")
        assert await rows(client, "SELECT v FROM t") == []


async def test_binary_rows_have_the_types_that_the_copy_began_with(tmp_path: Path) -> None:
    """The column is made anew as a DOUBLE meanwhile. The eight bytes of 42 were stored as 2.08e-322."""
    async with connected(tmp_path) as (c, client, _):
        await client.execute("CREATE TABLE t (ts TIMESTAMP TIME INDEX, n BIGINT)")
        async with client.cursor().copy("COPY t (n) FROM STDIN (FORMAT binary)") as copy:
            assert (await c.world.sql("ALTER TABLE t DROP COLUMN n; ALTER TABLE t ADD COLUMN n DOUBLE")).is_success
            copy.set_types(["int8"])
            await copy.write_row((42,))
        assert await rows(client, "SELECT n FROM t") == [(42.0,)]


@pytest.mark.parametrize(
    "change",
    [
        "ALTER TABLE t RENAME COLUMN u TO x; ALTER TABLE t RENAME COLUMN v TO u; ALTER TABLE t RENAME COLUMN x TO v",
        "ALTER TABLE t RENAME COLUMN v TO x; ALTER TABLE t ADD COLUMN v INT",
        "ALTER TABLE t DROP COLUMN v; ALTER TABLE t RENAME COLUMN u TO v",
    ],
)
async def test_a_copy_ends_where_a_rename_gives_a_name_to_another_column(tmp_path: Path, change: str) -> None:
    """The rest of its values went into that one, without a word."""
    async with connected(tmp_path) as (c, client, _):
        await client.execute("CREATE TABLE t (ts TIMESTAMP TIME INDEX, u INT, v INT)")
        with pytest.raises(psycopg.errors.UndefinedColumn, match="renamed meanwhile"):
            async with client.cursor().copy("COPY t (ts, v) FROM STDIN") as copy:
                assert (await c.world.sql(change)).is_success
                await copy.write_row((1, 7))
        assert await rows(client, "SELECT count(*) FROM t") == [(0,)]


@pytest.mark.slow
async def test_rows_in_one_large_message(tmp_path: Path) -> None:
    """asyncpg sends a buffer so, and lost its connection."""
    count = MESSAGE_BYTES_MAX // 50_000 + 9
    text = "".join(f"{n}\t{'x' * 50_000}\n" for n in range(count))
    async with connected(tmp_path) as (_, client, _):
        await client.execute("CREATE TABLE t (ts TIMESTAMP TIME INDEX, note STRING)")
        other = await asyncpg.connect(host="127.0.0.1", port=client.info.port, user="ann")
        assert await other.copy_to_table("t", source=bytearray(text.encode())) == f"COPY {count}"
        assert await other.fetchval("SELECT sum(length(note)) FROM t") == count * 50_000
        await other.close()

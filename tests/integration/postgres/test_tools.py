"""What tools ask while people look at their data: SQLAlchemy and asyncpg themselves, and the requests of psql."""

import asyncio
import datetime
from pathlib import Path

import asyncpg
import psycopg
import pytest
import sqlalchemy

from tests.clients.works import REQUESTS, works
from tests.integration.postgres.harness import Connection, connected, rows


async def see_through_psql(client: Connection) -> None:
    r"""The questions behind \d, \d NAME and \l."""
    listed = """SELECT n.nspname, c.relname, pg_catalog.pg_get_userbyid(c.relowner) FROM pg_catalog.pg_class c
        LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relkind IN ('r', 'v', '') AND n.nspname !~ '^pg_' AND pg_catalog.pg_table_is_visible(c.oid)"""
    assert await rows(client, listed) == [("public", "cpu", "ann")]
    [(oid,)] = await rows(
        client,
        "SELECT oid FROM pg_catalog.pg_class WHERE relname OPERATOR(pg_catalog.~) '^(cpu)$' COLLATE pg_catalog.default",
    )
    described = f"""SELECT a.attname, pg_catalog.format_type(a.atttypid, a.atttypmod), a.attnotnull,
            (SELECT pg_catalog.pg_get_expr(d.adbin, d.adrelid, true) FROM pg_catalog.pg_attrdef d
             WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum AND a.atthasdef)
        FROM pg_catalog.pg_attribute a WHERE a.attrelid = '{oid}' AND NOT a.attisdropped ORDER BY a.attnum"""
    assert await rows(client, described) == [
        ("host", "text", True, None),
        ("greptime_timestamp", "timestamp without time zone", True, None),
        ("usage", "double precision", False, None),
        ("cores", "bigint", False, None),
    ]
    keys = f"""SELECT i.indexrelid::pg_catalog.regclass, pg_catalog.pg_get_constraintdef(c.oid, true)
        FROM pg_catalog.pg_index i LEFT JOIN pg_catalog.pg_constraint c ON c.conindid = i.indexrelid
        WHERE i.indrelid = 'cpu'::regclass AND i.indrelid = '{oid}'"""
    assert await rows(client, keys) == [("cpu_pkey", "PRIMARY KEY (host, greptime_timestamp)")]
    assert await rows(client, "SELECT datname, pg_encoding_to_char(encoding) FROM pg_database") == [("public", "UTF8")]
    referring = f"""SELECT conname FROM pg_catalog.pg_constraint c WHERE contype = 'f' AND confrelid IN
        (SELECT pg_catalog.pg_partition_ancestors('{oid}') UNION ALL VALUES ('{oid}'::pg_catalog.regclass))"""
    assert await rows(client, referring) == []  # psql 18 asks this of every table
    placed = """SELECT d.datname, t.spcname FROM pg_catalog.pg_database d
        JOIN pg_catalog.pg_tablespace t ON d.dattablespace = t.oid"""
    assert await rows(client, placed) == [("public", "pg_default")]  # \l+
    works("psql", r"`\d`, `\d NAME` and `\l`", REQUESTS)


async def see_through_asyncpg(address: str) -> None:
    """A client that asks for the types of all parameters, and sends and reads everything in binary."""
    port = int(address.split("port=")[1].split()[0])
    client = await asyncpg.connect(host="127.0.0.1", port=port, user="ann", database="public")
    time = datetime.datetime.fromisoformat("2023-11-14 22:13:20")
    asked = "SELECT host FROM cpu WHERE usage > $1 AND greptime_timestamp BETWEEN $2 AND $3 AND cores IN ($4) LIMIT $5"
    assert [tuple(row) for row in await client.fetch(asked, 1.0, time, time, 4, 10)] == [("a",)]
    assert await client.fetchval("SELECT $1::int + 1", 5) == 6
    await client.execute("INSERT INTO cpu (host, greptime_timestamp, usage) VALUES ($1, $2, $3)", "a", time, 1.5)
    for condition, value, hosts in (
        ("host = ANY($1)", ["a", 'b"'], ["a"]), ("cores = ANY($1)", [4, None], ["a"]),
        ("host <> ALL($1::text[])", ["a"], ["b"]), ("host <> ALL($1)", [], ["a", "b"]),
        ("greptime_timestamp > now() - $1", datetime.timedelta(days=100_000), ["a", "b"]),
        ("usage IN (SELECT * FROM (SELECT usage AS cores FROM cpu) WHERE cores = $1)", 1.5, ["a"]),
    ):  # fmt: skip
        assert [
            row[0] for row in await client.fetch(f"SELECT host FROM cpu WHERE {condition} ORDER BY 1", value)
        ] == hosts
    assert await client.fetchval("SELECT array_agg(cores) FROM cpu WHERE host = 'a' HAVING count(*) > $1", 0) == [4]
    assert await client.fetchval("SELECT relname FROM pg_class WHERE relname = ANY($1)", ["cpu", "gpu"]) == "cpu"
    assert await client.fetchval("SELECT current_setting($1::varchar)", "TimeZone") == "UTC"  # as SQLAlchemy asks
    await client.close()
    works("asyncpg", "queries and inserts with values and lists")


def see_through_sqlalchemy(address: str) -> None:
    """The library finds the table with its types and its key, and reads it with an expression."""
    port = address.split("port=")[1].split()[0]
    engine = sqlalchemy.create_engine(f"postgresql+psycopg://ann@127.0.0.1:{port}/public")
    assert sqlalchemy.inspect(engine).get_schema_names() == ["information_schema", "public"]
    metadata = sqlalchemy.MetaData()
    metadata.reflect(engine)
    cpu = metadata.tables["cpu"]
    assert [column.name for column in cpu.primary_key] == ["host", "greptime_timestamp"]
    assert [str(column.type) for column in cpu.columns] == ["TEXT", "TIMESTAMP", "DOUBLE PRECISION", "BIGINT"]
    with engine.connect() as connection:
        found = connection.execute(sqlalchemy.select(cpu.c.usage, cpu.c.greptime_timestamp).where(cpu.c.host == "a"))
        assert found.all() == [(1.5, datetime.datetime.fromisoformat("2023-11-14 22:13:20"))]
    engine.dispose()
    works("sqlalchemy", "finds tables with their columns and keys, reads them with expressions")


@pytest.mark.slow
async def test_tools(tmp_path: Path) -> None:
    """Each finds the table, its columns and its rows."""
    async with connected(tmp_path) as (_, client, address):
        await see_through_psql(client)
        await see_through_asyncpg(address)
        await asyncio.to_thread(see_through_sqlalchemy, address)
        assert await rows(client, "SELECT current_user, host FROM cpu WHERE host = 'a'") == [("ann", "a")]
        with pytest.raises(psycopg.errors.UndefinedTable, match="system tables can read no others"):
            await client.execute("SELECT * FROM cpu, pg_catalog.pg_class")
        for outside in ("SELECT * FROM read_csv('/etc/passwd'), pg_class", "COPY pg_class TO '/tmp/x'"):
            with pytest.raises(psycopg.Error):
                await client.execute(outside)

"""SQL that a library writes, and not its user: SQLAlchemy, psycopg2, Django, node-postgres and knex."""

import datetime
from decimal import Decimal
from pathlib import Path

import asyncpg
import psycopg
import pytest
from psycopg.types.numeric import Float4

from metasrv_frontend.core.postgres.parameters import DATE, literal
from tests.integration.postgres.harness import Connection, connected, rows


@pytest.mark.slow
async def test_p1_values_mean_what_they_mean_in_postgres(tmp_path: Path) -> None:
    """P1: each of these was stored as another value, or made a DELETE take other rows."""
    async with connected(tmp_path) as (_, client, _):
        await bytes_are_stored_and_found_as_they_were_given(client)
        await a_day_with_a_zone_is_the_day_that_is_written(client)
        await a_decimal_equals_its_number_in_a_row_and_behind_a_cast(client)
        await a_time_with_a_zone_stays_the_same_moment(client)


async def bytes_are_stored_and_found_as_they_were_given(client: Connection) -> None:
    """psycopg2 writes them into the text. Their hexadecimal digits were stored."""
    given = [b"", b"\0\xff", b"\\x41", b"abc"]
    await client.execute("CREATE TABLE b (k INT PRIMARY KEY, v BYTEA, ts TIMESTAMP TIME INDEX)")
    cursor = psycopg.AsyncClientCursor(client)
    await cursor.executemany("INSERT INTO b VALUES (%s, %s, 0)", list(enumerate(given)))
    assert await rows(client, "SELECT v FROM b ORDER BY k") == [(one,) for one in given]
    await cursor.execute("DELETE FROM b WHERE v <> %s", [b"abc"])
    assert await rows(client, "SELECT k FROM b") == [(3,)]


async def a_day_with_a_zone_is_the_day_that_is_written(client: Connection) -> None:
    """So node-postgres sends a Date. East of UTC, a DELETE of one day took the day before."""
    await client.execute("CREATE TABLE d (k INT PRIMARY KEY, day DATE, ts TIMESTAMP TIME INDEX)")
    await client.execute("INSERT INTO d VALUES (1, '2023-12-31', 0), (2, '2024-01-01', 0)")
    await client.execute("DELETE FROM d WHERE day = %s", ["2024-01-01T00:00:00.000+01:00"])
    assert await rows(client, "SELECT k FROM d") == [(1,)]


async def a_decimal_equals_its_number_in_a_row_and_behind_a_cast(client: Connection) -> None:
    """As a float, the number was a little less."""
    await client.execute("CREATE TABLE p (k INT PRIMARY KEY, d DECIMAL(12, 3), ts TIMESTAMP TIME INDEX)")
    await client.execute("INSERT INTO p VALUES (1, 8.2, 0), (2, -8.255, 0), (3, 1, 0), (4, 9, 0)")
    await client.execute("DELETE FROM p WHERE d > %s::FLOAT OR d < %s::FLOAT", [8.2, -8.255])
    assert await rows(client, "SELECT k FROM p ORDER BY k") == [(1,), (2,), (3,)]
    await client.execute("DELETE FROM p WHERE (k, d) NOT IN ((1, 8.2), (2, %s))", [Decimal("-8.255")])
    assert await rows(client, "SELECT k FROM p ORDER BY k") == [(1,), (2,)]
    # SQLAlchemy over asyncpg casts each value to this type before it is stored.
    asked = "SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'p'::regclass ORDER BY attnum"
    assert await rows(client, asked) == [("integer",), ("numeric(12,3)",), ("timestamp without time zone",)]


async def a_time_with_a_zone_stays_the_same_moment(client: Connection) -> None:
    """SQLAlchemy casts it. It was stored and compared as many hours earlier as the session is ahead of UTC."""
    noon, value = datetime.datetime(2024, 7, 1, 12, tzinfo=datetime.UTC), "%s::TIMESTAMP WITHOUT TIME ZONE"
    await client.execute("CREATE TABLE z (ts TIMESTAMP TIME INDEX)")
    await client.execute("SET TIME ZONE 'Europe/Berlin'")
    await client.execute(f"INSERT INTO z VALUES ({value})", [noon])
    await client.execute(f"DELETE FROM z WHERE ts > {value}", [noon])
    assert await rows(client, "SELECT extract(epoch FROM ts) FROM z") == [(noon.timestamp(),)]


@pytest.mark.slow
async def test_what_libraries_ask_is_answered(tmp_path: Path) -> None:
    """Or it is refused in words."""
    async with connected(tmp_path) as (_, client, _):
        # knex reads this column by its name when it connects, and sends every value as text.
        assert [column.name for column in (await client.execute("select version();")).description or ()] == ["version"]
        assert await rows(client, "SELECT host FROM cpu ORDER BY 1 LIMIT %s OFFSET %s", "1", "1") == [("b",)]
        assert await rows(client, 'select max("usage") from "public"."public"."cpu"') == [(2.5,)]  # over ODBC
        for value in ("ARRAY['a']", "INTERVAL '1 day'"):  # these ended the connection
            with pytest.raises(psycopg.Error, match="no column takes"):
                await client.execute(f"INSERT INTO cpu (host) VALUES ({value})")
        other = await asyncpg.connect(host="127.0.0.1", port=client.info.port, user="ann", database="public")
        try:
            found = await other.fetchval("SELECT DATE '2024-01-01' + $1::interval", datetime.timedelta(hours=5))
        finally:
            await other.close()
        assert str(found) == "2024-01-01 05:00:00"


SAME_AS_POSTGRES = {
    "day + INTERVAL '12 hours' < '2024-01-01 18:00:00+00'": [1, 2],
    "1700000000000 + k > 0.3333333333333333333333333333::numeric": [1, 2],
    "day > timestamptz '2023-12-30 23:00:00-05'::date": [2],
    "k IN (SELECT k FROM (SELECT k, day FROM j UNION SELECT 1, ts FROM j) WHERE day < '1970-01-01 10:00:00+00')": [1],
    "(d, k) > (8.2, 0)": [1],
    "day = '2024-01-01T00:00:00.000+01:00'::date": [2],
    "day = ('2024-01-01 00:00:00+01')": [2],
    r"v = E'\\x61'": [1],
    r"v IN ('\x61') AND v = ('\x61')::bytea": [1],
    "b = 'f'": [2],
    "b = '1'": [1],
    "w = ('1.000000000000000001'::numeric)": [1],
    "d = ('8.2'::double precision)": [1],
    "k = ANY (('{2,3}'))": [2],
}


@pytest.mark.slow
async def test_p1_values_of_jdbc_go_and_javascript(tmp_path: Path) -> None:
    """P1: each found other rows than in PostgreSQL, or was refused."""
    async with connected(tmp_path) as (_, client, _):
        await client.execute("SET TIME ZONE INTERVAL '+00:00' HOUR TO MINUTE; SET TIME ZONE 'UTC'")
        columns = "day DATE, d DECIMAL(12, 3), w DECIMAL(38, 18), v BYTEA, b BOOL, f REAL"
        await client.execute(f"CREATE TABLE j (k INT PRIMARY KEY, {columns}, ts TIMESTAMP TIME INDEX)")
        await client.execute("INSERT INTO j VALUES (1, '2023-12-31', 8.2, 1.000000000000000001, 'a', TRUE, 0.1, 0)")
        await client.execute("INSERT INTO j VALUES (2, '2024-01-01', 1, 1, %s, FALSE, 1, 0)", [b"\\x41"])
        for where, keys in SAME_AS_POSTGRES.items():
            assert await rows(client, f"SELECT k FROM j WHERE {where} ORDER BY k") == [(k,) for k in keys], where
        assert await rows(client, "SELECT v FROM j WHERE k = 2") == [(b"\\x41",)]
        assert await rows(client, "SELECT k FROM j WHERE f = %t", Float4(0.1)) == [(1,)]
    # lib/pq and postgres.js ask for the type, and send a time as text.
    assert literal(b"2024-01-01 00:00:00+01:00", DATE, False) == "TIMESTAMP '2024-01-01 00:00:00'"


async def test_hibernate_asks_for_a_page_of_rows(tmp_path: Path) -> None:
    """It writes `setMaxResults` as FETCH FIRST, which was refused."""
    async with connected(tmp_path) as (_, client, _):
        hosts = "select c1_0.host from cpu c1_0 order by c1_0.host"
        for one in (1, "1"):
            assert await rows(client, f"{hosts} fetch first %s rows only", one) == [("a",)]
        assert await rows(client, f"{hosts} offset %s rows fetch first %s rows only", 1, 5) == [("b",)]
        assert await rows(client, f"{hosts} fetch first ('2'::int4) rows only") == [("a",), ("b",)]
        assert await rows(client, f"{hosts} desc FETCH NEXT ROW ONLY") == [("b",)]
        for other in ("1 rows with ties", "50 percent rows only"):
            with pytest.raises(psycopg.Error, match="FETCH"):
                await rows(client, f"{hosts} fetch first {other}")

"""What node-postgres, pgcli and psql 18 send and expect."""

import asyncio
import re
from pathlib import Path

import pytest

from tests.integration.postgres.harness import connected, rows


@pytest.mark.slow
async def test_values_without_types_and_the_names_of_casts(tmp_path: Path) -> None:
    """psycopg sends a text without a type, as node-postgres sends every value."""
    async with connected(tmp_path) as (found, client, _):
        await client.execute("CREATE VIEW busy AS SELECT usage * 4 AS load FROM cpu")
        assert await rows(client, "SELECT max(CASE WHEN load > 0 THEN load ELSE %s END) FROM busy", "0") == [(10,)]

        async def titles(sql: str) -> list[str]:
            return [column.name for column in (await client.execute(sql.encode())).description or ()]

        casts = "SELECT usage::int, CAST(c.cores AS text), INTERVAL '1 hour' FROM cpu c"
        assert await titles(casts) == ["usage", "cores", "?column?"]
        assert (await found.world.write(b"http,http.method=get method=1")).status_code == 204
        assert await titles('SELECT "http.method" FROM http WHERE method > 0') == ["http.method"]
        assert "http.method" in await titles("SELECT * FROM http WHERE method > 0")


@pytest.mark.slow
async def test_tools_see_what_is_not_null_and_the_query_of_a_view(tmp_path: Path) -> None:
    async with connected(tmp_path) as (_, client, _):
        await client.execute("CREATE TABLE t (ts TIMESTAMP TIME INDEX, n INT NOT NULL DEFAULT 0, v DECIMAL(9, 2))")
        await client.execute("CREATE VIEW busy AS SELECT n FROM t")
        columns = "SELECT attnotnull FROM pg_attribute WHERE attrelid = 't'::regclass ORDER BY attnum"
        assert await rows(client, columns) == [(True,), (True,), (False,)]
        told = "SELECT column_default, numeric_precision, numeric_scale, datetime_precision"
        told += " FROM information_schema.columns WHERE table_name = 't' ORDER BY ordinal_position"
        assert await rows(client, told) == [(None, None, None, 3), ("0", None, None, None), (None, 9, 2, None)]
        [(text,)] = await rows(client, "SELECT pg_catalog.pg_get_viewdef('busy'::regclass, true)")
        assert str(text).startswith("SELECT n FROM")


@pytest.mark.slow
async def test_a_client_of_a_newer_protocol_is_told_which_one_is_spoken(tmp_path: Path) -> None:
    async with connected(tmp_path) as (_, _, address):
        reader, writer = await asyncio.open_connection("127.0.0.1", re.findall(r"port=(\d+)", address)[0])
        first = b"\0\3\0\2user\0ann\0_pq_.new\0on\0\0"
        writer.write((len(first) + 4).to_bytes(4) + first)
        assert await reader.readexactly(23) == b"v\0\0\0\x15\0\3\0\0\0\0\0\1_pq_.new\0R"
        writer.close()
        await writer.wait_closed()

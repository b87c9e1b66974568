"""What ADBC's driver for PostgreSQL asks, through which pandas and polars read and write."""

from pathlib import Path

import pytest

from tests.integration.postgres.harness import connected, rows


@pytest.mark.slow
async def test_types_are_known_by_the_functions_that_read_them(tmp_path: Path) -> None:
    """ADBC knew no type, and gave each value as its bytes. Npgsql tells lists by the same column."""
    async with connected(tmp_path) as (_, client, _):
        asked = "SELECT oid, typreceive FROM pg_type WHERE typreceive != 0 AND oid IN (20, 1114, 1016)"
        found = await rows(client, f"{asked} AND typreceive::TEXT != 'array_recv' ORDER BY oid")
        assert found == [(20, "int8recv"), (1114, "timestamp_recv")]
        joined = "SELECT proname FROM pg_type t JOIN pg_proc p ON p.oid = t.typreceive WHERE t.oid = 1016"
        assert await rows(client, joined) == [("array_recv",)]


@pytest.mark.slow
async def test_a_table_is_found_in_the_database_that_is_named(tmp_path: Path) -> None:
    """It was the one of that name in the client's own database."""
    async with connected(tmp_path) as (_, client, _):
        await client.execute("CREATE DATABASE other; CREATE TABLE other.cpu (at TIMESTAMP TIME INDEX)")
        first = "SELECT attname FROM pg_attribute WHERE attrelid = %s::regclass::oid AND attnum = 1"
        for name, found in (("OTHER.cpu", [("at",)]), ('"public" . "cpu"', [("host",)]), ("none.cpu", [])):
            assert await rows(client, first, name) == found


async def test_tables_are_listed_with_their_keys(tmp_path: Path) -> None:
    async with connected(tmp_path) as (_, client, _):
        assert await rows(client, "SELECT relname FROM pg_class WHERE relkind = ANY(%s)", '{"v", "r"}') == [("cpu",)]
        keys = "SELECT place FROM pg_constraint CROSS JOIN UNNEST(conkey) AS place ORDER BY 1"
        assert await rows(client, keys) == [(1,), (2,)]

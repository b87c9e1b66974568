"""Tools replace a table by DROP and CREATE in one block, and count on a rollback where the CREATE is refused."""

from pathlib import Path

import psycopg
import pytest

from tests.integration.postgres.harness import connected, rows

MADE = "CREATE TABLE cpu (ts TIMESTAMP TIME INDEX)"


@pytest.mark.slow
async def test_a_table_stays_where_the_one_to_replace_it_is_refused(tmp_path: Path) -> None:
    """As pandas, ADBC and DuckDB send it. The table was gone for good."""
    async with connected(tmp_path) as (_, client, _):
        for drop, end in (
            ("DROP TABLE cpu; DEALLOCATE ALL", "COMMIT"),
            ('DROP TABLE "cpu"; SELECT CURRENT_SCHEMA()', "ROLLBACK"),
            ('DROP Table IF EXISTS "public"."cpu", nothing', "ROLLBACK"),
            ("SAVEPOINT a; DROP TABLE cpu", "ROLLBACK TO a; COMMIT"),
        ):
            await client.execute(f"BEGIN; {drop}")
            with pytest.raises(psycopg.Error, match="TIME INDEX"):
                await client.execute("CREATE TABLE cpu (ts TIMESTAMP, v FLOAT)")
            await client.execute(end)
            assert await rows(client, "SELECT count(*) FROM cpu") == [(2,)]
        await client.execute("BEGIN; DROP TABLE cpu; ROLLBACK")
        assert await rows(client, "SELECT count(*) FROM cpu") == [(2,)]


@pytest.mark.slow
async def test_a_drop_in_a_block_is_done_before_the_next_statement(tmp_path: Path) -> None:
    """By the commit, by a look at tables, and by a savepoint, to which a rollback must not bring the table back."""
    async with connected(tmp_path) as (_, client, address), await psycopg.AsyncConnection.connect(address) as other:
        for then in ("COMMIT", "SHOW TABLES", "SELECT 1 FROM information_schema.tables", "SAVEPOINT a"):
            await other.execute("DROP TABLE cpu")
            await other.execute(then)
            await client.execute(MADE)
        await other.execute(f"DROP TABLE cpu; {MADE}; INSERT INTO cpu VALUES (1); COMMIT")
        assert await rows(client, "SELECT count(*) FROM cpu") == [(1,)]
        with pytest.raises(psycopg.errors.UndefinedTable):
            await other.execute("DROP TABLE cpu, nothing")


async def test_a_frontend_that_stops_has_to_wait_for_the_commit_of_a_drop(tmp_path: Path) -> None:
    """As for any other block that has made a change."""
    async with connected(tmp_path) as (running, client, _):
        door = running.world.frontend._postgres
        for statement, busy in (("BEGIN", False), ("DROP TABLE cpu", True), ("COMMIT", False)):
            await client.execute(statement)
            assert bool(door.busy) is busy


async def test_a_drop_that_has_waited_spares_a_newer_table_of_that_name(tmp_path: Path) -> None:
    """No lock keeps others from making one."""
    async with connected(tmp_path) as (_, client, address), await psycopg.AsyncConnection.connect(address) as other:
        await other.execute("DROP TABLE IF EXISTS cpu, gpu")
        await client.execute(f"DROP TABLE IF EXISTS cpu; {MADE}; CREATE TABLE gpu LIKE cpu")
        await other.commit()
        assert await rows(client, "SHOW TABLES") == [("cpu",), ("gpu",)]

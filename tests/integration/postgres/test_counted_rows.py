"""Rows are counted however they come."""

from pathlib import Path

import pytest

from tests.integration.postgres.harness import connected

pytestmark = pytest.mark.slow


async def test_rows_of_insert_and_copy_count_and_deleted_ones_do_not(tmp_path: Path) -> None:
    """A frontend that got its rows by SQL said that it had written none."""
    async with connected(tmp_path) as (found, client, _):
        await client.execute("INSERT INTO cpu (host, greptime_timestamp) VALUES ('c', '2024-01-01')")
        async with client.cursor().copy("COPY cpu (host, greptime_timestamp) FROM STDIN") as copy:
            await copy.write("d\t2024-01-01\ne\t2024-01-01\n")
        await client.execute("DELETE FROM cpu WHERE host = 'a'")
        assert found.world.frontend.metrics.registry.get_sample_value("frontend_written_rows_total") == 2 + 1 + 2

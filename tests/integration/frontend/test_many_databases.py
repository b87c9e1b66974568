"""A cluster with a database for each customer."""

from pathlib import Path

import pytest

from groundwork.core.table import Table
from tests.integration.frontend.harness import cluster


async def test_information_schema_goes_through_the_tables_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It did so for each database. With 3,400 of them, the frontend answered nobody for seconds."""
    async with cluster(tmp_path) as (w, _):
        for name in "cab":
            assert (await w.write("m v=1 1", params={"db": name})).status_code == 204
        cache, passes = w.frontend.routes.cache, list[str | None]()
        tables = cache.tables

        def counted(database: str | None = None) -> list[Table]:
            passes.append(database)
            return tables(database)

        monkeypatch.setattr(cache, "tables", counted)
        assert await w.rows("SELECT table_schema FROM information_schema.tables") == [["a"], ["b"], ["c"]]
        assert len(passes) == 1

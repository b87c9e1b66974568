"""A write that meant to name its database does not go to `public`."""

from pathlib import Path

from tests.integration.frontend.harness import cluster


async def test_a_write_that_names_no_database_by_mistake_is_refused(tmp_path: Path) -> None:
    """With `db=$UNSET` its rows replaced those of `public`."""
    async with cluster(tmp_path) as (one, _):
        assert (await one.write("cpu v=1 1")).status_code == 204
        for asked in ("db=", "bucket=", "bucket=/autogen", "database=prod", "bucketID=1", "DB=prod", "dbname=prod"):
            for path in ("/write", "/v1/prometheus/write", "/v1/metrics"):
                answer = await one.write("cpu v=2 1", f"{path}?{asked}")
                assert answer.status_code == 400 and "would go to public" in answer.text
        assert (await one.write("cpu v=3 1", "/write?db=&bucket=prod")).status_code == 204
        assert await one.rows("SELECT v FROM cpu") == [[1.0]]


async def test_a_change_whose_database_is_named_in_capitals_is_refused(tmp_path: Path) -> None:
    """With `DB=lab` the table of `public` was dropped."""
    async with cluster(tmp_path) as c:
        assert (await c.world.write("cpu v=1 1")).status_code == 204
        for name in ("DB", "Database", "dbname"):
            answer = await c.world.http.post(f"/v1/sql?{name}=lab", data={"sql": "DROP TABLE cpu"})
            assert "write db=NAME" in answer.text, name
        assert await c.world.rows("SELECT v FROM cpu") == [[1.0]]

"""How long rows are kept: what a database says counts for its tables, unless they say it themselves."""

from pathlib import Path

import pytest

from tests.integration.frontend.harness import cluster
from tests.integration.metasrv.world import eventually

HOUR_NS = 3_600 * 10**9


async def test_a_database_has_a_time_to_live(tmp_path: Path) -> None:
    """Also a table that is made by a write; what is older is not shown, and is back while its file is there."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.sql("CREATE DATABASE logs WITH (ttl = '2 hours')")).status_code == 200
        now_ns = c.world.replica.proposer.clock.wall_ms() * 10**6
        lines = "\n".join(f"{table} v={hours} {now_ns - hours * HOUR_NS}" for table in "ab" for hours in (1, 3, 5))
        assert (await w.write(lines, params={"db": "logs"})).status_code == 204
        both = "SELECT v FROM a UNION ALL SELECT v + 10 FROM b ORDER BY 1"
        assert await w.rows(both, db="logs") == [[1.0], [11.0]]
        assert (await w.sql("ALTER TABLE logs.b SET 'ttl' = 'forever'")).status_code == 200
        assert (await w.sql("ALTER DATABASE logs SET 'ttl' = '4h'")).status_code == 200

        async def all_of_b() -> bool:
            return await w.rows(both, db="logs") == [[1.0], [3.0], [11.0], [13.0], [15.0]]

        async def as_the_database_says() -> bool:
            return await w.rows(both, db="logs") == [[1.0], [3.0], [11.0], [13.0]]

        await eventually(all_of_b)
        assert await w.rows("SHOW CREATE DATABASE logs") == [
            ["logs", "CREATE DATABASE IF NOT EXISTS \"logs\"\nWITH (ttl = '14400000ms')"]
        ]
        assert "ttl" not in (await w.rows("SHOW CREATE TABLE logs.a"))[0][1]
        assert "ttl = 'forever'" in (await w.rows("SHOW CREATE TABLE logs.b"))[0][1]
        assert (await w.sql("ALTER TABLE logs.b UNSET 'ttl'")).status_code == 200
        await eventually(as_the_database_says)


@pytest.mark.long
async def test_what_was_deleted_is_not_back_when_rows_are_kept_for_longer(tmp_path: Path) -> None:
    """Also what had expired by then. Such rows do not count, and no subquery sees them."""
    async with cluster(tmp_path) as c:
        w = c.world
        now_ns = c.world.replica.proposer.clock.wall_ms() * 10**6

        async def affected(sql: str) -> int:
            answer = await w.sql(sql, db="logs")
            assert answer.status_code == 200, answer.text
            return int(answer.json()["output"][-1].get("affectedrows", 0))

        await affected("CREATE DATABASE logs")
        for hours in (3, 4, 1):
            lines = "\n".join(f"{table} v={hours} {now_ns - hours * HOUR_NS}" for table in "abc")
            assert (await w.write(lines, params={"db": "logs"})).status_code == 204
        every = "SELECT v FROM a UNION ALL SELECT v + 10 FROM b UNION ALL SELECT v + 20 FROM c ORDER BY 1"

        async def has(*values: int) -> bool:
            return await w.rows(every, db="logs") == [[value] for value in values]

        await affected("ALTER DATABASE logs SET 'ttl' = '2h'")
        await eventually(lambda: has(1, 11, 21))
        assert await affected("TRUNCATE a") == 1
        assert await affected("DELETE FROM b WHERE v < 4") == 1
        assert await affected("DELETE FROM c WHERE v < (SELECT max(v) FROM c)") == 0
        await affected("ALTER DATABASE logs UNSET 'ttl'")
        await eventually(lambda: has(14, 21, 23, 24))
        await affected("CREATE VIEW of_c AS SELECT * FROM c; ALTER DATABASE logs SET 'ttl' = '2h'")
        await eventually(lambda: has(21))
        assert await affected("DELETE FROM c WHERE EXISTS (SELECT 1 FROM of_c o WHERE o.v > c.v)") == 0
        assert await affected("DELETE FROM c WHERE v IN (SELECT v FROM b)") == 0
        assert "fields are logs.c." in (await w.sql("DELETE FROM logs.c WHERE no_such_column = 1")).text
        assert await affected("DELETE FROM logs.c WHERE logs.c.v IN (SELECT v + 2 FROM logs.c)") == 0
        await affected("ALTER DATABASE logs UNSET 'ttl'")
        await eventually(lambda: has(14, 21, 24))

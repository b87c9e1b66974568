"""COPY: what is in a file of the object store is what was in the table, and nothing else can be reached by its name."""

import asyncio
import os
from itertools import permutations
from pathlib import Path

import pytest

from groundwork.runtime.config import ObjectStoreConfig
from metasrv_frontend.service import WORKER_THREADS
from tests.integration.frontend.harness import cluster, world
from tests.integration.raft.cluster import until

MADE = """
CREATE TABLE t (host STRING PRIMARY KEY, ts TIMESTAMP(9) TIME INDEX, v FLOAT, n BIGINT, ok BOOLEAN, day DATE, s STRING);
INSERT INTO t VALUES
  ('a, "b"', 1, 0.1, 9007199254740993, true, '2024-02-29', '007'), ('c', 2, NULL, -1, false, NULL, NULL);
CREATE TABLE again LIKE t"""


@pytest.mark.slow
async def test_rows_come_back_from_files(tmp_path: Path) -> None:
    """From Parquet and from CSV, where text that looks like a number stays as it was."""
    store = ObjectStoreConfig(directory=str(tmp_path / "objects"))
    async with cluster(tmp_path, object_store=store) as c:
        w = c.world
        assert (await w.sql(MADE)).status_code == 200
        for form in ("parquet", "csv"):
            both = f"COPY t TO 'june/t.{form}'; TRUNCATE again; COPY again FROM 'june/t.{form}'"
            answer = await w.sql(both)
            assert answer.status_code == 200 and answer.json()["output"][0] == {"affectedrows": 2}, answer.text
            assert await w.rows("SELECT * FROM again ORDER BY ts") == await w.rows("SELECT * FROM t ORDER BY ts")
        some = """COPY (SELECT host, ts FROM t WHERE ts < to_timestamp_nanos(2)) TO 'some' WITH (FORMAT = 'csv');
                TRUNCATE again; COPY again FROM 'some' WITH (FORMAT = 'csv'); SELECT host, n FROM again"""
        assert await w.rows(some) == [['a, "b"', None]]
        named = "TRUNCATE again; COPY again (n, ts, host) FROM 'june/t.csv'; SELECT host, n FROM again ORDER BY ts"
        assert await w.rows(named) == await w.rows("SELECT host, n FROM t ORDER BY ts")
        for sql, why in (
            ("COPY t (n, ts) FROM 'some' WITH (FORMAT = 'csv')", "needs one column 'n', and has these: host, ts"),
            ("COPY t TO 'june/t.csv'", "already"),
            ("COPY t FROM 'nothing.csv'", "there is no file copies/nothing.csv"),
            ("COPY t TO '../regions/x.csv'", "no name of a file"),
            ("COPY t TO '/tmp/x.csv'", "say 'tmp/x.csv' for copies/tmp/x.csv in the object store"),
            ("COPY t TO 'x.txt'", "csv and parquet"),
            ("COPY t FROM 'june/t.csv' WITH (FORMAT = 'parquet')", "cannot be read as parquet"),
            ("COPY (SELECT 1) FROM 'june/t.csv'", "expected a table"),
        ):
            answer = await w.sql(sql)
            assert answer.status_code == 400 and why in answer.json()["error"], answer.text


async def test_a_mount_that_hangs_stops_nothing_but_copy(tmp_path: Path) -> None:
    """Its threads were those of large statements and writes, too. To open a pipe waits as such a mount does."""
    (tmp_path / "copies").mkdir()
    os.mkfifo(pipe := tmp_path / "copies" / "hangs.csv")
    async with world(object_store=ObjectStoreConfig(directory=str(tmp_path))) as w:
        await w.sql("CREATE TABLE t (ts TIMESTAMP TIME INDEX, v DOUBLE)")
        copying = asyncio.gather(*(w.sql("COPY t FROM 'hangs.csv'") for _ in range(WORKER_THREADS)))
        try:
            pools = (w.frontend._workers, w.frontend._store_workers)
            await until(lambda: any(len(pool._unfinished) == WORKER_THREADS for pool in pools), "all of them hang")
            async with asyncio.timeout(20):
                assert await w.rows(f"SHOW TABLES /* {'long ' * 20_000} */") == [["t"]]
        finally:
            with pipe.open("r+b", buffering=0):
                await copying


@pytest.mark.slow
async def test_times_come_back_in_a_session_of_another_zone(tmp_path: Path) -> None:
    """P1: a time in CSV says its zone. Without that, it was read as a time of day in the zone of the reader."""
    async with cluster(tmp_path, object_store=ObjectStoreConfig(directory=str(tmp_path / "objects"))) as c:
        await c.world.sql(MADE)
        for name, (writer, reader) in enumerate(permutations(("UTC", "Asia/Tokyo"))):
            sql = f"""SET TIME ZONE '{writer}'; COPY t TO '{name}.csv'; SET TIME ZONE '{reader}';
                TRUNCATE again; COPY again FROM '{name}.csv'; SELECT ts FROM again ORDER BY ts"""
            assert await c.world.rows(sql) == [[1], [2]]

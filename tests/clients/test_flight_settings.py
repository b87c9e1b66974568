"""No session outlives a call of Flight SQL, so `USE` and `SET` stand before a statement that has values."""

import asyncio
import datetime
from pathlib import Path

import adbc_driver_manager
import pyarrow as pa
import pytest
from adbc_driver_flightsql import dbapi

from tests.integration.frontend.harness import cluster
from tests.ports import free_ports

MADE = """CREATE TABLE t (h STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v INT); CREATE DATABASE lab;
CREATE TABLE lab.t (h STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v DOUBLE)"""


def use_settings(port: int) -> None:
    """Each is as with the header in its place."""
    with dbapi.connect(f"grpc://127.0.0.1:{port}", autocommit=True) as db, db.cursor() as cursor:
        assert cursor.adbc_prepare("USE lab; DELETE FROM t WHERE v < ?") == pa.schema({"$1": pa.float64()})
        with pytest.raises(adbc_driver_manager.Error, match="replace one another"):
            cursor.executemany("USE lab; INSERT INTO t (h, v) VALUES (?, ?)", [("a", 1.0), ("a", 2.0)])
        morning = datetime.datetime.fromisoformat("1970-01-01 09:00:01")
        cursor.executemany("SET TIME_ZONE = 'Asia/Tokyo'; INSERT INTO t SELECT 'z', ?, 1", [(morning,)])
        with pytest.raises(adbc_driver_manager.Error, match=r"statement 2 of 2\. Those before it have run"):
            cursor.execute("CREATE VIEW v AS SELECT 1; DROP TABLE nowhere")
        cursor.execute("DROP VIEW v, public.v")
        moved = "DELETE FROM t WHERE h = $1; USE lab; INSERT INTO t VALUES ($1, 2, 2)"
        cursor.executemany(moved, [("a",), ("b",)])


async def test_settings_hold_for_the_values_behind_them_and_no_further(tmp_path: Path) -> None:
    """Values had the types of another table and another zone, and a `USE` held for the next row of values, too."""
    port = free_ports(1)[0]
    async with cluster(tmp_path, flight_listen=f"127.0.0.1:{port}") as c:
        rows = "INSERT INTO t VALUES ('a', 1, 1), ('b', 1, 1); INSERT INTO lab.t VALUES ('b', 1, 1)"
        assert (await c.world.sql(f"{MADE}; {rows}")).is_success
        await asyncio.to_thread(use_settings, port)
        assert await c.world.rows("SELECT h, ts FROM t") == [["z", 1_000]]
        assert await c.world.rows("SELECT h, ts FROM lab.t ORDER BY h, ts") == [["a", 2], ["b", 1], ["b", 2]]


def set_by_values(port: int) -> None:
    """Each row has its own zone, or its own database."""
    with dbapi.connect(f"grpc://127.0.0.1:{port}", autocommit=True) as db, db.cursor() as cursor:
        zoned = "SET TIME_ZONE = ?; INSERT INTO t VALUES (?, '1970-01-01 09:00:01', 1)"
        cursor.executemany(zoned, [("Asia/Tokyo", "a"), ("+08:00", "b")])
        cursor.executemany("USE ?; INSERT INTO t VALUES (?, 5, 1)", [("lab", "c"), ("public", "d")])


async def test_a_setting_may_have_a_value(tmp_path: Path) -> None:
    """It was run when the text was prepared, and `$1` was no time zone."""
    port = free_ports(1)[0]
    async with cluster(tmp_path, flight_listen=f"127.0.0.1:{port}") as c:
        assert (await c.world.sql(MADE)).is_success
        await asyncio.to_thread(set_by_values, port)
        assert await c.world.rows("SELECT h, ts FROM t ORDER BY h") == [["a", 1_000], ["b", 3_601_000], ["d", 5]]
        assert await c.world.rows("SELECT h FROM lab.t") == [["c"]]

"""A time before 1970 is the same time, whichever way it takes into a table or out of it."""

from typing import Any

import pyarrow as pa

from groundwork.core.table import Column, ColumnRole, Schema
from metasrv_frontend.core.postgres.rows import written
from metasrv_frontend.core.session import TableName
from metasrv_frontend.core.sql.inserts import found_to_batch
from metasrv_frontend.core.sql.statements import InsertQuery

SCHEMA = Schema(1, (Column("ts", "timestamp_s", ColumnRole.TIME),))


def _stored_s(times: Any) -> list[Any]:
    batch = found_to_batch(InsertQuery(TableName("", "t"), (), ""), pa.table({"ts": times}), SCHEMA, "UTC", 0)
    return batch["ts"].cast(pa.int64()).to_pylist()


def test_a_finer_time_is_cut_to_the_earlier_one() -> None:
    """As its text is. It would else replace the row of the next second."""
    times = pa.array([-1, -(10**9), 1, 1 - 2**63], pa.timestamp("ns"))
    assert _stored_s(times) == _stored_s(times.cast(pa.string())) == [-1, -1, 0, -9_223_372_037]
    assert written(pa.array([-1, None], times.type)).to_pylist() == [b"1969-12-31 23:59:59.999999", None]

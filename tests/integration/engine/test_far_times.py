"""Times at the ends of what a column can say: one that is acknowledged must come through a flush."""

import pytest

from groundwork.core.table import TIME_MAX, TIME_MIN, Column, ColumnRole, Schema
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import Node, Row
from tests.sim.objects import Bucket

SECONDS = TIME_MAX // 1_000


@pytest.mark.parametrize(
    ("unit", "kept", "refused"),
    [
        ("timestamp_s", [(-SECONDS, SECONDS), (SECONDS, -SECONDS)], [(SECONDS + 1, 0), (-SECONDS - 1, 0)]),
        ("timestamp_ns", [(TIME_MIN, None), (TIME_MAX - 1, 0)], [(TIME_MAX, 0), (0, SECONDS + 1)]),
    ],
)
async def test_p1_a_time_that_no_file_can_keep_is_refused(
    bucket: Bucket, unit: str, kept: list[Row], refused: list[Row]
) -> None:
    """P1: too many seconds made every flush of the region fail, and a flush left out a row of the very last time."""
    schema = Schema(1, (Column("ts", unit, ColumnRole.TIME), Column("seen", "timestamp_s", ColumnRole.FIELD)))
    a = await Node(bucket, "a", 1).start()
    await a.open(1, schema=schema)
    for row in refused:
        assert (await a.write(1, [(1, None), row], schema=schema)).outcome == pb.BAD_REQUEST
    for _ in range(2):
        await a.put(1, kept, schema=schema)
        assert await a.rows(1) == kept
        [flushed] = await a.engine.flush([], merge=True)
        assert flushed.outcome == pb.DONE
        assert await a.rows(1) == kept
    await a.kill()

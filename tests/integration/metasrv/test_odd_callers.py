"""What one frontend or datanode sends does not swell the replicated state, nor harm what others send."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from groundwork.core.ids import Lane
from groundwork.core.wire import lane_to_wire
from groundwork.protos.metasrv.v1.nodes_pb2 import ReportRequest
from tests.integration.metasrv.world import CPU, datanode, solo


async def test_a_frontend_does_not_say_how_files_name_a_column(tmp_path: Path) -> None:
    """A long name was copied with each change of the type, until no snapshot could hold the table."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        table = await routes.create_table("cpu", [replace(column, stored="_metasrv_epoch") for column in CPU])
        assert {column.stored for column in table.schema.columns} == {""}
        with pytest.raises(BadInput, match="no type has a name"):
            await routes.change_type("cpu", CPU[-1].name, "x" * 100_000)


async def test_reports_that_are_too_large_take_no_other_with_them(tmp_path: Path) -> None:
    """They share a command with those of all datanodes. A lane that none can have would stay in the state."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        (region_id,) = (await routes.create_table("cpu", CPU, partitions=1)).region_ids
        request, epoch = ReportRequest(sender=one.sender), service.machine.state.regions[region_id].epoch
        large, odd, honest = (request.regions.add(region_id=region_id, epoch=epoch) for _ in range(3))
        large.covered.stays.add(lane=lane_to_wire(Lane("x" * 2_200_000, 1, 0)), epoch=1)
        odd.failed.lane.CopyFrom(lane_to_wire(Lane("x" * 1_000, 1, 0)))
        honest.failed.kind = "honest"
        reply = await one.nodes.Report(request, timeout=20)
        assert [refused.index for refused in reply.refused] == [1]
        assert service.machine.state.failures[region_id].kind == "honest"

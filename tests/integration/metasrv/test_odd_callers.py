"""What one frontend or datanode sends does not swell the replicated state, nor harm what others send."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from groundwork.core.ids import Lane
from groundwork.core.wire import lane_to_wire
from groundwork.protos.metasrv.v1.nodes_pb2 import ReportRequest
from metasrv.core.commands import Bootstrap, encode
from tests.integration.metasrv.world import CLUSTER, CPU, datanode, solo
from tests.integration.raft.cluster import until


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


async def test_p1_a_late_report_of_a_former_generation_frees_no_lane(tmp_path: Path) -> None:
    """P1: it names a stay that this generation never knew. The one that it knew was forgotten, and the lane trimmed."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        (region_id,) = (await routes.create_table("cpu", CPU, partitions=1)).region_ids
        state = service.machine.state
        before, late = state.regions[region_id], ReportRequest(sender=one.sender)
        lost_epoch = before.epoch + 10
        covered = late.regions.add(region_id=region_id, epoch=lost_epoch).covered
        covered.stays.add(lane=lane_to_wire(before.lane), epoch=lost_epoch, start=1, covered=2)
        await service.consensus.propose(encode(Bootstrap(cluster_id=CLUSTER, generation=2)), 20_000)
        await until(lambda: not service._proposer.waits_for_lost_changes, "the generation has begun")
        async with datanode(service.config.listen, "dn-2"):
            await until(lambda: state.regions[region_id].lane.node_id == "dn-2", "it is failed over")
            await one.nodes.Report(late, timeout=20)
            assert before.lane.incarnation < state.lowest_trimmed_incarnation()

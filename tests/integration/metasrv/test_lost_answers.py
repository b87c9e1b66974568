"""A change was committed, and its answer was lost. Whoever has asked again still waits for the moves."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from datanode_agent.agent.metasrv_link import MetasrvLink
from groundwork.runtime.clock import SystemClock
from metactl.main import cli
from metasrv.service import Service
from tests.integration.metasrv.world import CLUSTER, CPU, beating, datanode, solo
from tests.lossy import LossyLine, laid


@asynccontextmanager
async def _all_on_one(tmp_path: Path) -> AsyncIterator[Service]:
    """dn-1 has eight regions, and dn-2 none. No move ever ends."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        for region_id in (await routes.create_table("cpu", CPU, partitions=8)).region_ids:
            await one.serve(region_id, epoch=service.machine.state.regions[region_id].epoch)
        async with datanode(service.config.listen, "dn-2") as two, beating(two):
            yield service


@pytest.mark.slow
async def test_p4_a_datanode_that_stops_learns_which_regions_move(tmp_path: Path) -> None:
    """P4: it took none for moving, and stopped with all of them."""
    async with _all_on_one(tmp_path) as service, laid(LossyLine(service.config.listen, b"drain")) as line:
        link = MetasrvLink((line.address,), None, CLUSTER, "dn-1", SystemClock())
        try:
            plan = await link.drain(service.machine.state.nodes["dn-1"].incarnation, "one", 20_000)
        finally:
            await link.calls.close()
        assert (line.lost, len(plan.steps)) == (1, 8)


@pytest.mark.parametrize(("typed", "left"), [(["rebalance"], "not done within"), (["migrate", "1.0"], "1 of 1 region")])
async def test_an_operator_waits_as_after_the_first_answer(tmp_path: Path, typed: list[str], left: str) -> None:
    """A rebalance was called done at once, and a move that had worked ended with an error."""
    async with _all_on_one(tmp_path) as service, laid(LossyLine(service.config.listen, typed[0].encode(), 1)) as line:
        named = [f"--metasrv={line.address}", f"--cluster-id={CLUSTER}", *typed, "--yes", "--wait", "--timeout=0s"]
        with capture_logs():
            waited = await asyncio.to_thread(CliRunner().invoke, cli, named, catch_exceptions=False)
        assert (line.lost, waited.exit_code, left in waited.output) == (1, 1, True), waited.output

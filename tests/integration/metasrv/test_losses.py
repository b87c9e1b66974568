"""What `metactl` says and does about a region that waits for an operator."""

import asyncio
import os
import re
import subprocess
from pathlib import Path

import httpx
import pytest

from groundwork.core.ids import region_id
from groundwork.protos.metasrv.v1.nodes_pb2 import RegionReport, ReportRequest
from metasrv.service import Service
from tests.integration.cluster.metactl_runner import METACTL, environment
from tests.integration.metasrv.test_night import _metactl
from tests.integration.metasrv.world import CLUSTER, CPU, Datanode, beating, datanode, eventually, solo

R = region_id(1, 0)


async def _report(service: Service, owner: Datanode, failed: RegionReport.Failed, region: int = R) -> None:
    report = RegionReport(region_id=region, epoch=service.machine.state.regions[region].epoch, failed=failed)
    await owner.nodes.Report(ReportRequest(sender=owner.sender, regions=[report]), timeout=20)


def _gone(message: str) -> RegionReport.Failed:
    return RegionReport.Failed(kind="trimmed", message=message)


@pytest.mark.slow
async def test_p1_a_yes_accepts_only_the_plan_that_was_shown(tmp_path: Path) -> None:
    """P1: more is lost each time that the operator is asked."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        await routes.create_table("cpu", CPU)
        await _report(service, one, _gone("a little"))
        keyboard, terminal = os.openpty()
        with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(terminal, "rb") as stdin:
            asking = await asyncio.create_subprocess_exec(
                METACTL, f"--metasrv={service.config.listen}", f"--cluster-id={CLUSTER}", "accept-loss", "1.0",
                env=environment(tmp_path), stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            )  # fmt: skip
            assert asking.stdout is not None
            for lost in ("more", "all of it"):
                await asking.stdout.readuntil(b"o it?")
                await _report(service, one, _gone(lost))
                keys.write(b"y\n")
            said, _ = await asking.communicate()
        assert not service.machine.state.losses
        assert asking.returncode == 2 and b"all of it" in said


async def test_a_read_only_region_is_not_counted_as_serving(tmp_path: Path) -> None:
    """The first line of `status` tells of it. The dashboard and the metrics count alike, and `routes` names it."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        await routes.create_table("cpu", CPU, partitions=2)
        for region in (R, R + 1):
            await one.serve(region, epoch=service.machine.state.regions[region].epoch)
        await _report(service, one, RegionReport.Failed(kind="damaged", read_only=True))
        said = " ".join((await _metactl(service, "status")).output.split())
        assert "(1 read-only, 1 serving)" in said
        assert said.startswith("nothing can be written to region 1.0 until an operator decides")
        async with httpx.AsyncClient(timeout=20, trust_env=False, verify=False) as http:
            seen = (await http.get(f"http://{service.config.http_listen}/v1/overview")).json()
            found = (await http.get(f"http://{service.config.http_listen}/v1/routes?table=cpu")).json()
            metrics = (await http.get(f"http://{service.config.http_listen}/metrics")).text
        assert seen["phases"] == {"read-only": 1, "serving": 1}
        assert found["read_only"] == [R]
        assert all(f'metasrv_regions{{phase="{phase}"}} 1.0' in metrics for phase in ("read-only", "serving"))
        shown = re.findall(r"(1\.\d) .* ([A-Z-]+) ", (await _metactl(service, "routes", "cpu")).output)
        assert shown == [("1.0", "READ-ONLY"), ("1.1", "SERVING")]


async def test_doctor_lists_a_closed_region_once(tmp_path: Path) -> None:
    """Of four regions one is closed, one became read-only while it served, and two still open."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        await routes.create_table("cpu", CPU, partitions=4)
        await _report(service, one, _gone("a little"))
        await one.serve(R + 1, epoch=service.machine.state.regions[R + 1].epoch)
        await _report(service, one, RegionReport.Failed(kind="damaged", read_only=True), R + 1)
        said = " ".join((await _metactl(service, "doctor")).output.split())
        assert "regions 1.0, 1.1 until an operator decides" in said and "still have to open 2 regions" in said


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "told"), [("trimmed", "much more"), ("damaged", "stays closed")])
async def test_who_waits_is_told_that_the_region_asks_again(tmp_path: Path, kind: str, told: str) -> None:
    """It has another loss, or damage that cannot be accepted. To wait longer does not help."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        await routes.create_table("cpu", CPU)
        await _report(service, one, _gone("a little"))
        waiting = asyncio.create_task(_metactl(service, "accept-loss", "1.0", "--yes", "--wait", "--timeout=20s"))

        async def accepted() -> bool:
            return R in service.machine.state.losses

        await eventually(accepted)
        await _report(service, one, RegionReport.Failed(kind=kind, message="much more"))
        done = await waiting
        assert (done.exit_code, told in done.output, "not done within" in done.output) == (1, True, False), done.output


async def test_a_dry_run_says_that_the_level_is_not_active(tmp_path: Path) -> None:
    """It once showed a plan that was refused only after the operator had agreed to it."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        await routes.create_table("cpu", CPU)
        await _report(service, one, _gone("a little"))
        service.machine.state.feature_level = 1  # as after an upgrade
        done = await _metactl(service, "accept-loss", "1.0", "--dry-run")
        said = " ".join(done.output.split())
        assert (done.exit_code, "`metactl activate`" in said, "a little" in said) == (2, True, True), said


async def test_the_plan_says_that_a_file_which_is_back_is_kept(tmp_path: Path) -> None:
    """metasrv has only the old report. An operator who had put the file back read that it would be given up."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        await routes.create_table("cpu", CPU)
        await _report(service, one, RegionReport.Failed(kind="damaged", read_only=True, message="a file is lost"))
        said = " ".join((await _metactl(service, "accept-loss", "1.0", "--dry-run")).output.split())
        assert "A file that was put back is kept" in said and "earlier report: a file is lost" in said

"""The dashboard as browsers get it: its files, its summary, and what it tells of a failover."""

import asyncio
import json
import re
from pathlib import Path
from typing import Any

import httpx
import msgspec
import pytest

from groundwork.core.consensus import StateMachine
from groundwork.core.levels import FEATURE_LEVEL
from groundwork.protos.metasrv.v1 import nodes_pb2, types_pb2
from groundwork.protos.metasrv.v1.admin_pb2 import StatusRequest
from groundwork.protos.metasrv.v1.nodes_pb2_grpc import NodesStub
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import ObjectStoreConfig
from groundwork.runtime.rpc import aio_channel
from metasrv.api.dashboard import FILES, FRESH_MS, Summary
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.api.status import StatusFace
from metasrv.core.machine import Machine
from tests.authority import Authority
from tests.integration.metasrv.world import CLUSTER, CPU, beating, configs, datanode, eventually, replica, solo
from tests.sim.clock import SimClock, run_sim
from tests.sim.solo import SoloConsensus
from tests.stores import Stores


def _http(address: str) -> httpx.AsyncClient:
    return httpx.AsyncClient(base_url=f"http://{address}", timeout=20, trust_env=False, verify=False)


async def test_nothing_but_its_own_files_runs_in_the_page(tmp_path: Path) -> None:
    """No script or style stands in the page itself, nothing comes from elsewhere, and nothing can be changed by it."""
    async with solo(tmp_path) as (service, _), _http(service.config.http_listen) as http:
        page = await http.get("/")
        assert "default-src 'none'; script-src 'self'; style-src 'self'" in page.headers["content-security-policy"]
        assert not re.search(r"<script>|<style|style=|\son\w+=", page.text)
        named = {"/dashboard/index.html", *re.findall(r'"(/[^"]+)"', page.text)}
        for name in FILES:
            file = await http.get(f"/dashboard/{name}")
            assert (file.status_code, file.headers["x-content-type-options"]) == (200, "nosniff")
            named |= set(re.findall(r'from "(/[^"]+)"', file.text))
            assert set(re.findall(r"https?://[\w./]+", file.text)) <= {"http://www.w3.org/2000/svg"}
        assert named == {f"/dashboard/{name}" for name in FILES}
        assert (await http.get("/dashboard/..%2Fmain.py")).status_code == 404
        for path in ("/", "/v1/overview", "/v1/explain"):
            assert (await http.post(path)).status_code == 405
            assert (await http.get(path, headers={"sec-fetch-site": "cross-site"})).status_code == 403


def test_all_who_look_get_one_summary(tmp_path: Path) -> None:
    """However many browsers ask within a second, it is made once; each hears how old it is."""

    async def story() -> None:
        machine = Machine()
        consensus = SoloConsensus(machine)
        await consensus.start()
        parts = Parts(configs(tmp_path, 1)[0], SimClock(), machine, consensus, Metrics())
        summary = Summary(parts, StatusFace(parts))
        [first, *others] = await asyncio.gather(*(summary.latest() for _ in range(10)))
        assert others == [first] * 9 and first[1] == 0
        await asyncio.sleep(FRESH_MS / 2_000)
        assert await summary.latest() == (first[0], FRESH_MS / 2)
        await asyncio.sleep(FRESH_MS / 2_000)
        made, age_ms = await summary.latest()
        assert made != first[0] and age_ms == 0

    run_sim(story())


async def test_the_summary_is_made_anew(tmp_path: Path) -> None:
    """Whoever looks again sees who has come since."""
    async with (
        solo(tmp_path) as (service, _),
        _http(service.config.http_listen) as http,
        datanode(service.config.listen, "dn-1"),
    ):

        async def seen() -> Any:
            answer = await http.get("/v1/overview")
            return int(answer.headers["age-ms"]) >= 0 and answer.json()["sites"]

        assert [site["name"] for site in await eventually(seen)] == ["site-1"]


@pytest.mark.slow
async def test_it_says_why_a_datanode_was_failed_over(tmp_path: Path) -> None:
    """P6: in the very words of `metactl explain`, with the phases of the failover, and what to do next."""
    async with (
        solo(tmp_path, lease_ms=1_000) as (service, routes),
        _http(service.config.http_listen) as http,
        datanode(service.config.listen, "dn-1") as one,
        datanode(service.config.listen, "dn-2", site="site-2") as two,
    ):
        one.unflushed_bytes = two.unflushed_bytes = 100
        async with beating(one, two):
            table = await routes.create_table("cpu", CPU, partitions=4)
        async with beating(two):

            async def seen() -> Any:
                found = (await http.get("/v1/overview")).json()
                return found if found["failovers"] and found["tables"][0]["sites"] == {"site-2": 4} else None

            found = await eventually(seen)
            await two.serve(*table.region_ids, epoch=service.machine.state.regions[table.region_ids[0]].epoch)
            failover, lost = found["failovers"][0], found["sites"][0]["nodes"][0]
            assert failover["heard_wall_ms"] < failover["suspected_wall_ms"] <= failover["decided_wall_ms"]
            assert (lost["node_id"], lost["status"], lost["why"]) == ("dn-1", "lost", failover["sentence"])
            assert [site["nodes"][0]["unflushed_bytes"] for site in found["sites"]] == [0, 100]
            told = (await http.get("/v1/explain", params={"node_id": "dn-1"})).json()["sentences"]
            assert any(failover["sentence"] in sentence for sentence in told)
            assert [one["what"].partition(" (")[0] for one in found["findings"][:2]] == [
                "datanodes still have to open 4 regions, and nothing is written there until then",
                "dn-1 is gone",
            ]

            async def served() -> Any:
                return (await http.get("/v1/overview")).json()["failovers"][0]["serving"]

            assert await eventually(served) == failover["regions"]


async def test_it_says_why_a_datanode_was_not_failed_over(tmp_path: Path) -> None:
    """P6: its regions take no writes, and whoever looks reads beside it who paused what, and why."""
    async with (
        solo(tmp_path, lease_ms=1_000) as (service, routes),
        _http(service.config.http_listen) as http,
        datanode(service.config.listen, "dn-1") as one,
        datanode(service.config.listen, "dn-2", site="site-2") as two,
    ):
        async with beating(one, two):
            pause = {"scope": "node/dn-1", "for_ms": 600_000, "reason": "new disk"}
            await routes.calls.operate("pause", pause, "ann", 20_000)
        async with beating(two):

            async def why() -> str:
                site = (await http.get("/v1/overview")).json()["sites"][0]
                return site["nodes"][0]["why"] if site["nodes"][0]["status"] == "silent" else ""

            assert (await eventually(why)).startswith(
                "dn-1 is silent and is not failed over: ann paused node/dn-1 (new disk), for "
            )


async def test_a_damaged_region_is_told_first(tmp_path: Path) -> None:
    """All datanodes are well, and still nothing can be written there until somebody looks."""
    async with (
        solo(tmp_path) as (service, routes),
        _http(service.config.http_listen) as http,
        datanode(service.config.listen, "dn-1") as one,
    ):
        [region_id] = (await routes.create_table("cpu", CPU)).region_ids
        epoch = service.machine.state.regions[region_id].epoch
        failed = nodes_pb2.RegionReport.Failed(kind="damaged", message="entry 7", read_only=True)
        report = nodes_pb2.RegionReport(region_id=region_id, epoch=epoch, failed=failed)
        await one.nodes.Report(nodes_pb2.ReportRequest(sender=one.sender, regions=[report]))
        worst = (await http.get("/v1/overview")).json()["findings"][0]
        assert (worst["level"], "region 1.0" in worst["what"]) == ("down", True)
        assert "metasrv_regions_stuck 1.0" in (await http.get("/metrics")).text


async def test_a_follower_whose_leader_is_away_tells_what_it_knows(tmp_path: Path) -> None:
    """Whoever opens the page at the moment of a loss gets one: it says that nobody leads."""
    machine = Machine()
    consensus = SoloConsensus(machine)
    consensus.set_leader(False, "metasrv-2")
    parts = Parts(configs(tmp_path, 3)[0], SystemClock(), machine, consensus, Metrics())
    made, _ = await Summary(parts, StatusFace(parts)).latest()
    await parts.peers.close()
    seen = json.loads(made)
    assert (seen["as_leader"], seen["findings"][0]["what"][:33]) == (False, "no replica of metasrv leads, so n")
    assert [replica["answers"] for replica in seen["replicas"]] == [True, False, False]


async def test_it_marks_no_leader_while_it_says_that_none_leads(tmp_path: Path) -> None:
    """A replica that wakes from a stop knows of no leader, though another one answers that it leads."""
    first, second = configs(tmp_path, 2)
    machine = Machine()
    consensus = SoloConsensus(machine, second.node_id)
    consensus.set_leader(False)
    parts = Parts(second, SystemClock(), machine, consensus, Metrics())
    async with replica(first):
        made, _ = await Summary(parts, StatusFace(parts)).latest()
        await parts.peers.close()
    seen = json.loads(made)
    assert seen["findings"][0]["what"].startswith("no replica of metasrv leads")
    assert [(replica["answers"], replica["leads"]) for replica in seen["replicas"]] == [(True, False)] * 2


async def test_it_names_a_replica_that_answers_and_is_not_ready(tmp_path: Path) -> None:
    """That one is no part of a majority: nobody must read that there is nothing to mend."""
    first, second = configs(tmp_path, 2)

    def without_a_leader(machine: StateMachine, *_: object) -> SoloConsensus:
        consensus = SoloConsensus(machine, second.node_id)
        consensus.set_leader(True)  # it has had a term, so it does not take one at its start
        consensus.set_leader(False)
        return consensus

    async def findings() -> list[str]:
        seen = (await http.get("/v1/overview")).json()
        return [one["what"] for one in seen["findings"] if "metasrv-2 is not ready" in one["what"]]

    async with replica(first), replica(second, without_a_leader), _http(first.http_listen) as http:
        [said] = await eventually(findings)
    assert said.startswith("metasrv-2 is not ready, so no other one may be lost: it hears no leader")


async def test_it_says_whose_certificate_ends_soon(tmp_path: Path) -> None:
    """Those of datanodes and stores, too, as `metactl doctor` does: whoever connects to them sees it."""
    authority = Authority(tmp_path)
    tls = authority.issue("metasrv-1")  # good for a day
    config = configs(tmp_path, 1)[0]
    at = config.listen  # this one stands for all
    objects = ObjectStoreConfig(directory=config.object_store.directory, sites=(at,))
    config = msgspec.structs.replace(config, tls=tls, object_store=objects)
    async with replica(config) as service, _http(config.http_listen) as http:
        sender = types_pb2.Sender(cluster_id=CLUSTER, node_id="dn-1")
        asked = nodes_pb2.RegisterRequest(
            sender=sender, address=at, locality="site-1/a", lanes=2, capacity_regions=1, folder_id="f",
            feature_level=FEATURE_LEVEL,
        )  # fmt: skip
        async with aio_channel(at, authority.issue("dn-1")) as channel:

            async def begun() -> str:
                return service.machine.state.cluster_id

            await eventually(begun)
            await NodesStub(channel).Register(asked, timeout=20, wait_for_ready=True)

        async def told() -> Any:
            found = [one["what"] for one in (await http.get("/v1/overview")).json()["findings"]]
            ends = {text.partition(" ends in ")[0] for text in found if " ends in " in text}
            return ends if len(ends) == 3 else None

        whose = ("metasrv-1", "dn-1", f"the store {at}")
        assert await eventually(told) == {f"the certificate of {name}" for name in whose}


@pytest.mark.slow
@pytest.mark.parametrize("standalone", [False, True])
async def test_it_names_a_store_that_is_away_under_tls_too(tmp_path: Path, standalone: bool) -> None:
    """It asked no store then, and said that any one site may be lost while two of them were dead."""
    authority = Authority(tmp_path)
    stores = Stores(tmp_path, tls=authority.issue)
    await stores.start()
    objects = ObjectStoreConfig(sites=tuple(store.listen for store in stores.configs.values()))
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=authority.issue("metasrv-1"), object_store=objects)
    if standalone:  # it has a certificate only for the stores
        config = msgspec.structs.replace(
            config, tls=None, object_store=ObjectStoreConfig(sites=objects.sites, tls=config.tls)
        )
    machine = Machine()
    parts = Parts(config, SystemClock(), machine, SoloConsensus(machine), Metrics())
    summary = Summary(parts, StatusFace(parts))

    async def of_stores() -> list[str]:
        seen = json.loads(await summary.make())
        answering = [store["node_id"] for store in seen["stores"] if store["answers"]]
        found = [one["what"] for one in seen["findings"] if one["what"].startswith("of the stores")]
        told = await StatusFace(parts).of_cluster(StatusRequest(), None)
        assert bool(told.stores_at_risk) is standalone, "the operators of a cluster ask the stores themselves"
        assert seen["stores_hidden"] is standalone
        return found if sorted(answering) == ["store-1", "store-3"] else []

    await stores.stop("store-2")
    [said] = await eventually(of_stores)
    assert "may be lost" not in said.replace("no other site may be lost", "")
    await parts.stores.close()
    await stores.stop()

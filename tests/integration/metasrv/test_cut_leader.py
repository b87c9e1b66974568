"""Links between replicas are cut. `metactl doctor` blames no replica for that, and the dashboard finds the leader."""

import asyncio
import time
from contextlib import AsyncExitStack, closing
from functools import partial
from pathlib import Path

import httpx
import pytest
from msgspec.structs import replace

from groundwork.client.replica_calls import ReplicaCalls
from metactl.asking import Metasrv
from metactl.commands.dashboard_server import Dashboard
from metasrv.core.findings import findings
from tests.integration.metasrv.world import CLUSTER, configs, embedded, eventually, leader_of, replica
from tests.links import Links


async def _is_told(address: str, said: str) -> None:
    """Wait until that is the only finding about who answers, for who asks at this address."""

    async def look() -> bool:
        with closing(Metasrv([address])) as asked:
            found = findings(await asyncio.to_thread(asked.status), None, {}, time.time())
        return [said in one.what for one in found if "not reach" in one.what or "not answer" in one.what] == [True]

    await eventually(look, 30)


@pytest.mark.slow
async def test_the_doctor_says_who_does_not_reach_whom(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It said that the follower does not answer, and sent the operator to a host where all was well."""
    monkeypatch.setattr("metasrv.core.sites.STARTED_S", -1)
    with Links() as links:
        async with AsyncExitStack() as stack, AsyncExitStack() as last:
            services = []
            for here, config in enumerate(configs(tmp_path, 3), 1):
                peers = {name: links.relay(here, int(name[-1]), at) for name, at in config.peers.items()}
                mine = replace(config, peers={**peers, config.node_id: config.listen})
                services.append(await (last if here == 3 else stack).enter_async_context(replica(mine, embedded(mine))))
            await (await leader_of(services)).consensus.transfer("metasrv-1")
            await leader_of(services[:1])
            first = services[0].config.listen
            links.cut((1, 3), (3, 1))
            await _is_told(first, "metasrv-1 does not reach metasrv-3, although both run")
            await last.aclose()
            await _is_told(first, "of 3 replicas of metasrv does not answer")


@pytest.mark.slow
async def test_a_follower_has_a_wrong_address_of_the_leader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It hears the leader, and cannot answer. Asked there the doctor blamed the leader, and elsewhere found nothing."""
    monkeypatch.setattr("metasrv.core.sites.STARTED_S", -1)
    monkeypatch.setattr("metasrv.api.status.LEARN_MS", 100)
    first, second, third = configs(tmp_path, 3)
    async with replica(first, embedded(first)) as one, replica(second, embedded(second)) as two:
        async with replica(third, embedded(third)) as three:
            await (await leader_of([one, two, three])).consensus.transfer("metasrv-1")
            await leader_of([one])
        wrong = replace(third, peers={**third.peers, "metasrv-1": "127.0.0.1:1"})
        async with replica(wrong, embedded(wrong)):
            for asked in (first, third):
                await _is_told(asked.listen, "metasrv-3 does not reach metasrv-1")


@pytest.mark.slow
async def test_the_dashboard_does_not_believe_a_replica_that_is_cut_off(tmp_path: Path) -> None:
    """It has the first address. The page said for good that no replica leads."""
    with Links() as links:
        async with AsyncExitStack() as stack:
            services = []
            for here, config in enumerate(configs(tmp_path, 3), 1):
                peers = {name: links.relay(here, int(name[-1]), at) for name, at in config.peers.items()}
                mine = replace(config, peers={**peers, config.node_id: config.listen})
                services.append(await stack.enter_async_context(replica(mine, embedded(mine))))
            await leader_of(services)
            links.cut((1, 2), (2, 1), (1, 3), (3, 1))
            await leader_of(services[1:])

            async def page_of(asked: list[str]) -> httpx.AsyncClient:
                calls = ReplicaCalls(asked, CLUSTER)
                stack.push_async_callback(calls.close)
                transport = httpx.ASGITransport(Dashboard(calls, "somebody", "secret").app())
                return httpx.AsyncClient(transport=transport, base_url="http://page", headers={"x-key": "secret"})

            async def says(page: httpx.AsyncClient, has_leader: bool) -> bool:
                return (await page.get("/v1/overview")).json().get("as_leader") is has_leader

            addresses = [service.config.listen for service in services]
            for asked, has_leader in ((addresses[:1], False), (addresses, True)):
                await eventually(partial(says, await page_of(asked), has_leader), 30)

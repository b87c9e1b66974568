"""What only a frontend, a datanode or a standalone knows of its links reaches the lines that `metactl` prints."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from datanode_agent.config import load
from datanode_agent.service import Agent
from groundwork.runtime.config import ObjectStoreConfig
from groundwork.runtime.rpc import aio_server, listen
from metactl.main import cli
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.rows import Piece
from metasrv_frontend.service import Frontend
from tests.authority import Authority
from tests.integration.agent.harness import write_config
from tests.integration.metasrv.world import CLUSTER, CPU, configs, eventually, replica, solo
from tests.integration.raft.cluster import until
from tests.ports import free_ports
from tests.stores import Stores

pytestmark = pytest.mark.slow


async def _printed(address: str, *words: str) -> str:
    done = await asyncio.to_thread(CliRunner().invoke, cli, [f"--metasrv={address}", *words])
    return " ".join(f"{done.output} {done.exception}".split())


async def _is_told_until_mended(address: str, said: str, silent: str) -> str:
    """The doctor says so until somebody listens at the address `silent`. Returns all that it said."""

    async def is_told() -> bool:
        return said in await _printed(address, "doctor")

    async def is_over() -> bool:
        return not await is_told()

    await eventually(is_told)
    printed = await _printed(address, "doctor")
    listen(server := aio_server(), silent, None)
    await server.start()
    try:
        await eventually(is_over)
    finally:
        await server.stop(None)
    return printed


async def _run(agent: Agent, stack: AsyncExitStack) -> None:
    stack.push_async_callback(asyncio.wait, [asyncio.create_task(agent.run())])
    stack.callback(agent.stop)
    await until(lambda: not agent.waits_for(), "the datanode is ready")


async def test_a_frontend_that_does_not_reach_a_datanode(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The datanode is well for metasrv, so nothing is failed over, and the requests of that frontend fail."""
    monkeypatch.setattr("metasrv_frontend.readiness.DATANODES_AWAY_MS_MAX", 0)
    silent, http = (f"127.0.0.1:{port}" for port in free_ports(2))
    async with solo(tmp_path, lease_ms=60_000) as (service, _), AsyncExitStack() as stack:
        at = service.config.listen
        await _run(Agent(load(write_config(tmp_path, [at], cluster_id=CLUSTER, advertise=silent, stop="fast"))), stack)
        config = FrontendConfig(cluster_id=CLUSTER, node_id="fe-1", locality="site-1/a", http_listen=http, metasrv=[at])
        await (frontend := Frontend(config)).start()
        stack.push_async_callback(frontend.stop)
        await frontend.routes.ready()
        [region_id] = (await frontend.routes.create_table("cpu", CPU)).region_ids
        assert (route := frontend.routes.route(region_id))
        assert await frontend._nodes.write(route, Piece(region_id, 1, 1, b""), 20_000, retried=False)
        printed = await _is_told_until_mended(at, "fe-1 does not reach dn-1", silent)
        assert "have the other's authority" in printed, "a refused certificate looks the same"


async def test_a_datanode_that_does_not_reach_another_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It works well for as long as the store of its own site does."""
    monkeypatch.setattr("groundwork.objects.site.UNREACHED_S", 0)
    stores, silent = Stores(tmp_path), f"127.0.0.1:{free_ports(1)[0]}"
    async with AsyncExitStack() as stack:
        await stores.start()
        stack.push_async_callback(stores.stop)
        service = await stack.enter_async_context(replica(configs(tmp_path, 1, 60_000)[0], store=stores.client()))
        at, (own, _, third) = service.config.listen, (store.listen for store in stores.configs.values())
        config = load(write_config(tmp_path, [at], cluster_id=CLUSTER, stop="fast"))
        await _run(Agent(replace(config, object_store=ObjectStoreConfig(sites=(own, silent, third)))), stack)
        await _is_told_until_mended(at, f"the store {silent} is not reached by dn-1", silent)


async def test_what_a_standalone_says_of_its_stores(tmp_path: Path) -> None:
    """Its operators cannot ask the stores. So it tells what is wrong there, and advises no command that is refused."""
    authority = Authority(tmp_path)
    stores, config = Stores(tmp_path, tls=authority.issue), configs(tmp_path, 1)[0]
    sites = tuple(store.listen for store in stores.configs.values())
    objects = replace(config.object_store, sites=sites, tls=authority.issue("metasrv-1"))
    async with AsyncExitStack() as stack:
        await stores.start()
        stack.push_async_callback(stores.stop)
        await stack.enter_async_context(replica(replace(config, object_store=objects)))
        http = await stack.enter_async_context(httpx.AsyncClient(trust_env=False, verify=False, timeout=20))
        assert "its dashboard shows each of them" in await _printed(config.listen, "stores")
        await stores.stop("store-2", "store-3")
        said = "nothing can be written or read until two sites answer"
        assert f"stores: {said}" in await _printed(config.listen, "status")
        printed = await _printed(config.listen, "doctor")
        assert printed.startswith(f"1. of the stores, {said}") and "metactl stores" not in printed
        assert 'shows each store", "level": "down"' in await _printed(config.listen, "-o", "json", "doctor")
        assert (await http.get(f"http://{config.http_listen}/v1/overview")).json()["stores_hidden"]

"""What `/ready` and `systemctl status` say of a datanode that waits: the thing to correct, not the one after it."""

import asyncio
import shutil
from pathlib import Path

import grpc.aio
import pytest
from msgspec.structs import replace

from datanode_agent.config import load
from datanode_agent.environment import of_this_machine
from datanode_agent.service import Agent
from groundwork.lanes.objects import ObjectsLog
from groundwork.objects import generations, s3
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.workers import ThreadWorkers
from tests.authority import Authority
from tests.integration.agent.harness import CLUSTER_ID, hung_server, write_config
from tests.integration.agent.replica import replica, until
from tests.sim.objects import Bucket, Faults, SimObjectStore

CLOCK = SystemClock()


async def test_it_says_what_it_waits_for(tmp_path: Path) -> None:
    """First metasrv is away, then the object store; when both answer it is ready, and says nothing more."""
    workers, bucket, faults = ThreadWorkers("test", 2), Bucket(), Faults(unreachable=True)
    await generations.begin(SimObjectStore(bucket), CLUSTER_ID, 1)
    store = SimObjectStore(bucket, faults)
    async with replica() as one:
        await one.stop()
        config = load(write_config(tmp_path, [one.address], stop="fast"))
        around = of_this_machine(config)
        around.folder.open()
        agent = Agent(config, surroundings=around)
        life = asyncio.create_task(agent.serve(store, ObjectsLog(store, CLOCK, workers), workers))

        async def says(words: str) -> None:
            await until(lambda: words in agent._readiness().why or life.done(), CLOCK, words)

        def store_away_s() -> float:
            agent._refresh_gauges()
            return agent._metrics.registry.get_sample_value("datanode_store_probe_age_seconds") or 0.0

        await says(f"no metasrv replica took its call Register; the last was {one.address}")
        assert store_away_s() == 0, "it has not asked the store, so ObjectStoreAway must not blame that"
        await one.start()
        await says("its lanes were not opened: list cluster/generations/: the store is unreachable from here")
        assert store_away_s() > 0
        faults.heal()
        await until(lambda: agent._readiness().ready or life.done(), CLOCK, "it is ready")
        assert agent._readiness().why == ""
        agent.stop()
        assert await life == 0
        around.folder.close()
    workers.close()


async def test_it_says_why_the_registration_before_came_to_nothing(tmp_path: Path) -> None:
    """Its first lane is in the way, so it registers again. Meanwhile it does not blame metasrv."""
    workers, bucket, opened, go_on = ThreadWorkers("test", 2), Bucket(), list[str](), asyncio.Event()
    await generations.begin(SimObjectStore(bucket), CLUSTER_ID, 1)

    async def gate(operation: str, key: str, when: str) -> None:
        if (operation, when) == ("create", "before") and key.startswith("lanes/"):
            opened.append(key)
            await (SimObjectStore(bucket).create(key, b"of somebody else") if len(opened) == 1 else go_on.wait())

    store = SimObjectStore(bucket, gate=gate)
    async with replica() as one:
        config = replace(load(write_config(tmp_path, [one.address], stop="fast")), lanes=1)
        around = of_this_machine(config)
        around.folder.open()
        agent = Agent(config, surroundings=around)
        life = asyncio.create_task(agent.serve(store, ObjectsLog(store, CLOCK, workers), workers))
        await until(lambda: len(opened) > 1, CLOCK, "it opens a lane of its second registration")
        assert agent._readiness().why.startswith("its lanes were not opened: ")
        go_on.set()
        await until(lambda: agent._readiness().ready, CLOCK, "it is ready")
        agent.stop()
        assert await life == 0
        around.folder.close()
    workers.close()


async def test_it_says_that_its_heartbeats_are_refused(tmp_path: Path) -> None:
    """It got the certificate of another datanode when all were renewed, and metasrv has restarted since."""
    workers, store, authority = ThreadWorkers("test", 2), SimObjectStore(Bucket()), Authority(tmp_path)
    mine, other = authority.issue("dn-1"), authority.issue("dn-2")
    await generations.begin(store, CLUSTER_ID, 1)
    async with replica(lease_ms=500) as one:
        await one.stop()
        await one.start(authority.issue("metasrv-1"))
        config = replace(load(write_config(tmp_path, [one.address], stop="fast")), tls=mine)
        around = of_this_machine(config)
        around.folder.open()
        agent = Agent(config, surroundings=around)
        life = asyncio.create_task(agent.serve(store, ObjectsLog(store, CLOCK, workers), workers))
        await until(lambda: agent._readiness().ready, CLOCK, "it is ready")
        await one.stop()
        shutil.copy(other.key, mine.key)
        shutil.copy(other.certificate, mine.certificate)
        await one.start(authority.issue("metasrv-1"))
        await until(lambda: "metasrv refuses its heartbeats" in agent._readiness().why, CLOCK, "it says why")
        assert "dn-2" in agent._readiness().why
        life.cancel()
        await asyncio.wait([life])
        around.folder.close()
    workers.close()


async def test_p3_it_ends_with_its_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """P3: it would stay ready and keep its lease, so regions that nobody can reach would never be failed over."""
    workers, store, server = ThreadWorkers("test", 2), SimObjectStore(Bucket()), grpc.aio.server()
    await generations.begin(store, CLUSTER_ID, 1)
    async with replica() as one:
        config = load(write_config(tmp_path, [one.address], stop="fast"))
        around = of_this_machine(config)
        around.folder.open()
        agent = Agent(config, surroundings=around)
        with monkeypatch.context() as library:
            library.setattr(grpc.aio, "server", lambda **_: server)
            life = asyncio.create_task(agent.serve(store, ObjectsLog(store, CLOCK, workers), workers))
            await asyncio.sleep(0)
        await until(lambda: agent._readiness().ready, CLOCK, "it is ready")
        await server.stop(None)
        await until(life.done, CLOCK, "it has ended")
        with pytest.raises(RuntimeError, match="the gRPC server ended by itself"):
            await life
        around.folder.close()
    workers.close()


def test_it_is_stopped_while_its_store_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever ends it does not wait for each request to the store to run out first."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    monkeypatch.setattr(s3, "REQUEST_TIMEOUT_MS", 3_600_000)

    async def story(store: str) -> None:
        config = write_config(tmp_path, ["127.0.0.1:9"])
        folder = f'directory = "{tmp_path / "objects"}"'
        config.write_text(config.read_text().replace(folder, f's3_bucket = "b"\ns3_endpoint = "http://{store}"'))
        agent = Agent(load(config))
        life = asyncio.create_task(agent.run())
        await asyncio.sleep(0.2)  # its first request has left
        agent.stop()
        async with asyncio.timeout(30):
            assert await life == 0

    with hung_server() as store:
        asyncio.run(story(store))

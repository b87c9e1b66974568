"""The [access] of one replica in three lacks a name. The others judge for themselves."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.errors import PermissionDenied
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.runtime.config import Access
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.api.refusals import Refusals
from metasrv.service import Service
from tests.authority import Authority
from tests.integration.metasrv.world import CLUSTER, configs, eventually, replica, solo


async def _begun(service: Service) -> None:
    async def cluster_id() -> str:
        return service.machine.state.cluster_id

    await eventually(cluster_id)


@contextlib.asynccontextmanager
async def _calls(folder: Path, denying: int, running: int = 3) -> AsyncIterator[ReplicaCalls]:
    """Those of an operator to three replicas, of which the first so many do not know him."""
    authority, addresses = Authority(folder), []
    async with contextlib.AsyncExitStack() as ends:
        for at in range(3):
            access = Access(operators=("on-call",)) if at < denying else Access()
            config = replace(configs(folder / str(at), 1)[0], tls=authority.issue("metasrv-1"), access=access)
            if at < running:
                await _begun(await ends.enter_async_context(replica(config)))
            addresses.append(config.listen)
        calls = ReplicaCalls(addresses, CLUSTER, authority.issue("moves", "operator"))
        ends.push_async_callback(calls.close)
        yield calls


async def _events(calls: ReplicaCalls) -> list[admin_pb2.Event]:
    return [event async for event in calls.events()]


async def test_the_next_replica_is_asked(tmp_path: Path) -> None:
    """The first one was asked each time: no table was made, and no datanode started."""
    async with _calls(tmp_path, 1) as calls:
        assert await _events(calls)
        assert (await calls.status(10_000)).cluster_id == CLUSTER


async def test_two_denials_are_final(tmp_path: Path) -> None:
    """Nobody waits for a third one."""
    async with _calls(tmp_path, 2, running=2) as calls:
        asked: Awaitable[object]
        for asked in (_events(calls), calls.status(10_000)):
            with pytest.raises(PermissionDenied):
                await asked


async def test_what_two_replicas_deny_is_recorded_once(tmp_path: Path) -> None:
    """Each of them tells the leader."""
    async with solo(tmp_path) as (service, _):
        for _ in range(2):
            refusals = Refusals(Parts(service.config, service.clock, service.machine, service.consensus, Metrics()))
            refusals.note(
                admin_pb2.OperateRequest(name="pause", body="{}", request_id="r"), "me", PermissionDenied("no")
            )
            await asyncio.gather(*refusals._tasks)
        assert [act.kind for act in service.machine.state.acts] == ["pause"]
        assert service.machine.state.done("r") is None  # a replica that lets him in still does it

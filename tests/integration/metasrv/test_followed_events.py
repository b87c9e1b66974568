"""Whoever follows the events hears of all, also when his replica is cut off, or he hears that some are gone."""

import asyncio
import json
import sys
from asyncio.subprocess import PIPE
from collections import deque
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from click.testing import CliRunner

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.consensus import StateMachine
from groundwork.core.errors import Unknown
from groundwork.protos.metasrv.v1.admin_pb2 import Event
from metactl.main import cli
from metasrv.api.operations import Admin
from metasrv.core.commands import Bootstrap, Note, encode
from metasrv.service import Service
from tests.integration.metasrv.world import CLUSTER, configs, replica, solo
from tests.integration.raft.cluster import until
from tests.sim.solo import SoloConsensus


@pytest.fixture(autouse=True)
def turns_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    """To the next replica."""
    monkeypatch.setattr("groundwork.client.replica_calls.FOLLOW_MS", 300)


async def _note(service: Service, sentence: str) -> None:
    await service.consensus.propose(encode(Note(kind="note", sentence=sentence)), 20_000)


async def test_a_replica_that_is_cut_off_is_left(tmp_path: Path) -> None:
    """It has nothing to tell, and never ends its stream. By HTTP it does not say that a new region is none."""

    def cut_off(machine: StateMachine, *_: object) -> SoloConsensus:
        machine.restore(list(leader.machine.snapshot()))
        consensus = SoloConsensus(machine, behind.node_id)
        consensus.set_leader(True)  # it has had a term, so it does not take one at its start
        consensus.set_leader(False)
        return consensus

    behind = configs(tmp_path, 3)[1]
    async with solo(tmp_path) as (leader, _), replica(behind, cut_off), asyncio.timeout(30):
        calls = ReplicaCalls([behind.listen, leader.config.listen], CLUSTER)
        await _note(leader, "its site is lost")
        async for event in calls.events(follow=True):
            if event.kind == "note":
                break
        calls.prefer(leader.config.listen)  # as after its status, by which `metactl` finds that all is well
        assert "its site is lost" in [event.sentence async for event in calls.events()]
        await calls.close()
        async with httpx.AsyncClient(base_url=f"http://{behind.http_listen}", trust_env=False, timeout=20) as http:
            assert (await http.get("/v1/routes/regions/1.0")).status_code == 503


async def test_a_replica_that_was_given_up_tells_nothing_to_who_knows_the_next_generation(tmp_path: Path) -> None:
    """Its revisions are used again there. He would take its events for new ones, and pass over the real ones."""
    async with solo(tmp_path) as (_, routes):
        with pytest.raises(Unknown, match="is of generation 1"):
            await anext(routes.calls.events(generation=2))


async def test_who_was_too_slow_hears_that_events_are_gone(tmp_path: Path) -> None:
    """As a webhook whose receiver was down for long."""
    async with solo(tmp_path) as (service, routes), asyncio.timeout(30):
        state, missed = service.machine.state, list[int]()
        await _note(service, "first")
        first = state.revision
        async for event in routes.calls.events(first - 1, follow=True, missed=missed.append):
            if event.revision != first:
                break
            await asyncio.sleep(0.6)  # its stream ends meanwhile
            state.audit = deque(state.audit, 2)
            for _ in range(3):
                await _note(service, "later")
        assert missed == [first]


async def test_an_export_of_the_audit_goes_on_in_the_next_generation(tmp_path: Path) -> None:
    """That uses revisions again, and its first acts are those of the recovery."""
    async with solo(tmp_path) as (service, routes):
        exported = service.machine.state.revision + 50
        await service.consensus.propose(encode(Bootstrap(cluster_id=CLUSTER, generation=2)), 20_000)
        await routes.calls.operate("set", {"setting": "moves_max", "value": "3"}, "ann", 20_000)

        async def audit(*options: str) -> str:
            asked = [f"--metasrv={service.config.listen}", "audit", *options]
            return (await asyncio.to_thread(CliRunner().invoke, cli, asked)).output

        assert "give --generation" in await audit(f"--since={exported}")
        act = json.loads(await audit(f"--since={exported}", "--generation=1"))
        assert (act["what"], act["generation"]) == ("set", 2)
        assert not await audit(f"--since={act['revision']}", "--generation=2")


@pytest.mark.slow
async def test_who_reaches_no_replica_any_more_hears_so(tmp_path: Path) -> None:
    """As after his certificate has ended. An export would stop growing without a word. A quiet cluster is no reason."""
    unreached = asyncio.Queue[str]()
    async with solo(tmp_path) as (service, _):
        calls = ReplicaCalls([service.config.listen], CLUSTER)
        events = calls.events(service.machine.state.revision + 50, follow=True, unreached=unreached.put_nowait)
        waiting = asyncio.ensure_future(anext(events, None))
        await asyncio.wait([waiting], timeout=1.4)  # three of its streams end meanwhile
        assert unreached.empty()
    async with asyncio.timeout(30):
        assert service.config.listen in await unreached.get()
    await calls.close()
    await waiting


async def test_who_names_a_revision_hears_that_events_are_gone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Else an export that is taken up again has a gap, and looks whole."""
    monkeypatch.setattr("metactl.commands.look.AUDIT_MAX", 3)
    async with solo(tmp_path) as (service, _):
        for _ in range(5):
            await _note(service, "later")
        state = service.machine.state
        state.audit = deque(state.audit, 3)
        for since, is_gone in ((state.revision - 4, True), (state.revision - 2, False)):
            asked = [f"--metasrv={service.config.listen}", "events", f"--since={since}"]
            assert ("may be missing" in (await asyncio.to_thread(CliRunner().invoke, cli, asked)).output) is is_gone


async def test_a_replica_that_stops_does_not_say_that_nothing_happened(tmp_path: Path) -> None:
    """It still answers while it hands the lead over."""
    async with solo(tmp_path) as (service, routes):
        await service._faces.stop()
        with pytest.raises(Unknown, match="stopping"):
            await anext(routes.calls.events())


async def test_an_export_that_was_taken_up_again_follows_into_the_next_generation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It had heard no act that would have told it its generation, and so passed over those of the recovery."""
    followed, events = list[bool](), Admin.events

    def noted(admin: Admin, from_revision: int, follow: bool, *more: Any) -> AsyncIterator[Event]:
        followed.append(follow)
        return events(admin, from_revision, follow, *more)

    monkeypatch.setattr(Admin, "events", noted)
    async with solo(tmp_path) as (service, routes), asyncio.timeout(60):
        exported = service.machine.state.revision + 50
        typed = [f"--metasrv={service.config.listen}", "audit", "--follow", f"--since={exported}"]
        export = await asyncio.create_subprocess_exec(Path(sys.executable).with_name("metactl"), *typed, stdout=PIPE)
        try:
            await until(lambda: any(followed), "it follows")
            await service.consensus.propose(encode(Bootstrap(cluster_id=CLUSTER, generation=2)), 20_000)
            await routes.calls.operate("set", {"setting": "moves_max", "value": "3"}, "ann", 20_000)
            assert export.stdout is not None
            act = json.loads(await export.stdout.readline())
        finally:
            export.terminate()
            await export.wait()
        assert (act["what"], act["generation"]) == ("set", 2)

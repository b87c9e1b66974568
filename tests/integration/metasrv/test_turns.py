"""The acts of a restore share commits, and each is planned with those that are under way."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest

from groundwork.core.consensus import Applied
from groundwork.core.errors import BadInput, Refused
from groundwork.core.table import Schema, Table
from groundwork.protos.metasrv.v1 import admin_pb2
from metasrv.api.dashboard import Summary
from metasrv.api.metrics import Metrics
from metasrv.api.operations import Admin
from metasrv.api.parts import Parts
from metasrv.api.status import StatusFace
from metasrv.api.turns import SMALL_WORK_MAX
from metasrv.core.commands import ReserveTable, RestoreTable, RestoreTableRequest, decode
from tests.integration.metasrv.test_line import _turns
from tests.integration.metasrv.world import CPU, client, configs, datanode, replica
from tests.sim.solo import SoloConsensus

Answer = Coroutine[Any, Any, admin_pb2.PlanReply]


class Held(SoloConsensus):
    """The acts of a restore are counted, and committed only while `commits` is set."""

    proposed = 0
    commits: asyncio.Event

    async def propose(self, command: bytes, deadline_ms: float = 5_000) -> Applied:
        """All other commands pass."""
        if isinstance(decode(command), ReserveTable | RestoreTable):
            self.proposed += 1
            await self.commits.wait()
        return await super().propose(command, deadline_ms)


class Leader:
    """One that can be made to hold its commits."""

    def __init__(self, parts: Parts, log: Held) -> None:
        log.commits = asyncio.Event()
        log.commits.set()
        status = StatusFace(parts)
        self.parts, self.log, self.admin = parts, log, Admin(parts, status, Summary(parts, status))

    def ask(self, name: str, **body: Any) -> Answer:
        """As `metactl` does."""
        return self.admin._operate(admin_pb2.OperateRequest(name=name, body=msgspec.json.encode(body).decode()))

    async def restore(self, name: str, regions: int = 1) -> Answer:
        """A request that is not sent yet. Its id is set aside."""
        reserved = await self.parts.proposer.commit(ReserveTable(newest_token=0))
        return self.ask("restore-table", table=Table(reserved.value, name, Schema(1, tuple(CPU)), partitions=regions))

    async def at_once(self, *asked: Answer) -> tuple[int, list[Any]]:
        """How many are proposed before the first is committed, and all answers."""
        self.log.proposed = 0
        self.log.commits.clear()
        answers = asyncio.gather(*asked, return_exceptions=True)
        await _turns()
        self.log.commits.set()
        return self.log.proposed, await answers


@asynccontextmanager
async def _leader(folder: Path, capacity: int = 1_000) -> AsyncIterator[Leader]:
    config = configs(folder, 1)[0]
    async with (
        replica(config, lambda machine, server, registry: Held(machine, config.node_id)) as service,
        client([config.listen]) as routes,
        AsyncExitStack() as stack,
    ):
        await routes.ready()
        for name in ("dn-1", "dn-2"):
            await stack.enter_async_context(datanode(config.listen, name, capacity=capacity))
        assert isinstance(service.consensus, Held)
        parts = Parts(service.config, service.clock, service.machine, service.consensus, Metrics())
        parts.book = service.book
        leader = Leader(parts, service.consensus)
        yield leader
        await leader.admin.stop()


async def test_ids_are_set_aside_in_one_commit(tmp_path: Path) -> None:
    """Each waited for the commit before it."""
    async with _leader(tmp_path) as leader:
        proposed, answers = await leader.at_once(*(leader.ask("reserve-table", newest_token=0) for _ in range(10)))
        assert proposed == len({answer.procedure_id for answer in answers}) == 10


async def test_tables_that_share_a_commit_are_spread_and_overfill_nobody(tmp_path: Path) -> None:
    """Each plan counts the regions of the others."""
    async with _leader(tmp_path, capacity=5) as leader:
        proposed, answers = await leader.at_once(*[await leader.restore(f"t{n}") for n in range(11)])
        assert proposed == 10 and isinstance(answers[-1], BadInput)
        state = leader.parts.machine.state
        owners = Counter(state.regions[table.region_ids[0]].lane.node_id for table in state.tables.values())
        assert owners == {"dn-1": 5, "dn-2": 5}


async def test_a_table_that_was_just_applied_is_not_counted_twice(tmp_path: Path) -> None:
    """Its commit returns a moment later, and the last table would find no room meanwhile."""
    async with _leader(tmp_path, capacity=1) as leader:
        state, turns = leader.parts.machine.state, leader.admin._turns
        table = Table(state.next_table_id, "t", Schema(1, tuple(CPU)))
        await leader.ask("reserve-table", newest_token=0)
        command = leader.admin._plan(admin_pb2.OperateRequest(), RestoreTableRequest(table), {}).command
        assert command is not None
        with turns.committing(command):
            assert turns.planned(state).total() == 1
            await leader.parts.proposer.commit(command)
            assert (await (await leader.restore("last"))).committed


async def test_the_second_table_of_a_name_hears_that_there_is_one(tmp_path: Path) -> None:
    """A restore goes on with its other tables after that refusal, and after no other."""
    async with _leader(tmp_path) as leader:
        proposed, (first, second) = await leader.at_once(await leader.restore("t"), await leader.restore("t"))
        assert (proposed, first.committed) == (1, True)
        assert isinstance(second, Refused) and second.kind == "exists"


@pytest.mark.parametrize(("regions", "together"), [(SMALL_WORK_MAX - len(CPU), 2), (SMALL_WORK_MAX, 1)])
async def test_large_tables_come_one_after_the_other(tmp_path: Path, regions: int, together: int) -> None:
    """Heartbeats wait for all that is applied in one turn."""
    async with _leader(tmp_path) as leader:
        proposed, answers = await leader.at_once(*[await leader.restore(name, regions) for name in "ab"])
        assert proposed == together and all(answer.committed for answer in answers)

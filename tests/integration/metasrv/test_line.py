"""Many clients change the catalog at once, and the leader protects itself. No time is measured."""

import asyncio
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import pytest

from groundwork.core.errors import NotLeader, Refused, Unknown
from groundwork.core.table import COLUMNS_MAX, Column, ColumnRole
from groundwork.core.wire import column_to_wire
from groundwork.protos.metasrv.v1 import catalog_pb2 as pb
from groundwork.protos.metasrv.v1 import nodes_pb2, types_pb2
from groundwork.runtime.clock import SystemClock
from metasrv.api.line import CHANGE_WORK, WORK_MAX, work_of
from metasrv.api.metrics import Metrics
from metasrv.api.nodes import Nodes
from metasrv.api.parts import Parts
from metasrv.api.tables import SLICE_BYTES, Catalog
from metasrv.core import commands as c
from tests.core.metasrv.world import COLUMNS, World, lane_of
from tests.integration.metasrv.world import CPU, configs, datanode, solo
from tests.sim.solo import SoloConsensus

WIDE = (*COLUMNS, *(Column(f"c{n}", "int64", ColumnRole.FIELD) for n in range(COLUMNS_MAX // 2)))


class Held(SoloConsensus):
    """Nothing is committed until a test says so."""

    def __init__(self, world: World) -> None:
        super().__init__(world.machine, first_revision=world.machine.state.revision + 1)
        self.proposed, self.commits = 0, asyncio.Event()

    async def propose(self, command: bytes, deadline_ms: float = 5_000) -> Any:
        """It is counted. As with a real log, its deadline says nothing about its outcome."""
        self.proposed += 1
        try:
            async with asyncio.timeout(deadline_ms / 1000):
                await self.commits.wait()
        except TimeoutError:
            raise Unknown("the command may still commit") from None
        return await super().propose(command, deadline_ms)


class Leader:
    """The catalog of a leader that has a narrow table and a wide one."""

    def __init__(self) -> None:
        self.world = world = World()
        world.add("dn-1", "site-1/zone-a")
        for name, columns in (("narrow", COLUMNS), ("wide", WIDE)):
            world.propose(c.CreateTable(name=name, columns=columns, lanes=(lane_of(world, "dn-1"),), placement=(0,)))
        self.log = Held(world)
        self.parts = Parts(configs(Path(), 1)[0], SystemClock(), world.machine, self.log, Metrics())
        self.catalog = Catalog(self.parts)

    def widen(self, table: str, *columns: str) -> Awaitable[pb.TableReply]:
        """Ask for these fields."""
        wanted = [column_to_wire(Column(name, "int64", ColumnRole.FIELD)) for name in columns]
        return self.catalog.WidenTable(pb.WidenTableRequest(name=table, columns=wanted), None)

    def fill(self, name: str = "new") -> "asyncio.Future[list[Any]]":
        """Ask for a few more changes than there is room for."""
        asked = (self.widen("wide", f"{name}{n}") for n in range(WORK_MAX // len(WIDE) + 3))
        return asyncio.gather(*asked, return_exceptions=True)


async def _leader() -> Leader:
    leader = Leader()
    await leader.log.start()
    return leader


async def _turns(count: int = 50) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


@pytest.mark.parametrize(("table", "most"), [("narrow", WORK_MAX // CHANGE_WORK), ("wide", WORK_MAX // len(WIDE))])
async def test_only_so_much_work_is_under_way(table: str, most: int) -> None:
    """Thousands were applied and answered in one turn of the loop, and another leader was elected meanwhile."""
    leader = await _leader()
    asked = asyncio.gather(*(leader.widen(table, "new") for _ in range(most + 10)))
    await _turns()
    assert most // 2 <= leader.log.proposed <= most
    leader.log.commits.set()
    assert all(reply.table.columns[-1].name == "new" for reply in await asked)


async def test_what_is_more_than_all_room_goes_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """A change of a database goes through all tables. It must not wait for ever."""
    monkeypatch.setattr("metasrv.api.line.WORK_MAX", 2 * (CHANGE_WORK + 1))
    leader = await _leader()
    request = pb.DatabaseRequest(name="public", set_options=pb.DatabaseRequest.SetOptions(ttl_ms=60_000))
    asked = asyncio.gather(*(leader.catalog.ChangeDatabase(request, None) for _ in range(2)), leader.widen("wide", "x"))
    await _turns()
    assert leader.log.proposed == 1
    leader.log.commits.set()
    await asked


async def test_a_full_line_says_so_and_holds_up_no_datanode_and_no_question(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who gives up leaves his place to others, but not the room of a change that may still be committed."""
    monkeypatch.setattr("metasrv.api.line.WAITING_MAX", 3)
    leader = await _leader()
    asked = leader.fill()
    await _turns()
    under_way = leader.log.proposed
    with pytest.raises(Unknown, match="3 changes of tables and databases wait for the leader, and this one was not"):
        async with asyncio.timeout(20):
            await leader.widen("narrow", "late")
    assert (await leader.widen("narrow")).table.name == "narrow"
    sender = types_pb2.Sender(node_id="dn-2")
    request = nodes_pb2.RegisterRequest(sender=sender, address="127.0.0.1:9", locality="site-2/zone-a", lanes=1)
    registers = asyncio.ensure_future(Nodes(leader.parts).Register(request, None))
    await _turns()
    assert leader.log.proposed == under_way + 1
    asked.cancel()
    registers.cancel()
    await asyncio.gather(asked, registers, return_exceptions=True)
    again = asyncio.gather(*(leader.widen("wide", f"again{n}") for n in range(3)))
    await _turns()
    assert leader.log.proposed == under_way + 1
    leader.log.commits.set()
    await again
    leader.log.commits.clear()
    proposed, last = leader.log.proposed, leader.fill("last")
    await _turns()
    work = work_of(leader.world.machine.state, pb.WidenTableRequest(name="wide")) + 1
    assert leader.log.proposed == proposed + WORK_MAX // work
    leader.log.commits.set()
    await last


@pytest.mark.slow
async def test_a_change_keeps_its_room_beyond_the_deadline_of_its_answer() -> None:
    """Where commits hung, the line let in as much again every five seconds."""
    leader = await _leader()
    first, others = asyncio.ensure_future(leader.widen("wide", "first")), leader.fill()
    await _turns()
    under_way = leader.log.proposed
    with pytest.raises(Unknown, match="may still commit"):
        await first
    await _turns()
    assert leader.log.proposed == under_way
    leader.log.commits.set()
    await others


async def test_the_room_of_those_who_gave_up_is_free_when_leadership_ends() -> None:
    """A replica that leads again has all its room."""
    leader = await _leader()
    asked = leader.fill()
    await _turns()
    under_way = leader.log.proposed
    asked.cancel()
    await asyncio.gather(asked, return_exceptions=True)
    await leader.log.stop()
    leader.log.commits.set()
    await _turns()
    leader.log.commits.clear()
    await leader.log.start()
    leader.log.set_leader(True)
    again = leader.fill()
    await _turns()
    assert leader.log.proposed == 2 * under_way
    leader.log.commits.set()
    await again


async def test_who_has_waited_is_not_answered_by_a_replica_that_leads_no_more() -> None:
    """The next leader may have made the table since."""
    leader = await _leader()
    asked, last = leader.fill(), asyncio.ensure_future(leader.widen("none", "new"))
    await _turns()
    leader.log.set_leader(False, "metasrv-2")
    leader.log.commits.set()
    await asked
    with pytest.raises(NotLeader):
        await last


async def test_a_table_is_not_refused_for_the_room_that_its_own_first_attempt_takes(tmp_path: Path) -> None:
    """A client that waits asks by a second replica, too. It heard that there was no room, and the table was made."""
    async with solo(tmp_path) as (service, _), datanode(service.config.listen, "dn-1", capacity=4):
        assert isinstance(service.consensus, SoloConsensus)
        parts = Parts(service.config, service.clock, service.machine, service.consensus, Metrics())
        parts.book = service.book
        catalog, together = Catalog(parts), asyncio.Barrier(2)
        request = pb.CreateTableRequest(name="t", columns=map(column_to_wire, CPU), partitions=3, request_id="one")
        service.consensus.together = together
        first = asyncio.ensure_future(catalog.CreateTable(request, None))
        await _turns()
        with pytest.raises(Unknown, match="tables that are being made"):
            await catalog.CreateTable(request, None)
        service.consensus.together = None
        if together.n_waiting:
            await together.wait()
        assert (await first).table == (await catalog.CreateTable(request, None)).table
        request.name = request.request_id = "other"
        with pytest.raises(Refused, match="room for 1 more"):
            await catalog.CreateTable(request, None)


async def test_long_lists_of_tables_are_made_one_after_the_other() -> None:
    """Fifty side by side made each turn of the loop fifty times as long, and none of them ended in time."""
    leader = await _leader()
    columns = (*COLUMNS, Column("long", "int64", ColumnRole.FIELD, comment="x" * SLICE_BYTES))
    for n in range(5):
        lanes = (lane_of(leader.world, "dn-1"),)
        leader.world.propose(c.CreateTable(name=f"t{n}", columns=columns, lanes=lanes, placement=(0,)))
    first, second = (asyncio.ensure_future(leader.catalog.ListTables(pb.ListTablesRequest(), None)) for _ in range(2))
    await first
    await _turns(3)
    assert not second.done()
    assert await second == first.result()

"""A caller sends one request by several replicas. An attempt that arrives after the answer changes nothing."""

from pathlib import Path
from typing import Any

import pytest

from groundwork.client.routes import RouteClient
from groundwork.core.errors import Refused
from groundwork.core.table import Column, ColumnRole
from groundwork.protos.metasrv.v1.catalog_pb2 import AlterTableRequest, DatabaseRequest, DropTableRequest
from groundwork.protos.metasrv.v1.catalog_pb2_grpc import CatalogStub
from metasrv.core.commands import CreateDatabase
from tests.integration.metasrv.world import CPU, datanode, solo

FOR_AN_HOUR = {"scope": "cluster", "for_ms": 3_600_000}


async def _send(routes: RouteClient, method: str, request: Any) -> Any:
    request.sender.CopyFrom(routes.calls.sender)
    request.request_id = method
    return await routes.calls.call(lambda channel: getattr(CatalogStub(channel), method), request, 20_000)


async def test_p1_a_change_that_was_refused_is_not_made_later(tmp_path: Path) -> None:
    """P1: nothing had the name, and now something has."""
    requests = {
        "DropTable": DropTableRequest(name="cpu"),
        "AlterTable": AlterTableRequest(name="cpu", set_options=AlterTableRequest.SetOptions(ttl_ms=1_000)),
        "ChangeDatabase": DatabaseRequest(name="plant", drop=DatabaseRequest.Drop()),
    }
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        for method, request in [*requests.items()] * 2:  # the first answer may be lost
            with pytest.raises(Refused, match="there is no"):
                await _send(routes, method, request)
        made = await routes.create_table("cpu", CPU)
        await routes.create_database("plant")
        for method, request in requests.items():
            with pytest.raises(Refused, match="an earlier attempt"):
                await _send(routes, method, request)
        state = service.machine.state
        assert (state.tables[made.table_id].dropping, state.tables[made.table_id].ttl_ms) == (False, 0)
        assert "plant" in state.databases


async def test_what_an_operator_was_told_stands(tmp_path: Path) -> None:
    """The end of a pause that had not begun, and a setting that had the value already."""
    async with solo(tmp_path) as (service, routes):
        state = service.machine.state
        asked = {"resume": {"scope": "cluster"}, "set": {"setting": "moves_max", "value": "7"}}
        await routes.calls.operate("set", asked["set"], "ann", 20_000)
        with pytest.raises(Refused, match="not paused"):
            await routes.calls.operate("resume", asked["resume"], "ann", 20_000, request_id="resume")
        assert not (await routes.calls.operate("set", asked["set"], "ann", 20_000, request_id="set")).committed
        await routes.calls.operate("pause", FOR_AN_HOUR, "bob", 20_000)
        await routes.calls.operate("set", {"setting": "moves_max", "value": "9"}, "bob", 20_000)
        for name, body in asked.items():
            with pytest.raises(Refused, match="an earlier attempt"):
                await routes.calls.operate(name, body, "ann", 20_000, request_id=name)
        assert (list(state.pauses), state.config.moves_max) == (["cluster"], 9)


async def test_a_plan_uses_up_no_id(tmp_path: Path) -> None:
    """The dashboard asks for the plan under the id of the change."""
    async with solo(tmp_path) as (service, routes):
        for dry_run in (True, False):
            await routes.calls.operate("pause", FOR_AN_HOUR, "ann", 20_000, dry_run=dry_run, request_id="one")
        assert service.machine.state.pauses


async def test_an_attempt_that_gets_into_the_log_first_gives_the_answer(tmp_path: Path) -> None:
    """One attempt finds a reason to refuse while another is on its way into the log."""
    async with solo(tmp_path) as (service, _):
        proposer, state = service._proposer, service.machine.state

        async def answer() -> str:
            if not state.done("one"):
                await proposer.commit(CreateDatabase(name="plant", request_id="one"))  # the other attempt
                raise Refused("conflict", "not now")
            return "done"

        assert await proposer.answer_once("one", answer) == "done"


async def test_a_column_that_was_added_is_not_refused_to_the_repeat(tmp_path: Path) -> None:
    """The first answer was lost, and somebody else has changed the column or the table since."""
    added = [Column("n", "int32", ColumnRole.FIELD)]
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        made = await routes.create_table("cpu", CPU)
        await routes.widen_table("cpu", added, request_id="one")
        await routes.change_type("cpu", "n", "int64")
        assert (await routes.widen_table("cpu", added, request_id="one")).table_id == made.table_id
        await routes.rename_table("cpu", "old")
        assert (await routes.widen_table("cpu", added, request_id="one")).name == "old"

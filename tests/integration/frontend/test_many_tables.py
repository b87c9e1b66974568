"""Many clients bring new tables at once, as Prometheus servers do with their first samples."""

import asyncio
from pathlib import Path

import pytest

from groundwork.core.table import Column, ColumnRole
from metasrv_frontend.ingest import ALL_CHANGES_AT_ONCE
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import DEADLINE_MS, cluster, world

TABLES_A_REQUEST = 16


@pytest.mark.slow
async def test_metasrv_is_not_asked_for_all_of_them_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Thousands of calls kept the leader from its heartbeats. Now the others wait, each until its own deadline."""
    monkeypatch.setattr("groundwork.client.replica_calls.ATTEMPT_MS_MAX", DEADLINE_MS)  # this machine may be busy
    async with cluster(tmp_path) as c:
        w = c.world
        held = w.replica.consensus.together = asyncio.Barrier(20 * ALL_CHANGES_AT_ONCE)
        bodies = [
            "\n".join(f"t{request}_{table} v=1 1" for table in range(TABLES_A_REQUEST))
            for request in range(ALL_CHANGES_AT_ONCE // TABLES_A_REQUEST + 1)
        ]
        writes = asyncio.gather(*map(w.write, bodies))
        await until(lambda: held.n_waiting >= ALL_CHANGES_AT_ONCE, w.replica.clock, "metasrv is asked for many tables")
        late = await w.write("late v=1 1", headers={"x-deadline-ms": "500"})
        w.replica.consensus.together = None
        letting_go = [asyncio.create_task(held.wait()) for _ in range(held.parties)]
        assert {answer.status_code for answer in await writes} == {204}
        await held.abort()
        await asyncio.gather(*letting_go, return_exceptions=True)
        assert late.status_code == 503
        assert "make or widen many other tables until the deadline" in late.text
        assert w.replica.machine.state.table_named("late") is None


@pytest.mark.slow
async def test_tables_that_cannot_be_made_yet_hold_up_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    """Names are not free while a datanode is away. Who wrote to many of them kept all turns until his deadline."""
    monkeypatch.setattr("metasrv_frontend.ingest.ALL_CHANGES_AT_ONCE", 1)
    monkeypatch.setattr("metasrv_frontend.service.STOP_MS_MAX", 0)  # no write ends here: no datanode answers
    async with world() as w:
        routes, state = w.frontend.routes, w.replica.machine.state
        await routes.create_table("old", [Column("ts", "timestamp_ms", ColumnRole.TIME)])
        await routes.drop_table("old")
        writes = [asyncio.create_task(w.write("old v=1 1"))]
        await until(lambda: "is being dropped" in routes.calls.trouble, w.replica.clock, "it waits for the name")
        writes.append(asyncio.create_task(w.write("new v=1 1")))
        await until(lambda: state.table_named("new") is not None, w.replica.clock, "the other table is made")
        assert not writes[0].done()
        for write in writes:
            write.cancel()
        await asyncio.gather(*writes, return_exceptions=True)


async def test_a_write_of_many_tables_asks_once_for_its_database(tmp_path: Path) -> None:
    """Each table asked for it. All but one were refused, and crowded out the acts of operators in the audit."""
    async with cluster(tmp_path) as (w, _):
        lines = "\n".join(f"t{table} v=1 1" for table in range(TABLES_A_REQUEST))
        held = w.replica.consensus.together = asyncio.Barrier(2 * TABLES_A_REQUEST)
        write = asyncio.create_task(w.write(lines, params={"db": "new"}))
        await until(lambda: held.n_waiting > 0, w.replica.clock, "the database is asked for")
        await w.frontend.routes.create_database("public", if_not_exists=True)  # earlier calls are there by its answer
        w.replica.consensus.together = None
        await asyncio.gather(*(held.wait() for _ in range(held.parties - held.n_waiting)))
        assert (await write).status_code == 204
        acts = [act.fields["outcome"] for act in w.replica.machine.state.acts if act.kind == "create-database"]
        assert acts == ["committed"]
        assert len(w.frontend.routes.tables("new")) == TABLES_A_REQUEST


async def test_two_writes_race_to_their_new_database(tmp_path: Path) -> None:
    """Commits are held back here. So both find the database missing, and one makes it in vain."""
    async with cluster(tmp_path) as (w, _):
        held = w.replica.consensus.together = asyncio.Barrier(TABLES_A_REQUEST)
        writes = asyncio.gather(*(w.write(f"t{table} v=1 1", params={"db": "new"}) for table in range(2)))
        await until(lambda: held.n_waiting >= 2, w.replica.clock, "both ask for the database")
        w.replica.consensus.together = None
        await asyncio.gather(*(held.wait() for _ in range(held.parties - held.n_waiting)))
        assert [answer.status_code for answer in await writes] == [204, 204]
        assert len(w.frontend.routes.tables("new")) == 2

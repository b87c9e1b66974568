"""A replica of metasrv that has just started, or is behind, answers what it knows: nobody is misled by that."""

import asyncio

import pytest

from groundwork.client.routes import RouteClient
from groundwork.core.errors import BadInput, Unknown
from groundwork.core.ids import Lane
from groundwork.core.table import Column, ColumnRole, Schema, Table
from metactl.asking import Metasrv
from metasrv.core import commands
from metasrv_backup.cluster import RunningCluster
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.agent.replica import replica

COLUMNS = (Column("host", "string", ColumnRole.TAG), Column("ts", "timestamp_ms", ColumnRole.TIME))


async def test_a_backup_asks_a_replica_that_has_the_tables() -> None:
    """The one that is asked first is behind the routes, which another one told: the next has the catalog."""
    async with replica() as grown, replica() as young:
        lane = Lane("dn-1", await grown.register("dn-1"), 0)
        await grown.proposer.commit(commands.CreateTable(name="cpu", columns=COLUMNS, lanes=(lane,), placement=(0,)))
        assert young.machine.state.revision < grown.machine.state.revision
        routes = RouteClient([grown.address, young.address], CLUSTER_ID, None, grown.clock)
        cluster = RunningCluster(routes, None, grown.clock, "backup", lambda _: None)
        await routes.start()
        try:
            await routes.ready()
            routes.calls.prefer(young.address)
            assert [table.name for table in (await cluster.catalog()).tables.values()] == ["cpu"]
        finally:
            await cluster.close()
            await routes.stop()


@pytest.mark.parametrize("one_leads", [True, False])
async def test_a_backup_does_not_believe_a_replica_that_is_cut_off(one_leads: bool) -> None:
    """P1: it tells routes and tables as they were long ago, and the others have a table that was made since."""
    async with replica() as grown, replica() as cut_off:
        cut_off.consensus.set_leader(False)
        lane = Lane("dn-1", await grown.register("dn-1"), 0)
        await grown.proposer.commit(commands.CreateTable(name="cpu", columns=COLUMNS, lanes=(lane,), placement=(0,)))
        if not one_leads:
            grown.consensus.set_leader(False)
        routes = RouteClient([cut_off.address, grown.address], CLUSTER_ID, None, grown.clock)
        cluster = RunningCluster(routes, None, grown.clock, "backup", lambda _: None)
        await routes.start()
        try:
            await routes.ready()
            assert [table.name for table in (await cluster.catalog()).tables.values()] == ["cpu"]
        finally:
            await cluster.close()
            await routes.stop()


@pytest.mark.slow
async def test_a_table_that_the_routes_do_not_know_yet_was_not_dropped() -> None:
    """P1: nobody can be asked to flush it, so a backup reads its log, and does not leave it out."""
    async with replica() as grown, replica() as young:
        lane = Lane("dn-1", await grown.register("dn-1"), 0)
        await grown.proposer.commit(commands.CreateTable(name="cpu", columns=COLUMNS, lanes=(lane,), placement=(0,)))
        routes = RouteClient([young.address, grown.address], CLUSTER_ID, None, grown.clock)
        cluster = RunningCluster(routes, None, grown.clock, "backup", lambda _: None)
        await routes.start()
        try:
            await routes.ready()
            routes.calls.prefer(grown.address)
            (table,) = (await cluster.catalog()).tables.values()
            with pytest.raises(Unknown, match="it has no owner"):
                await cluster.flush(table.region_ids[0])
        finally:
            await cluster.close()
            await routes.stop()


async def test_an_operator_sees_what_he_changed() -> None:
    """Whoever changed something is answered by a replica that has applied it, so that nothing seems to be undone."""
    async with replica() as grown, replica() as behind:
        changing, looking = Metasrv([grown.address], CLUSTER_ID), Metasrv([behind.address, grown.address], CLUSTER_ID)
        try:
            for n in range(3):
                lane = Lane(f"dn-{n}", await grown.register(f"dn-{n}"), 0)
            done = await asyncio.to_thread(changing.operate, "drain", {"node_id": lane.node_id}, "somebody")
            assert done.revision == grown.machine.state.revision > behind.machine.state.revision
            assert (await asyncio.to_thread(looking.status)).nodes == []
            looking.sender.revision = changing.sender.revision
            assert [node.status for node in (await asyncio.to_thread(looking.status)).nodes][-1] == "drained"
        finally:
            await asyncio.to_thread(changing.close)
            await asyncio.to_thread(looking.close)


async def test_backups_and_restores_end_where_the_cluster_has_left() -> None:
    """P1: a table is not made where its files went to a former store. Tables that were given up are not listed."""

    def moved() -> None:
        raise BadInput("--config", "it names another object store")

    async with replica() as old:
        await old.register("dn-1")
        routes = RouteClient([old.address], CLUSTER_ID, None, old.clock)
        cluster = RunningCluster(routes, None, old.clock, "backup", lambda _: None, moved)
        await routes.start()
        try:
            await routes.ready()
            with pytest.raises(BadInput, match="another object store"):
                await cluster.restore_table(Table(await cluster.reserve_table(0), "cpu", Schema(1, COLUMNS)))
            assert not (await cluster.catalog()).tables
            await old.proposer.commit(commands.Close(closed=True))
            with pytest.raises(BadInput, match="given up"):
                await cluster.catalog()
        finally:
            await cluster.close()
            await routes.stop()


async def test_a_leader_whose_log_is_held_up_says_why() -> None:
    """It cannot make sure that a table is missing. It let the question wait, and the caller never heard the reason."""
    async with replica() as held_up:
        held_up.consensus.set_leader(True, why_none="its store does not answer")
        routes = RouteClient([held_up.address], CLUSTER_ID, None, held_up.clock)
        try:
            with pytest.raises(Unknown, match="its store does not answer"):
                await routes.refresh("none", deadline_ms=1_000)
            assert not (await routes.calls.tables(5_000)).tables
        finally:
            await routes.stop()

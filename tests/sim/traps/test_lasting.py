"""A wrong clock, a stop at a bad moment, and tables that come and go."""

import pytest

from metasrv.api import clocks
from metasrv.core.replicated.records import NodeStatus
from tests.sim.traps.stage import Stage
from tests.sim.traps.told import told

DAY_MS = 86_400_000


@pytest.mark.slow
@pytest.mark.parametrize("hosts_ahead", [1, 2])
def test_p1_one_host_whose_clock_is_ahead_deletes_no_row(hosts_ahead: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: it runs the leader and a datanode, so their two clocks are one. Two replicas are believed."""

    async def story(stage: Stage) -> None:
        for host in stage.hosts:
            host.clock.set_wall(60_000 - int(host.clock.now_ms()))  # the rows have times near 0
        frontend, leader, datanode = stage.frontends[0], stage.leader, stage.an_owner()
        await frontend.process.spawn(frontend.routes.set_options(stage.clients.table.name, ttl_ms=30 * DAY_MS))
        await stage.passes(1)
        await datanode.process.spawn(datanode.agent._engine.flush([]))
        for host in (datanode, *(leader, stage.followers[0])[:hosts_ahead]):
            host.clock.set_wall(365 * DAY_MS)
        await stage.passes(3)
        stage.kill(datanode, again=True)
        await stage.passes(8)
        expired.extend(stage.said("files_expired"))
        expired.extend(line for line in stage.said("region_compacted") if line.endswith(" bytes=0"))

    monkeypatch.setattr(clocks, "ASK_MS", 1_000)
    expired = list[str]()
    failures = Stage(1, keys=8, regions=6).tell(story).failures
    assert not [failure for failure in failures if failure.startswith("the story")]
    assert bool(expired) == (hosts_ahead == 2)


@pytest.mark.slow
@told(datanodes=3)
async def test_a_datanode_that_stops_does_not_register_again(stage: Stage) -> None:
    """It was failed over, and its link came back during the stop. It released the old incarnation, and ended."""
    datanode = stage.an_owner()
    before = stage.state.nodes[datanode.name].incarnation
    stage.cut(datanode, *stage.metasrvs)
    await stage.passes(6)
    datanode.wanted = False
    datanode.process.call(datanode.agent.stop)
    await stage.passes(4)
    stage.mend_links()
    await stage.until(lambda: not datanode.up, 30, "it ends")
    node = stage.state.nodes[datanode.name]
    assert (node.incarnation, node.status) == (before, NodeStatus.LOST)
    datanode.start()


@pytest.mark.slow
@told(datanodes=3)
async def test_a_datanode_forgets_a_table_that_was_dropped(stage: Stage) -> None:
    """Each took some kilobytes for as long as the process lived."""
    frontend, columns = stage.frontends[0], stage.clients.table.schema.columns
    await frontend.process.spawn(
        frontend.routes.create_table("brief", columns, partitions=3, partition_columns=["key"])
    )
    await stage.passes(0.5)
    await frontend.process.spawn(frontend.routes.drop_table("brief"))
    await stage.passes(2)
    assert [len(host.agent._engine._context.tables) for host in stage.datanodes] == [1, 1, 1]
    stage.kill(stage.an_owner(), again=True)  # the table that is left still fails over
    await stage.writes_go_on(8.0)


@pytest.mark.slow
@told(capacity=3, regions=3)
async def test_a_drop_ends_in_a_cluster_that_is_full(stage: Stage) -> None:
    """The room that it freed went to other lost regions. Its own lost region found none, and its name stayed taken."""
    frontend, columns, tables = stage.frontends[0], stage.clients.table.schema.columns, []
    for name, priority in (("logs", 0), ("kept", 5)):
        made = frontend.routes.create_table(name, columns, partitions=3, partition_columns=["key"], priority=priority)
        tables.append(await frontend.process.spawn(made))
    await stage.passes(1)
    lost = stage.node(stage.state.regions[tables[0].region_ids[0]].lane.node_id)
    stage.power_off(lost)
    await stage.passes(6)
    await frontend.process.spawn(frontend.routes.drop_table("logs"))
    await stage.until(lambda: tables[0].table_id not in stage.state.tables, 10, "the drop ends")

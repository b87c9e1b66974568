"""The changes that a replica keeps for those who are behind are bounded by their size, too."""

from groundwork.core.ids import Lane
from groundwork.core.reports import Closed
from groundwork.core.table import PARTITIONS_MAX, Column, ColumnRole
from metasrv.api.route_news import RouteNews
from metasrv.core import commands
from metasrv.core.machine import NAMED_MAX
from tests.integration.agent.replica import replica

COLUMNS = (Column("host", "string", ColumnRole.TAG), Column("ts", "timestamp_ns", ColumnRole.TIME))


async def test_changes_of_large_tables_that_are_gone_are_forgotten() -> None:
    """Four hundred of them left 300 MiB in each replica."""
    async with replica(60_000) as one:
        lane, commit = Lane("dn-1", await one.register("dn-1"), 0), one.proposer.commit
        machine, news, first = one.machine, RouteNews(one.machine), one.machine.state.revision
        for _ in range(NAMED_MAX // PARTITIONS_MAX // 2 + 1):
            made = await commit(
                commands.CreateTable(
                    name="t", columns=COLUMNS, partitions=PARTITIONS_MAX, lanes=(lane,), placement=(0,) * PARTITIONS_MAX
                )
            )
            epoch = (await commit(commands.DropTable(name="t"))).value
            closed = tuple(Closed("dn-1", lane.incarnation, region, epoch) for region in made.regions)
            await commit(commands.Reports(items=closed))
        assert machine.changes_since(first) is None and news._missed(first) is None
        assert machine.changes_since(made.revision) and news._missed(made.revision)

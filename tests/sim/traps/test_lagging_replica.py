"""A frontend has changed a name, and then asks for it at a replica that has not heard of that."""

from groundwork.client.routes import RouteClient
from metasrv_frontend.catalog import Catalog
from metasrv_frontend.core.results import NoSuchTable
from metasrv_frontend.core.session import Session, TableName
from tests.sim.changing import COLUMNS
from tests.sim.clock import SimClock
from tests.sim.hosts import CLUSTER
from tests.sim.traps.stage import Stage
from tests.sim.traps.told import told

HANG_S = 2.0
DEADLINE_MS = 1_500


async def _left_behind(stage: Stage) -> tuple[RouteClient, RouteClient]:
    """Two clients. The first has made the table `disk`, and hears no news. Then the disk of a follower hangs."""
    own, other = (RouteClient(stage.replica_addresses, CLUSTER, None, SimClock(loop=stage.loop)) for _ in range(2))
    await own.create_table("disk", COLUMNS)
    await stage.passes(1.0)
    stage.trace.fault("disk_hangs", stage.followers[0].name, for_s=HANG_S)
    stage.followers[0].disk.hang_s = HANG_S
    return own, other


async def _found(stage: Stage, routes: RouteClient) -> int | None:
    """The table that a statement takes for `disk`, where that follower is asked first."""
    routes.calls.prefer(stage.followers[0].address)
    clock = routes.calls.clock
    try:
        table = await Catalog(routes, clock).table(TableName("", "disk"), Session(), clock.now_ms() + DEADLINE_MS)
    except NoSuchTable:
        return None
    return table.table_id


async def _finds_the_new_table(stage: Stage) -> None:
    own, other = await _left_behind(stage)
    await own.rename_table("disk", "old")
    new = await other.create_table("disk", COLUMNS)
    assert await _found(stage, own) == new.table_id
    for client in (own, other):
        await client.stop()


@told(seed=1)
async def test_t22_a_replica_that_lags_does_not_hide_a_table(stage: Stage) -> None:
    """T22: it named the former table, which the frontend knew to be renamed. So even TRUNCATE found no table."""
    await stage.asks(_finds_the_new_table(stage))


async def _finds_no_table(stage: Stage) -> None:
    own, other = await _left_behind(stage)
    await other.rename_table("disk", "old")
    await other.create_table("disk", COLUMNS)
    await own.drop_table("disk")
    assert await _found(stage, own) is None
    for client in (own, other):
        await client.stop()


@told(seed=1)
async def test_a_replica_that_lags_does_not_bring_back_a_dropped_name(stage: Stage) -> None:
    """Behind the frontend's own DROP TABLE, its INSERT went into the table that had that name before."""
    await stage.asks(_finds_no_table(stage))

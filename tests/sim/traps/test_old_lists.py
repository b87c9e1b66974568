"""The replica that is asked first for the list of tables is cut off from the others. No clock lies."""

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.client.routes import RouteClient
from metactl.backups import KeptLogs, LanesHere, StoreLogs
from metasrv_backup.cluster import RunningCluster
from metasrv_backup.core.documents import Contents
from metasrv_backup.kept_log import KeptLog
from metasrv_backup.patience import PatientStore
from metasrv_backup.shelf import Shelf
from metasrv_backup.taking import Taking
from metasrv_backup.traffic import Traffic
from tests.sim.changing import COLUMNS
from tests.sim.clock import SimClock
from tests.sim.hosts import CLUSTER, Host
from tests.sim.objects import Bucket, Faults, SimObjectStore
from tests.sim.traps.stage import Stage
from tests.sim.traps.told import told
from tests.sim.workers import InlineWorkers


def _addresses(*replicas: Host) -> list[str]:
    return [f"{replica.name}:4001" for replica in replicas]


def _nothing(_: object) -> None:
    pass


async def _backup(stage: Stage, *replicas: Host) -> Contents:
    """As `metactl backup create` takes it."""
    clock, workers = SimClock(loop=stage.loop), InlineWorkers()
    routes = RouteClient(_addresses(*replicas), CLUSTER, None, clock)
    await routes.start()
    await routes.ready()
    cluster, source = RunningCluster(routes, None, clock, "backup", _nothing), SimObjectStore(stage.bucket, Faults(), 1)
    shelf = Shelf(PatientStore(SimObjectStore(Bucket(), Faults(), 2), clock, _nothing), "backups")
    record = await Taking(
        cluster, CLUSTER, PatientStore(source, clock, _nothing), StoreLogs(LanesHere(source, clock, workers), workers),
        KeptLogs(KeptLog(shelf), workers), shelf, Traffic(clock), clock, workers, _nothing,
    ).run()  # fmt: skip
    await cluster.close()
    await routes.stop()
    assert not record.incomplete
    return await shelf.contents(record)


async def _backs_up_behind_a_change(stage: Stage, first: Host) -> None:
    others = [replica for replica in stage.metasrvs if replica is not first]
    current = RouteClient(_addresses(*others), CLUSTER, None, SimClock(loop=stage.loop))
    stage.cut(first, *others)
    await stage.elected(but=[first])
    await current.create_table("new", COLUMNS)
    await stage.passes(0.2)
    assert "new" in [table.name for table in (await _backup(stage, first, *others)).tables]
    await current.calls.close()


@told(seed=1)
async def test_a_backup_has_the_table_that_a_follower_has_missed(stage: Stage) -> None:
    """P1: for three seconds after the cut, a backup lacked it, and was called complete."""
    await stage.asks(_backs_up_behind_a_change(stage, stage.followers[0]))


@told(seed=1)
async def test_a_backup_has_the_table_that_a_replaced_leader_has_missed(stage: Stage) -> None:
    """P1: the same."""
    await stage.asks(_backs_up_behind_a_change(stage, stage.leader))


async def _lists_behind_a_swap(stage: Stage) -> None:
    first, others = stage.followers[0], [stage.leader, stage.followers[1]]
    current = RouteClient(_addresses(*others), CLUSTER, None, SimClock(loop=stage.loop))
    await current.create_table("load", COLUMNS)
    await stage.passes(1)
    stage.cut(first, *others)
    await current.rename_table("load", "load_old")
    made = await current.create_table("load", COLUMNS)
    await stage.passes(20)
    calls = ReplicaCalls(_addresses(first, *others), CLUSTER, None, SimClock(loop=stage.loop))
    assert {table.name: table.table_id for table in (await calls.tables(5_000)).tables}["load"] == made.table_id
    await calls.close()
    await current.calls.close()


@told(seed=1)
async def test_an_operator_does_not_go_by_the_names_of_a_replica_that_is_cut_off(stage: Stage) -> None:
    """`metactl migrate load` moved the table that had that name before, for as long as the cut lasted."""
    await stage.asks(_lists_behind_a_swap(stage))

"""P1: what a follower calls copied comes back, also where it does not reach a datanode."""

from groundwork.client.routes import RouteClient
from groundwork.runtime.rpc import use_transport
from metactl.backups import KeptLogs
from metasrv_backup.cluster import RunningCluster
from metasrv_backup.kept_log import KeptLog
from tests.sim.backups import READY_MS, _Program, _read
from tests.sim.clock import SimClock
from tests.sim.hosts import CLUSTER
from tests.sim.processes import SimProcess
from tests.sim.traps.stage import Stage
from tests.sim.traps.told import told
from tests.sim.workers import InlineWorkers


@told(keys=1)
async def test_p1_the_log_of_a_datanode_that_does_not_answer_is_copied(stage: Stage) -> None:
    """P1: it serves its users all the while. No backup named its lane, and the copy was said to be up to date."""
    backups = stage.backups
    backups.restored = 1  # no table is to come back in this story
    process = SimProcess(stage.loop, backups.name, SimClock(loop=stage.loop))
    process.call(use_transport, stage.fabric.host(process))
    stage.cut(stage.an_owner(), backups.name)

    async def follow() -> None:
        routes = RouteClient([host.address for host in stage.metasrvs], CLUSTER, None, process.clock)
        await routes.start()
        await routes.ready(READY_MS)
        program = _Program(backups, process, RunningCluster(routes, None, process.clock, "backup", print))
        archive, shelf = program._archive, program._shelf
        await program.take()
        await process.clock.sleep(500)
        acknowledged, now_ms = backups.told(), process.clock.wall_ms()
        await archive.copy()
        assert archive.behind is not None and archive.copied_ms >= now_ms
        contents = await shelf.contents(archive.behind)
        rows, logs = backups.kept(contents), KeptLogs(KeptLog(shelf), InlineWorkers())
        assert any(acknowledged[key] - rows[key] for key in acknowledged)
        async for logged in logs.flushed(await logs.behind(archive.behind, (r.manifest for r in contents.regions))):
            assert not logged.lacks
            _read(logged.manifest, logged.bodies, rows)
        backups.check("what is called copied", rows, acknowledged)
        await routes.stop()

    following = process.spawn(follow())
    await stage.until(following.done, 120, "a backup is taken, and the log behind it is copied")
    following.result()

"""Backups of a cluster in the test's own loop, taken and restored by the parts that metactl uses."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import NamedTuple

from groundwork.client.routes import RouteClient
from groundwork.core.database import Database
from groundwork.core.table import Table
from groundwork.objects.directory import DirectoryStore
from metactl import backups
from metasrv_backup.cluster import RunningCluster
from metasrv_backup.core.returning import of_database, returns
from metasrv_backup.kept_log import KeptLog
from metasrv_backup.patience import PatientStore
from metasrv_backup.restoring import Restoring
from metasrv_backup.shelf import Shelf
from metasrv_backup.taking import Taking
from metasrv_backup.traffic import Traffic
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.frontend.harness import World


class Overtaken(RunningCluster):
    """Something else happens once, before the restore makes a database or a table."""

    before_database: Callable[[], Awaitable[object]] | None = None
    before_table: Callable[[], Awaitable[object]] | None = None

    async def add_database(self, database: Database) -> int:
        """After that."""
        meanwhile, self.before_database = self.before_database, None
        if meanwhile is not None:
            await meanwhile()
        return await super().add_database(database)

    async def restore_table(self, table: Table) -> None:
        """After that."""
        meanwhile, self.before_table = self.before_table, None
        if meanwhile is not None:
            await meanwhile()
        await super().restore_table(table)


class Operator(NamedTuple):
    """What one process of metactl has."""

    own: backups.World
    cluster: Overtaken
    routes: RouteClient
    objects: DirectoryStore
    store: PatientStore
    shelf: Shelf

    def taking(self, sums: bool = True, every: bool = True) -> Taking:
        """As `backup create`."""
        clock, workers = self.own.clock, self.own.workers
        logs = backups.StoreLogs(backups.LanesHere(self.objects, clock, workers), workers)
        copied = backups.KeptLogs(KeptLog(self.shelf), workers)
        return Taking(
            self.cluster, CLUSTER_ID, self.store, logs, copied, self.shelf, Traffic(clock), clock, workers,
            lambda _: None, sums, every,
        )  # fmt: skip

    async def restore(self, database: str, new_name: str = "") -> Restoring:
        """As `restore --database`, of the last backup."""
        record, traffic = await self.shelf.record(None), Traffic(self.own.clock)
        contents = of_database(await self.shelf.contents(record), database, new_name)
        one = Restoring(self.cluster, self.store, self.shelf, record, None, traffic, self.own.workers, lambda _: None)
        await one.check(returns(contents), contents.databases, whole=False)
        await one.run(returns(contents), contents.databases)
        return one


@asynccontextmanager
async def operator(w: World, folder: Path) -> AsyncIterator[Operator]:
    """Of the cluster in that folder."""
    own = backups.World()
    routes = RouteClient([w.replica.address], CLUSTER_ID)
    cluster = Overtaken(routes, None, own.clock, "test", lambda _: None)
    with closing(own.workers):
        objects = DirectoryStore(folder / "objects", own.workers)
        shelf = await own.shelf(str(folder / "backups"), "", new=True)
        await routes.start()
        try:
            await routes.ready()
            yield Operator(own, cluster, routes, objects, PatientStore(objects, own.clock, lambda _: None), shelf)
        finally:
            await cluster.close()
            await routes.stop()

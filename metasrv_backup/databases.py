"""The databases of a restore, which are made before its tables."""

from collections.abc import Sequence

from groundwork.core.database import Database
from metasrv_backup.core.ports import Catalog, Cluster
from metasrv_backup.traffic import together

DATABASES_AT_ONCE = 16  # they share commits, and each commit sends all databases to every watcher


async def add_databases(cluster: Cluster, catalog: Catalog, databases: Sequence[Database]) -> dict[str, int]:
    """Returns the time to live of each database of the cluster. One that has tables, or such a time, stays as it is."""
    filled = {table.database for table in catalog.tables.values()}
    ttls = {name: database.ttl_ms for name, database in catalog.databases.items()}
    lacking = [one for one in databases if one.name not in ttls or (one.ttl_ms and not ttls[one.name])]
    waiting = iter([one for one in lacking if one.name not in filled])

    async def work() -> None:
        for database in waiting:
            ttls[database.name] = await cluster.add_database(database)

    await together(work() for _ in range(DATABASES_AT_ONCE))
    return ttls

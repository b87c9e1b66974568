"""The catalog that goes with the files of a backup. The replica that is asked for it may lag."""

from collections.abc import Mapping

from groundwork.core.errors import Unknown
from groundwork.core.ids import table_of
from groundwork.core.ports import Clock
from metasrv_backup.core.documents import KeptRegion
from metasrv_backup.core.ports import Catalog, Cluster

LOOK_AGAIN_MS, CATALOG_MS_MAX = 100, 60_000


async def catalog_behind(cluster: Cluster, clock: Clock, regions: Mapping[int, KeptRegion]) -> Catalog:
    """The catalog, at least as new as what the manifests know: their files may have columns that came meanwhile."""
    needed: dict[int, int] = {}
    for region_id, region in regions.items():
        table_id = table_of(region_id)
        needed[table_id] = max(needed.get(table_id, 0), region.manifest.schema.version)
    until_ms = clock.now_ms() + CATALOG_MS_MAX
    while True:
        catalog = await cluster.catalog()
        known = {table_id: table.schema.version for table_id, table in catalog.tables.items()}
        if all(known.get(table_id, version) >= version for table_id, version in needed.items()):
            return catalog
        if clock.now_ms() > until_ms:
            raise Unknown("no replica of metasrv that answers knows the newest columns: no backup was made")
        await clock.sleep(LOOK_AGAIN_MS)

"""The catalog that goes with the files of a backup. The replica that is asked for it may lag."""

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping

from msgspec.structs import replace

from groundwork.core.errors import Unknown
from groundwork.core.ids import table_of
from groundwork.core.ports import Clock
from groundwork.core.table import Table
from metasrv_backup.core.documents import KeptRegion
from metasrv_backup.core.ports import Catalog, Cluster

LOOK_AGAIN_MS, CATALOG_MS_MAX = 100, 60_000
LOOKS_MAX = 5  # where tables are made or dropped without an end, a backup must have one
Look = Callable[[Mapping[int, Table]], Awaitable[Mapping[int, KeptRegion]]]


async def final_catalog(
    cluster: Cluster, clock: Clock, before: Catalog, regions: dict[int, KeptRegion], look: Look
) -> Catalog:
    """As catalog_behind(), and `regions` get those of new tables: one may have taken the name of another.

    The values of a dropped table or column may be in any other, so all `regions` are renewed then.
    """
    catalog = await catalog_behind(cluster, clock, regions)
    looks = Counter[bool]()  # each kind by itself: new tables must not use up those after a drop
    while True:
        tables, after_a_drop = catalog.tables, not _columns(before) <= _columns(catalog)
        if not after_a_drop:
            tables = {table_id: table for table_id, table in tables.items() if table_id not in before.tables}
        looks[after_a_drop] += 1
        if not tables or looks[after_a_drop] > LOOKS_MAX:
            return catalog
        for region_id, found in (await look(tables)).items():
            had = regions.get(region_id, found)
            has_less = found.lacks and had.manifest.highest > found.manifest.highest
            regions[region_id] = replace(had, lacks=found.lacks) if has_less else found
        before, catalog = catalog, await catalog_behind(cluster, clock, regions)


def _columns(catalog: Catalog) -> set[tuple[int, int]]:
    """Each by its table and its number, which it keeps under another name."""
    return {(table_id, column.number) for table_id, table in catalog.tables.items() for column in table.schema.columns}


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

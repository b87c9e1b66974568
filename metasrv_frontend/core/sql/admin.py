"""The functions of ADMIN."""

from collections.abc import Sequence

from groundwork.core.ids import RegionName, parse_region
from metasrv_frontend.core.session import CATALOG, TableName
from metasrv_frontend.core.sql.errors import BadValue, Unsupported
from metasrv_frontend.core.sql.statements import Flush, MigrateRegion

_KNOWN = (
    "flush_table(table), compact_table(table), flush_region(region), compact_region(region) and "
    "migrate_region(region, from, to)"
)


def order_of(function: str, values: Sequence[str]) -> Flush | MigrateRegion:
    """What a call asks for. Raises Unsupported, BadValue."""
    match function, *values:
        case (("flush_table" | "compact_table"), table):
            return Flush(table_named(table), 0, function == "compact_table")
        case (("flush_region" | "compact_region"), region):
            return Flush(None, _region(region), function == "compact_region")
        case "migrate_region", region, source, target:
            return MigrateRegion(_region(region), source, target)
    raise Unsupported(f"ADMIN {function} with {len(values)} values is not supported; there are {_KNOWN}")


def table_named(text: str) -> TableName:
    """The table that ADMIN means by cpu, lab.cpu or greptime.lab.cpu."""
    database, _, name = text.removeprefix(f"{CATALOG}.").rpartition(".")
    return TableName(database, name)


def _region(text: str) -> int | RegionName:
    """The number that information_schema.region_peers has, or TABLE.PARTITION with the id or the name of the table."""
    found = parse_region(text)
    if found is None:
        raise BadValue(f"{text!r} is no region, such as '1.0' or 'cpu.0': information_schema.region_peers has them")
    return found

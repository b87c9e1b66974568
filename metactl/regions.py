"""Regions as people name them: 1.0 as it is shown, cpu.0 for the same one, and cpu for all regions of that table."""

from collections.abc import Callable, Collection

from groundwork.core.errors import BadInput
from groundwork.core.ids import parse_region, region_id, region_ids
from groundwork.core.table import DATABASE, title_of
from groundwork.protos.metasrv.v1.types_pb2 import Table
from metasrv.core.replicated.audit import listed

Tables = Callable[[], Collection[Table]]


def title(table: Table) -> str:
    """What people call it."""
    return title_of(table.database or DATABASE, table.name)


def by_name(tables: Collection[Table]) -> dict[str, Table]:
    """By their titles. A table of public with a slash in its name may go without `public/` where that is clear."""
    plain = {table.name: table for table in tables if table.database in ("", DATABASE)}
    return plain | {title(table): table for table in tables}


def named(text: str, tables: Tables) -> list[int]:
    """The regions of that name. `tables` is asked only where there is a table's name in it. Raises BadInput."""
    found = parse_region(text)
    if isinstance(found, int):
        return [found]
    known = by_name(tables())
    if text in known:
        return list(region_ids(known[text].table_id, known[text].partitions))
    if found is None or found.table not in known:
        there = listed(sorted(set(map(title, known.values())))) or "none"
        raise BadInput("region", f"{text!r} is neither TABLE.PARTITION, such as 1.0 or cpu.0, nor a table ({there})")
    table = known[found.table]
    if why := found.why_not(table.partitions):
        raise BadInput("region", why)
    return [region_id(table.table_id, found.partition)]


def one(text: str, tables: Tables) -> int:
    """The one region of that name. Raises BadInput."""
    found = named(text, tables)
    if len(found) > 1:
        raise BadInput("region", f"{text} has {len(found)} regions: name one of them, such as {text}.0")
    return found[0]

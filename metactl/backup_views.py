"""Backups as tables that fit 80 columns. What has no room in them is in `-o json`."""

from collections.abc import Sequence

from rich.console import Group

from groundwork.core.table import title_of
from groundwork.core.words import counted
from metactl.render import bytes_text, grid
from metasrv_backup.core.documents import Contents, Record
from metasrv_backup.core.returning import Return, moment, title


def listing(records: Sequence[Record]) -> Group:
    """A line for each backup, and a second one where it is incomplete."""
    columns = ["backup", "taken (UTC)", "took", "rows", "size", "copied"]
    rows = [
        (r.number, _taken(r), f"{(r.ended_ms - r.began_ms) / 1000:,.1f} s", f"{r.rows:,}", bytes_text(r.bytes),
         bytes_text(r.copied_bytes)) for r in records
    ]  # fmt: skip
    return grid("", columns, rows, [c for c in columns if c != "taken (UTC)"])


def _taken(record: Record) -> str:
    lacking = f"\nincomplete: {counted(record.incomplete, 'region')}" if record.incomplete else ""
    return moment(record.began_ms) + lacking


def tables_in(found: Sequence[Return]) -> Group:
    """A line for each table of a backup."""
    rows = [
        (title(one.table), one.table.partitions, f"{sum(s.rows for r in one.regions for s in r.manifest.ssts):,}",
         bytes_text(one.bytes)) for one in found
    ]  # fmt: skip
    return grid("", ["table", "regions", "rows", "size"], rows, ["regions", "rows", "size"])


def views_in(contents: Contents) -> list[Group]:
    """A line for each view of a backup; nothing where it has none."""
    rows = [(title_of(database.name, view.name),) for database in contents.databases for view in database.views]
    return [grid("", ["view"], rows)] if rows else []

"""Answers as tables for people or JSON for programs. Region ids are shown as TABLE.PARTITION, as people type them."""

import json
import re
from collections.abc import Sequence
from typing import Any

import click
from google.protobuf.message import Message
from rich.console import Console, Group
from rich.table import Table
from rich.text import Text

from groundwork.core.documents import document
from groundwork.core.errors import BadInput
from groundwork.core.ids import partition_of, table_of

STATUS_STYLES = {
    "up": "green", "opening": "yellow", "suspect": "yellow", "unwell": "yellow", "draining": "blue", "drained": "blue",
    "lost": "red",
    "SERVING": "green", "OPENING": "yellow", "STOPPING": "blue", "LOST": "red", "done": "green", "running": "yellow",
    "READ-ONLY": "red", "ARRIVING": "blue",
}  # fmt: skip
_CONTROLS = re.compile(r"[\x00-\x09\x0b-\x1f\x7f-\x9f]")


def harmless(text: str) -> str:
    """With what a terminal would obey spelled out: whoever may write rows chooses the names of tables."""
    return _CONTROLS.sub(lambda found: f"\\x{ord(found[0]):02x}", text)


def show_region(region: int) -> str:
    """A region id as people read and type it."""
    return f"{table_of(region)}.{partition_of(region)}"


def parse_token(text: str, field: str) -> int:
    """A token (of a procedure, an incarnation, an epoch) as it is shown, 0x..., or as a number. Raises BadInput."""
    try:
        token = int(text, 0)
    except ValueError as error:
        raise BadInput(field, f"{text!r} is not an id such as 0x10000000007") from error
    if not 0 < token < 1 << 63:
        raise BadInput(field, f"{text} is out of range")
    return token


def styled(value: str) -> Text:
    """A status in its colour."""
    return Text(value, style=STATUS_STYLES.get(value, ""))


def grid(title: str, columns: Sequence[str], rows: Sequence[Sequence[Any]], right: Sequence[str] = ()) -> Group:
    """A table, without lines: 80 columns have little room. The columns named in `right` are numbers.

    The title is beside the table and not of it, which would fold it to the width of the columns.
    """
    table = Table(header_style="bold", box=None, pad_edge=False, padding=(0, 2, 0, 0))
    for column in columns:
        table.add_column(column, justify="right" if column in right else "left", overflow="fold")
    for row in rows:
        table.add_row(*(cell if isinstance(cell, Text) else Text(harmless(str(cell))) for cell in row))
    return Group(Text(title, "table.title"), table) if title else Group(table)


def as_json(message: Message, indent: int | None = 2) -> str:
    """A protobuf answer as JSON."""
    return json_text(document(message), indent)


def json_text(value: Any, indent: int | None = None) -> str:
    """With letters as they are."""
    return harmless_json(json.dumps(value, indent=indent, ensure_ascii=False))


def harmless_json(text: str) -> str:
    """The same JSON with all control characters spelled out. An encoder does so only for those below U+0020."""
    return _CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def emit(console: Console, output: str, message: Message, *tables: Group | str) -> None:
    """The JSON of the message, or the tables."""
    if output == "json":
        click.echo(as_json(message))
        return
    for table in tables:
        console.print(Text(harmless(table)) if isinstance(table, str) else table)


def bytes_text(count: int) -> str:
    """Bytes as people read them."""
    size = float(count)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if size < 1024 or unit == "GiB":
            return f"{size:.0f} {unit}" if unit == "B" else f"{size:.1f} {unit}"
        size /= 1024
    return f"{count} B"


def duration_text(ms: float) -> str:
    """How long something will take, as people plan a night by it."""
    if ms < 10_000:
        return "a few seconds"
    if ms < 90_000:
        return f"about {round(ms / 10_000)}0 seconds"
    if ms < 90 * 60_000:
        return f"about {round(ms / 60_000)} minutes"
    return f"about {ms / 3_600_000:.1f} hours"

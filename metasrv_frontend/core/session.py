"""What a client's connection remembers from one statement to the next."""

import re
from collections.abc import Container
from typing import NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from groundwork.core.errors import BadInput
from groundwork.core.table import DATABASE, INFORMATION_SCHEMA

CATALOG = "greptime"  # the first of three parts of a table's name
STORED = "stored"  # the catalog in which the query of a DELETE finds tables with their expired rows
UTC = "UTC"
_DISTANCE = re.compile(r"([+-])(\d{1,2}):?(\d{2})?")
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")


class TableName(NamedTuple):
    """As people write it: a database of "" is the one of the session."""

    database: str
    name: str

    def __str__(self) -> str:
        return ".".join(part for part in self if part)


def database_named(text: str) -> str:
    """The one that a request of HTTP means. Clients of GreptimeDB write the catalog before it."""
    return text.removeprefix(f"{CATALOG}-") or DATABASE


def check_new_name(what: str, name: str) -> None:
    """Raise BadInput for a control character. metasrv takes such a name, since a restore must bring back any."""
    if _CONTROL.search(name):
        raise BadInput(what, f"{name!r} has a control character, which clients cut off or obey: choose another name")


def new_database(name: str, there: Container[str] = ()) -> str:
    """The same name. Raises BadInput where others would get the rows or the questions that are meant for it.

    So it does for a control character, unless that database is `there` already.
    """
    if name not in there:
        check_new_name("database", name)
    if name == INFORMATION_SCHEMA:
        raise BadInput("database", f"{name} has the system's tables, and takes no others: choose another name")
    if name.startswith(f"{CATALOG}-"):
        raise BadInput("database", f"over HTTP, {name!r} means {database_named(name)!r}: choose another name")
    return name


def zone_of(text: str) -> str:
    """A time zone's name, or its distance from UTC, as Arrow has it. Raises BadInput."""
    if text.upper() in ("", "SYSTEM", "Z", "GMT", UTC):
        return UTC
    distance = _DISTANCE.fullmatch(text)
    zone = f"{distance[1]}{distance[2]:0>2}:{distance[3] or '00'}" if distance else text
    if _is_known(zone):
        return zone
    if not _is_known(UTC):
        raise BadInput("time zone", "the frontend's host knows none by name: install the package tzdata there")
    raise BadInput("time zone", f"{text!r} is none: write one like Europe/Oslo or +02:00")


def _is_known(zone: str) -> bool:
    try:
        pc.assume_timezone(pa.array([0], pa.timestamp("us")), zone)
    except pa.ArrowInvalid:
        return False
    return True


class Session(msgspec.Struct):
    """The database of names that have none, and the zone of times that have none."""

    database: str = DATABASE
    zone: str = UTC
    replaced_rows: int = 0  # that were written with the tags and the time of a later one of the same write

    def warnings(self) -> list[str]:
        """What the client should know of statements that were done."""
        said = (
            f"{self.replaced_rows:,} of the rows had the tags and the time of a later one, and are one row with it: "
            "name what tells them apart in PRIMARY KEY, or give the time more digits, as TIMESTAMP(6)"
        )
        return [said] if self.replaced_rows else []

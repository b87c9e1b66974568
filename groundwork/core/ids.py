"""Names and numbers that identify things, and the arithmetic on them.

A token is `generation << 40 | n`, from one counter in the replicated state; tokens only grow. A region id is
`table_id << 32 | partition`. A lane belongs to one incarnation of one datanode and has one writer in its whole life.
"""

import re
from collections.abc import Iterable
from typing import Annotated, NamedTuple

import msgspec

from groundwork.core.errors import BadInput

TOKEN_COUNTER_BITS = 40
REGION_PARTITION_BITS = 32
NAME_CHARS_MAX, TEXT_CHARS_MAX = 255, 2_000
# What the replicated log and the manifests take: a record with anything else in it is refused when it is read.
Count = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
Token = Count
RegionId = Count
Name = Annotated[str, msgspec.Meta(max_length=NAME_CHARS_MAX)]
Text = Annotated[str, msgspec.Meta(max_length=TEXT_CHARS_MAX)]
DIGITS_MAX = 18  # fewer than an id has room for
_NODE_ID = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


def first_token(generation: int) -> int:
    """The first token of a generation: 1 for a bootstrap, the next one for each start from backup."""
    return (generation << TOKEN_COUNTER_BITS) + 1


def generation_of(token: int) -> int:
    return token >> TOKEN_COUNTER_BITS


def token_at(generation: int, wall_ms: int) -> int:
    """A token that grows with the time, by about 60 a second. It leaves at least half of its generation's tokens."""
    return first_token(generation) + wall_ms // 16 % (1 << TOKEN_COUNTER_BITS - 1)


def region_id(table_id: int, partition: int) -> int:
    """The id of one partition of a table. Ids are never used again."""
    return table_id << REGION_PARTITION_BITS | partition


def region_ids(table_id: int, partitions: int) -> range:
    """The ids of all regions of a table, in partition order."""
    return range(region_id(table_id, 0), region_id(table_id, partitions))


def table_of(region: int) -> int:
    return region >> REGION_PARTITION_BITS


def partition_of(region: int) -> int:
    return region & ((1 << REGION_PARTITION_BITS) - 1)


def region_text(region: int) -> str:
    """A region as people read and type it: TABLE_ID.PARTITION."""
    return f"{table_of(region)}.{partition_of(region)}"


class RegionName(NamedTuple):
    """A region by the name of its table, as in cpu.0. How that name tells its database is up to who reads it."""

    table: str
    partition: int

    def why_not(self, partitions: int) -> str:
        """Why a table with so many regions does not have this one, or "" where it does."""
        last = f"the last region of {self.table} is {self.table}.{partitions - 1}"
        return f"there is no {self.table}.{self.partition}: {last}" if self.partition >= partitions else ""


def parse_region(text: str) -> int | RegionName | None:
    """The id for 4294967296 and for 1.0, the name for cpu.0, and None for what is neither."""
    head, dot, part = text.rpartition(".")
    if not _is_number(part) or (dot and not head):
        return None
    if not dot:
        return int(part)
    if _is_number(head) and int(head) < 1 << 31 and int(part) < 1 << REGION_PARTITION_BITS:
        return region_id(int(head), int(part))
    return RegionName(head, int(part))


def _is_number(text: str) -> bool:
    return text.isdecimal() and len(text) <= DIGITS_MAX


def token_text(token: int) -> str:
    """A token (an incarnation, an epoch, a procedure) as people read and type it."""
    return f"{token:#x}"


def check_node_id(value: str, field: str = "node_id") -> str:
    if not _NODE_ID.fullmatch(value):
        raise BadInput(field, f"{value!r} is not 1 to 63 of a-z, 0-9 and '-', starting with a letter or digit")
    return value


class Lane(msgspec.Struct, frozen=True, order=True, array_like=True):
    """One WAL stream of one incarnation of a datanode. str() is its name in the log store."""

    node_id: str
    incarnation: int
    index: int

    def __str__(self) -> str:
        return f"{self.node_id}/{self.incarnation:016x}/{self.index}"

    @classmethod
    def parse(cls, text: str) -> "Lane":
        node_id, incarnation, index = text.split("/")
        return cls(node_id, int(incarnation, 16), int(index))


class Locality(NamedTuple):
    """Failure domains: a site (a geographic place) and a zone in it."""

    site: str
    zone: str

    def __str__(self) -> str:
        return f"{self.site}/{self.zone}"

    @classmethod
    def parse(cls, text: str, field: str = "locality") -> "Locality":
        site, slash, zone = text.partition("/")
        if not (slash and _NODE_ID.fullmatch(site) and _NODE_ID.fullmatch(zone)):
            raise BadInput(field, f"{text!r} is not of the form site/zone, as in site-1/zone-a")
        return cls(site, zone)


def numbered(keys: Iterable[str], folder: str) -> list[str]:
    """Those of a listing whose name in this folder is a number of 20 digits. Others are what a person has left."""
    return [key for key in keys if re.fullmatch("[0-9]{20}", key.removeprefix(folder))]

"""Table schemas and the partition rule, as every program must agree on them.

Each change of a table has a version. A batch names the one that it was written under, and `Schema.at` says which
columns it has. Datanodes know columns by the names that they have in files, which never change and are never given
again: so a column that was dropped and made anew shows no old values, and to rename one touches no row.
"""

import enum
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Literal

import msgspec
from msgspec.structs import replace
from zlib_ng.zlib_ng import crc32

from groundwork.core.errors import BadInput
from groundwork.core.ids import region_id, region_ids
from groundwork.core.ranges import Ranges, TagValue, check_ranges

ColumnType = str  # one of COLUMN_TYPES, or decimal(precision,scale)
TIME_UNITS_NS = {"timestamp_s": 10**9, "timestamp_ms": 10**6, "timestamp_us": 10**3, "timestamp_ns": 1}
TIME_MIN, TIME_MAX = -(1 << 63), (1 << 63) - 1  # of a range of times in any unit; the last is exclusive
COLUMN_TYPES = (
    "string", "bool", "int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64", "float32", "float64",
    "binary", "json", "date", *TIME_UNITS_NS,
)  # fmt: skip
_DECIMAL = re.compile(r"decimal\(([1-9]\d?),(0|[1-9]\d?)\)")
DECIMAL_DIGITS_MAX = 38
MergeMode = Literal["last_row", "last_non_null"]
DATABASE = "public"  # where a table is that names none
INFORMATION_SCHEMA = "information_schema"  # the database that frontends make up: no table is stored in it
PARTITIONS_MAX = 4_000  # of a new table: all of it is made, and dropped, in one apply, which stalls all else (0008)
PARTITIONS_KEPT_MAX = 10_000  # of one that was made when more were allowed
COLUMNS_MAX = 1_000
NAME_BYTES_MAX = 255
TEXT_BYTES_MAX = 2_000  # of a new comment or default: a table is sent, and kept in a snapshot, in one piece
RESERVED_PREFIX = "_metasrv_"  # of the columns that datanodes add to each row: its place in the order of writes


def check_partitions(partitions: int) -> None:
    """Raises BadInput for what a new table cannot have."""
    if not 1 <= partitions <= PARTITIONS_MAX:
        raise BadInput(
            "partitions",
            f"{partitions:,} is not 1 to {PARTITIONS_MAX:,}: a table is made and dropped in one step, and more would"
            " hold up leases and failovers meanwhile; some for each datanode are enough, else make several tables",
        )


class ColumnRole(enum.IntEnum):
    """What a column is for. Values are those of the wire (metasrv.v1.ColumnRole)."""

    TAG = 1
    TIME = 2
    FIELD = 3


class Column(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One column. A table has exactly one TIME column, of a timestamp type; tags may have any type."""

    name: str
    type: ColumnType
    role: ColumnRole
    since_version: int = 1
    nullable: bool = True  # of a field or a tag
    default: str = ""  # an SQL expression, for rows that do not name the column; empty: null
    comment: str = ""
    number: int = 0  # its place in the order of creation, which it keeps whatever becomes of it
    until_version: int = 0  # of the past: the first version that has it no more, or not like this
    stored: str = ""  # its name in files, where that is not `name`

    @property
    def stored_name(self) -> str:
        """Its name in files."""
        return self.stored or self.name


class Schema(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The columns of a table up to one version, in order of creation, and what a second write of a row does."""

    version: int
    columns: tuple[Column, ...]
    merge_mode: MergeMode = "last_row"  # last_non_null: each field has its last written value. Fixed for a table
    past: tuple[Column, ...] = ()  # columns that were dropped, and what others were before they were changed

    def at(self, version: int) -> "Schema":
        """This schema as it was at an older version."""
        there = [c for c in self.columns if c.since_version <= version]
        there += [c for c in self.past if c.since_version <= version < c.until_version]
        return Schema(version, tuple(sorted(there, key=lambda c: c.number)), self.merge_mode)

    def as_stored(self) -> "Schema":
        """As datanodes know it: under the names that columns have in files."""
        if not any(c.stored for c in (*self.columns, *self.past)):
            return self
        columns, past = (
            tuple(replace(c, name=c.stored_name, stored="") for c in some) for some in (self.columns, self.past)
        )
        return replace(self, columns=columns, past=past)

    @property
    def tags(self) -> tuple[Column, ...]:
        """The primary key, in order of creation."""
        return tuple(c for c in self.columns if c.role is ColumnRole.TAG)

    @property
    def time(self) -> Column:
        """The one time column."""
        return next(c for c in self.columns if c.role is ColumnRole.TIME)

    def column(self, name: str) -> Column | None:
        return next((c for c in self.columns if c.name == name), None)


class Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A table, as every program knows it. Each change of it has a higher schema version."""

    table_id: int
    name: str
    schema: Schema
    partition_columns: tuple[
        str, ...
    ] = ()  # fixed at creation, so that a tag added later moves no row; empty: all tags
    partitions: Annotated[int, msgspec.Meta(ge=1, le=PARTITIONS_KEPT_MAX)] = 1
    priority: int = 0  # failed over first when higher
    database: str = DATABASE
    ttl_ms: int = 0  # rows whose time is longer ago are gone; 0: kept for ever
    comment: str = ""
    own_ttl: bool = False  # else ttl_ms is that of its database
    ranges: Ranges | None = None  # of the partition columns, which are named then; None: rows are spread by a hash

    def as_stored(self) -> "Table":
        """As datanodes know it."""
        return replace(self, schema=self.schema.as_stored())

    @property
    def region_ids(self) -> range:
        """In partition order."""
        return region_ids(self.table_id, self.partitions)

    def expires_below(self, now_ms: int) -> int:
        """Rows with earlier times are gone, by the wall clock; in the unit of the time column."""
        if not self.ttl_ms:
            return TIME_MIN
        return (now_ms - self.ttl_ms) * 10**6 // TIME_UNITS_NS[self.schema.time.type]

    @property
    def partitioned_by(self) -> tuple[str, ...]:
        """The columns that say in which region a row is."""
        return self.partition_columns or tuple(c.name for c in self.schema.tags)

    def region_of(self, tags: Mapping[str, TagValue]) -> int:
        """Where a key is. Raises BadInput for text where the table has a range of numbers."""
        return region_id(self.table_id, self.partition_of([tags.get(name) for name in self.partitioned_by]))

    def partition_of(self, values: Sequence[TagValue]) -> int:
        """Where a key is, by the values of `partitioned_by`."""
        if self.ranges is None:
            return partition_of_key(values, self.partitions)
        return self.ranges.partition_of(values)


def partition_of_key(values: Iterable[TagValue], partitions: int) -> int:
    """HASH partitioning: CRC-32 over the length-prefixed bytes of each partition value, modulo the partitions.

    Stable for ever: it decides where rows are. Values are hashed as their text in UTF-8, dates and times as whole
    numbers of their unit, and an absent tag as the empty string.
    """
    crc = 0
    for value in values:
        raw = value if isinstance(value, bytes) else b"" if value is None else str(value).encode()
        crc = crc32(raw, crc32(len(raw).to_bytes(4, "little"), crc))
    return crc % partitions


def check_columns(columns: Sequence[Column]) -> None:
    """Raise BadInput unless these can be the columns of a new table."""
    names = [c.name for c in columns]
    if len(columns) > COLUMNS_MAX:
        raise BadInput("columns", f"{len(columns)} columns; at most {COLUMNS_MAX}")
    for c in columns:
        if not 0 < len(c.name.encode()) <= NAME_BYTES_MAX:
            raise BadInput("columns", f"the name {c.name!r} is not 1 to {NAME_BYTES_MAX} bytes long")
        check_type(c)
    if len(set(names)) < len(names):
        raise BadInput("columns", f"{next(n for n in names if names.count(n) > 1)!r} is named twice")
    times = [c for c in columns if c.role is ColumnRole.TIME]
    if len(times) != 1 or times[0].type not in TIME_UNITS_NS:
        raise BadInput("columns", f"a table has exactly one time column, of type {', '.join(TIME_UNITS_NS)}")


def check_type(column: Column) -> None:
    """Raise BadInput for a type that there is not."""
    if column.type not in COLUMN_TYPES and decimal_digits(column.type) is None:
        known = f"{', '.join(COLUMN_TYPES)}, decimal(precision,scale)"
        raise BadInput(f"column {column.name}", f"type {column.type!r} is not one of {known}")


def decimal_digits(column_type: ColumnType) -> tuple[int, int] | None:
    """Precision and scale of a decimal type; None for another."""
    found = _DECIMAL.fullmatch(column_type)
    if found is None:
        return None
    precision, scale = map(int, found.groups())
    return (precision, scale) if scale <= precision <= DECIMAL_DIGITS_MAX else None


def check_new_columns(columns: Iterable[Column]) -> None:
    """Raise BadInput unless columns may be added: for those who ask, not for what replicas have committed."""
    for c in columns:
        if c.name.startswith(RESERVED_PREFIX):
            raise BadInput(f"column {c.name}", f"names that begin with {RESERVED_PREFIX} are the datanodes' own")
        if "\0" in c.name:
            raise BadInput("columns", f"the name {c.name!r} has a NUL in it, where queries would take it to end")
        check_text(f"the comment of column {c.name}", c.comment)
        check_text(f"the default of column {c.name}", c.default)


def check_text(what: str, text: str) -> None:
    """Raise BadInput for a comment or a default that is too long."""
    if len(text.encode()) > TEXT_BYTES_MAX:
        raise BadInput(what, f"{len(text.encode()):,} bytes; at most {TEXT_BYTES_MAX:,}")


_WHOLE = {"int8": 8, "int16": 16, "int32": 32, "int64": 64, "uint8": 9, "uint16": 17, "uint32": 33, "uint64": 65}


def check_partition_ranges(ranges: Ranges, names: Sequence[str], columns: Iterable[Column], partitions: int) -> None:
    """Raise BadInput unless a new table can have these ranges of the columns with these names."""
    by_name = {column.name: column for column in columns}
    for name in names:
        check_range_type(by_name[name])
    check_ranges(ranges, [by_name[name].type == "string" for name in names], partitions)


def check_range_type(column: Column) -> None:
    """Raise BadInput for a column that cannot be divided into ranges."""
    if column.type not in ("string", *_WHOLE, *TIME_UNITS_NS):
        raise BadInput(f"column {column.name}", f"ranges are of text, whole numbers and times, not of {column.type}")


def widens(old: ColumnType, new: ColumnType) -> bool:
    """Whether every value of one type is a value of the other, too."""
    if old in _WHOLE and new in _WHOLE:
        return _WHOLE[old] < _WHOLE[new] and (old.startswith("u") or not new.startswith("u"))
    if new == "float64":
        return old == "float32" or _WHOLE.get(old, 99) <= 33
    before, after = decimal_digits(old), decimal_digits(new)
    if before is None or after is None or old == new:
        return False
    return after[1] >= before[1] and after[0] - after[1] >= before[0] - before[1]


def title_of(database: str, name: str) -> str:
    """What people call a table: NAME, or DATABASE/NAME outside of public. A name with a slash always has the latter."""
    return name if database == DATABASE and "/" not in name else f"{database}/{name}"

"""A memtable: rows in lane order, as they came, merged only when somebody reads.

Rows that a replay found stay undecoded until then, so a region may serve before its old batches are looked at.

Small writes are packed together, some hundred at a time: to let go of a batch costs about as much for one row as for a
thousand, and a region that is handed over, or flushed, lets go of all of them at once, on the event loop.
And each column of a batch takes memory of its own, which for a few rows is far more than their values.
"""

import math
from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

import numpy as np
import numpy.ma  # else Arrow loads it at the first packing or flush, when no file descriptor may be free
import pyarrow as pa

from datanode_agent.core.replay import Damage
from datanode_agent.engine.merge import conform, stored_schema, with_order
from groundwork.core.arrow import arrow_schema, decode_spliced
from groundwork.core.entry import Entry, EntryKind
from groundwork.core.errors import Damaged
from groundwork.core.table import Schema

PACK_PARTS = 256
PACK_BYTES_MAX = 1 << 20  # larger ones are few, and would take long to copy
PACK_COLUMNS = 8_192  # of all loose writes together: wide ones are packed before there are PACK_PARTS
COLUMN_BYTES = 350  # what a column of a batch takes beside its values
FEW_COLUMNS = 8  # of each batch are not counted: narrow writes are soon packed, and then take less than they count


class Live(NamedTuple):
    """One write of this process: its batch looks into the bytes that the client sent."""

    batch: pa.RecordBatch
    epoch: int
    sequence: int
    schema_version: int
    deletes: bool = False


class Packed(NamedTuple):
    """Many small writes as one table, with the order of each row."""

    packed: pa.Table

    def table(self, schema: Schema, columns: Sequence[str] | None = None) -> pa.Table:
        """All of it, in these columns of `schema`."""
        return conform(self.packed, schema, columns)


class Replayed:
    """Entries read back from a lane, decoded together at the first use (any thread may do it)."""

    def __init__(self, rows: Sequence[Entry]) -> None:
        self._rows: Sequence[Entry] | None = rows
        self._tables: list[pa.Table] | None = None  # as they were written, since its readers have different schemas
        self._counts: list[tuple[int, int]] | None = None

    def counts(self) -> list[tuple[int, int]]:
        """Versions of the schema, and how many rows were written in each."""
        rows = self._rows
        if self._counts is None:
            runs = groupby(rows or (), lambda r: r.schema_version)
            self._counts = [(version, sum(r.rows for r in run)) for version, run in runs]
        return self._counts

    def table(self, schema: Schema, columns: Sequence[str] | None = None) -> pa.Table:
        """All of it, in these columns of `schema`, with the order of each row. Raises Damaged."""
        rows, tables = self._rows, self._tables
        if tables is None:
            if not rows:
                return conform(stored_schema(schema).empty_table(), schema, columns)
            runs = (list(run) for _, run in groupby(rows, lambda r: r.schema_version))
            tables = [
                pa.concat_tables(_decode(run[at : at + PACK_PARTS], schema) for at in range(0, len(run), PACK_PARTS))
                for run in runs
            ]
            self.counts()  # now, since the entries are given up
            self._tables, self._rows = tables, None
        return pa.concat_tables(conform(table, schema, columns) for table in tables)


Part = Live | Packed | Replayed


def readable(rows: list[Entry], schema: Schema) -> tuple[list[Entry], dict[str, Damage]]:
    """Those that can be decoded, and the damage of the others, by epoch and sequence."""
    kept: list[Entry] = []
    lost: dict[str, Damage] = {}
    for row in rows:
        try:
            Replayed([row]).table(schema)
        except Damaged as error:
            lost[f"{row.epoch} {row.sequence}"] = Damage(row.position, str(error))
        else:
            kept.append(row)
    return kept, lost


class Frozen(NamedTuple):
    """Parts that no longer change, and the position below which all of the region's entries are in them or in SSTs."""

    parts: Sequence[Part]
    size_bytes: int
    covered: int
    first_ms: float | None


class Memtable:
    """See the module docstring. Filled on the loop, read anywhere by a snapshot of its parts."""

    def __init__(self) -> None:
        self.parts: list[Part] = []
        self.size_bytes = 0
        self.first_ms: float | None = None  # when its oldest row came
        self._loose = 0  # of the last parts: each is one write
        self._loose_bytes = 0
        self._loose_columns = 0

    def add(self, part: Part, size_bytes: int, now_ms: float) -> None:
        """Take rows; they order after what is here by their own (epoch, sequence) only.

        Its own `size_bytes` also counts the columns of writes until they are packed.
        """
        self.parts.append(part)
        self.size_bytes += size_bytes
        if self.first_ms is None:
            self.first_ms = now_ms
        if not isinstance(part, Live):
            self._loose = self._loose_bytes = self._loose_columns = 0
            return
        self._loose += 1
        self._loose_bytes += size_bytes
        self._loose_columns += _columns(part.batch)
        self.size_bytes += COLUMN_BYTES * _columns(part.batch)
        if self._loose == PACK_PARTS or self._loose_columns >= PACK_COLUMNS:
            if self._loose_bytes <= PACK_BYTES_MAX:
                self.parts[-self._loose :] = packed = _pack(self.parts[-self._loose :])
                self.size_bytes -= COLUMN_BYTES * (self._loose_columns - sum(_columns(p.packed) for p in packed))
            self._loose = self._loose_bytes = self._loose_columns = 0

    def hurry(self) -> None:
        """Its rows count as old from now on, so that they are flushed."""
        if self.first_ms is not None:
            self.first_ms = -math.inf

    def freeze(self, covered: int) -> Frozen:
        """Hand over what is here and start empty."""
        frozen = Frozen(self.parts, self.size_bytes, covered, self.first_ms)
        self.parts, self.size_bytes, self.first_ms = [], 0, None
        self._loose = self._loose_bytes = self._loose_columns = 0
        return frozen

    def add_oldest(self, parts: Sequence[Part], size_bytes: int, first_ms: float | None) -> None:
        """Take rows that are older than all that is here: of former owners, or of a flush that came to nothing."""
        self.parts = [*parts, *self.parts]
        self.size_bytes += size_bytes
        known = [ms for ms in (self.first_ms, first_ms) if ms is not None]
        self.first_ms = min(known) if known else None


def stack(parts: Sequence[Part], schema: Schema, columns: Sequence[str] | None = None) -> pa.Table:
    """The parts as one table in these columns of `schema`, in the order in which they came."""
    tables: list[pa.Table] = []
    for kind, run in groupby(parts, lambda p: p.schema_version if isinstance(p, Live) else -1):
        if kind == -1:
            tables += [p.table(schema, columns) for p in run if not isinstance(p, Live)]
        else:
            tables.append(conform(_stack_live([p for p in run if isinstance(p, Live)]), schema, columns))
    return pa.concat_tables(tables) if tables else stored_schema(schema).empty_table()


def absent_values(parts: Sequence[Part], schema: Schema, columns: int) -> int:
    """At most how many nulls it takes to give them so many columns: these may have come behind the rows."""
    shapes: list[tuple[int, int]] = []  # columns, rows
    for part in parts:
        if isinstance(part, Replayed):
            shapes += [(len(schema.at(version).columns), rows) for version, rows in part.counts()]
        else:
            here = part.batch if isinstance(part, Live) else part.packed
            shapes.append((here.num_columns, here.num_rows))
    return sum(rows * min(columns, max(0, len(schema.columns) - width)) for width, rows in shapes)


def _columns(rows: pa.RecordBatch | pa.Table) -> int:
    """How many of its columns count against the memory budget."""
    return max(0, rows.num_columns - FEW_COLUMNS)


def _pack(parts: Sequence[Part]) -> list[Packed]:
    """Single writes as one table for each run of one schema."""
    runs = groupby((p for p in parts if isinstance(p, Live)), lambda p: p.schema_version)
    return [Packed(_stack_live(list(run)).combine_chunks()) for _, run in runs]


def _stack_live(parts: Sequence[Live]) -> pa.Table:
    table = pa.Table.from_batches([p.batch for p in parts])
    return with_order(
        table,
        np.array([p.epoch for p in parts], dtype=np.int64),
        np.array([p.sequence for p in parts], dtype=np.int64),
        np.array([p.batch.num_rows for p in parts], dtype=np.int64),
        np.array([p.deletes for p in parts], dtype=np.bool_),
    )


def _decode(rows: Sequence[Entry], schema: Schema) -> pa.Table:
    table = decode_spliced([r.payload for r in rows], arrow_schema(schema.at(rows[0].schema_version))).combine_chunks()
    return with_order(
        table,
        np.array([r.epoch for r in rows], dtype=np.int64),
        np.array([r.sequence for r in rows], dtype=np.int64),
        np.array([r.rows for r in rows], dtype=np.int64),
        np.array([r.kind for r in rows]) == EntryKind.DELETE.value,
    )

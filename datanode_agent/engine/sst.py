"""SSTs: Parquet files of rows sorted by tags and time, each with its order, readable by any engine."""

import io
import math
from collections.abc import Collection
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from numpy.typing import NDArray

from datanode_agent.core.compaction import FAR_S
from datanode_agent.engine.merge import EPOCH, OP, SEQUENCE, Op, coded, plain_bytes, plain_bytes_beyond, times
from groundwork.core.errors import Damaged
from groundwork.core.manifest import Sst
from groundwork.core.table import TIME_UNITS_NS, Schema
from groundwork.objects.checksums import SummedSink, checksums_in
from groundwork.runtime.spool import Spool

GROUP_BYTES = 4 << 20  # of one row group, as Arrow holds it: a scan has two of each file that it merges
WINDOWS_MAX, WINDOW_FACTOR = 2, 4  # see by_window()
_DELTA = "DELTA_BINARY_PACKED"  # whole numbers take half the space and half the time to read, whatever they are
_FLOATS = ("float32", "float64")
DECODE_ERRORS = (pa.ArrowInvalid, OSError, UnicodeDecodeError)  # the last one for a damaged name of a column
BATCH_ROWS = 16_384  # encoded at once: the library finds the least and the greatest of each batch at a fixed cost
SAMPLE_ROWS, REPEATS = 4_096, 3  # of a column whose values repeat so often a dictionary is smaller, and read sooner


class Undecodable(Damaged):
    """What was read of a file is no SST. The next read may bring other bytes."""

    def __init__(self, key: str, why: Exception) -> None:
        super().__init__(f"{key} is not a readable SST: {why}")
        self.key = key


class SstWriter:
    """One file in the making, of rows that come sorted and none twice. It holds those of two row groups at most.

    `full` are the columns that have a value in each row. The file's bytes go into `sink`.
    """

    def __init__(
        self, schema: Schema, key: str, epoch: int, level: int, full: Collection[str], sink: io.BytesIO | Spool
    ) -> None:
        self._schema, self._key, self._epoch, self._level, self._full = schema, key, epoch, level, full
        self._sink: Any = SummedSink(sink)  # Arrow takes whatever has the methods
        self._writer: pq.ParquetWriter | None = None
        self._held: list[pa.Table] = []
        self._held_bytes = self._rows = self._deletions = 0
        self._times = set[int]()  # the earliest and the latest of each part, and so of the orders
        self._orders = set[tuple[int, int]]()

    def add(self, rows: pa.Table) -> None:
        """Some more."""
        if rows.num_rows:
            self._held.append(coded(rows, self._schema))
            self._held_bytes += plain_bytes(rows)
        if self._held_bytes >= 2 * GROUP_BYTES:
            self._write()

    def finish(self) -> Sst | None:
        """It is whole: the statistics that the manifest keeps. None where no row came, and so no byte went out."""
        self._write()
        if self._writer is None:
            return None
        size = self._sink.finish(self._writer.close)
        return Sst(
            key=self._key, rows=self._rows, bytes=size, min_ts=min(self._times), max_ts=max(self._times),
            min_order=min(self._orders), max_order=max(self._orders), level=self._level, epoch=self._epoch,
            deletions=self._deletions,
        )  # fmt: skip

    def _write(self) -> None:
        if not self._held:
            return
        table = pa.concat_tables(self._held)
        # A column without nulls is read in two thirds of the time where the file says so.
        table = table.cast(pa.schema([field.with_nullable(field.name not in self._full) for field in table.schema]))
        self._held, self._held_bytes = [], 0
        if self._writer is None:
            self._writer = self._begin(table)
        for group in cut(table, GROUP_BYTES):
            self._writer.write_table(own_dictionaries(group), row_group_size=group.num_rows)
        stamps = times(table, self._schema)
        self._times |= {int(stamps.min()), int(stamps.max())}
        self._orders |= {*_orders(table)}
        self._rows += table.num_rows
        self._deletions += int(np.count_nonzero(table.column(OP).to_numpy() == Op.DELETE))

    def _begin(self, rows: pa.Table) -> pq.ParquetWriter:
        """Its first rows say which columns repeat their values."""
        tags = {c.name for c in self._schema.tags if c.type != "bool"}
        floats = {c.name for c in self._schema.columns if c.type in _FLOATS and c.name not in tags}
        few = {name for name in floats if _repeats(rows.column(name))}
        whole = [f.name for f in rows.schema if f.name not in tags | {OP} and _is_whole(f.type)]
        options: Any = {
            "use_dictionary": [*tags, *few, OP],
            "use_byte_stream_split": [*(floats - few)],
            "column_encoding": dict.fromkeys(whole, _DELTA),
            "write_batch_size": BATCH_ROWS,
            "store_schema": False,  # or every reader would be told to make dictionaries of the tags
        }
        return pq.ParquetWriter(self._sink, rows.schema, compression="zstd", compression_level=1, **options)


def write_sst(table: pa.Table, schema: Schema, key: str, epoch: int, level: int) -> tuple[bytes, Sst]:
    """All rows at once, of which there are some."""
    full = [name for name in table.column_names if not table.column(name).null_count]
    sink = io.BytesIO()
    writer = SstWriter(schema, key, epoch, level, full, sink)
    writer.add(table)
    sst = writer.finish()
    assert sst is not None
    return sink.getvalue(), sst


def own_dictionaries(group: pa.Table) -> pa.Table:
    """The same rows, whose dictionaries have only their own values. Each is kept whole, and written whole."""
    for place, field in enumerate(group.schema):
        if pa.types.is_dictionary(field.type):
            column: Any = group.column(place).combine_chunks()
            used = np.zeros(len(column.dictionary), np.bool_)
            used[_without_repeats(column.indices.drop_null().to_numpy())] = True
            if not used.all():
                numbers: Any = pa.array(np.cumsum(used, dtype=np.int32) - 1).take(column.indices)
                column = pa.DictionaryArray.from_arrays(numbers, column.dictionary.filter(used), safe=False)
            group = group.set_column(place, field, column)
    return group


def _without_repeats(numbers: NDArray[Any]) -> NDArray[Any]:
    """The numbers that differ from the one before them. Of sorted rows few are left."""
    return np.concatenate((numbers[:1], numbers[1:][numbers[1:] != numbers[:-1]]))


def _is_whole(kind: pa.DataType) -> bool:
    return pa.types.is_integer(kind) or pa.types.is_timestamp(kind)


def _repeats(values: "pa.ChunkedArray[Any]") -> bool:
    """Whether a float column has few values, by some that lie all over it."""
    some = values.take(np.linspace(0, len(values) - 1, min(len(values), SAMPLE_ROWS), dtype=np.int64))
    return REPEATS * len(pc.unique(some)) <= len(some)


def cut(rows: pa.Table, bytes_max: int) -> list[pa.Table]:
    """In pieces that are no larger, but for a single row that is."""
    parts = math.ceil(plain_bytes_beyond(rows, bytes_max) / bytes_max)
    if parts <= 1 or rows.num_rows == 1:
        return [rows]
    count = math.ceil(rows.num_rows / parts)
    return [piece for at in range(0, rows.num_rows, count) for piece in cut(rows.slice(at, count), bytes_max)]


def by_window(rows: pa.Table, schema: Schema) -> list[pa.Table]:
    """Some rows as one or two pieces, cut at a border of windows of time, so that few files overlap.

    A window is as long as it must be for that: a minute, or 4, 16, 64 and so on. Its borders are those of shorter ones.
    Rows far before most others, or far behind them, are cut by themselves: they would make the windows years long.
    """
    minutes = times(rows, schema) // (60 * 10**9 // TIME_UNITS_NS[schema.time.type])
    known = np.unique(_without_repeats(minutes))
    era_starts = known[1:][np.diff(known) > FAR_S // 60]
    if len(era_starts):
        eras = np.searchsorted(era_starts, minutes, side="right")
        most = np.bincount(eras).argmax()
        if 2 * np.count_nonzero(eras == most) > len(eras):
            parts = [part for part in (eras < most, eras == most, eras > most) if part.any()]
            return [piece for part in parts for piece in _in_two(rows.filter(pa.array(part)), minutes[part])]
    return _in_two(rows, minutes, known)


def _in_two(rows: pa.Table, minutes: NDArray[Any], known: NDArray[Any] | None = None) -> list[pa.Table]:
    windows, length = np.unique(minutes) if known is None else known, 1
    while len(windows) > WINDOWS_MAX:
        windows, length = np.unique(windows // WINDOW_FACTOR), length * WINDOW_FACTOR
    if len(windows) == 1:
        return [rows]
    return [rows.filter(pa.array(minutes // length == window)) for window in windows]


def is_damaged(body: bytes | memoryview) -> bool:
    """Whether a whole file fails its checksums, or the library refuses one of its row groups."""
    try:
        checksums_in(body, len(body)).check(0, body)
        file = pq.ParquetFile(pa.BufferReader(pa.py_buffer(body)))
        for group in range(file.num_row_groups):
            file.read_row_group(group, use_threads=False)
    except DECODE_ERRORS as error:
        return "alloc" not in str(error).lower()  # zstd and Thrift tell of a lack of memory in the same way
    return False


def _orders(table: pa.Table) -> tuple[tuple[int, int], tuple[int, int]]:
    epochs, sequences = table.column(EPOCH).to_numpy(), table.column(SEQUENCE).to_numpy()
    low, high = int(epochs.min()), int(epochs.max())
    return (low, int(np.min(sequences[epochs == low]))), (high, int(np.max(sequences[epochs == high])))

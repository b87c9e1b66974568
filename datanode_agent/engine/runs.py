"""Adds up rows that lie side by side (datanode_agent/core/grouping.py), a run of neighbours for each row of the answer.

Sorted rows need no table of groups: that takes most of the time that a question over all series costs otherwise.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from datanode_agent.core.deciding import Decisive
from datanode_agent.core.grouping import Grouping, Key
from groundwork.core.table import TIME_MAX

RUN_ROWS = 4  # on average: shorter ones are left to the engine
_UNITS_NS = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
_PARTS = {"count": "sum", "sum": "sum", "min": "min", "max": "max"}
_OVER: dict[str, np.ufunc] = {"sum": np.add, "min": np.minimum, "max": np.maximum}
Values = NDArray[Any]


class Runs:
    """For rows and results of these columns."""

    def __init__(self, grouping: Grouping, rows: pa.Schema, results: pa.Schema) -> None:
        self._grouping, self._results = grouping, results
        self._keys = [_Key(key, rows.field(key.column).type) for key in grouping.keys]
        numbers = [rows.field(m.column).type for m in grouping.measures if m.function != "count"]
        self.possible = all(key.known for key in self._keys) and all(map(_is_number, numbers))

    def of(self, rows: pa.Table) -> pa.Table | None:
        """What they come to, perhaps with several rows for a group; None where the engine is to see to it."""
        parts = []
        for batch in rows.combine_chunks().to_batches():
            part = self._of(batch)
            if part is None:
                return None
            parts.append(part)
        return pa.Table.from_batches(parts, self._results)

    def joined(self, parts: list[pa.Table]) -> pa.Table:
        """One row for each group."""
        names, at = self._results.names, len(self._keys)
        told = zip(names[at:], self._grouping.measures, strict=True)
        measures: list[Any] = [(name, _PARTS[measure.function]) for name, measure in told]
        found = pa.concat_tables(parts).group_by(names[:at], use_threads=False).aggregate(measures)
        chosen = found.select([*names[:at], *(f"{name}_{function}" for name, function in measures)])
        return chosen.rename_columns(names).cast(self._results)

    def _of(self, batch: pa.RecordBatch) -> pa.RecordBatch | None:
        if not batch.num_rows:
            return pa.RecordBatch.from_pylist([], self._results)
        columns = dict(zip(batch.schema.names, batch.columns, strict=True))
        if any(
            pa.types.is_timestamp(columns[key.column].type) and columns[key.column].null_count for key in self._keys
        ):
            return None
        keys = [key.of(columns[key.column]) for key in self._keys]
        firsts = _starts([numbers for numbers, _ in keys])
        if RUN_ROWS * len(firsts) > batch.num_rows:
            return None
        lengths = pa.array(np.diff(firsts, append=batch.num_rows))
        found = [told(numbers[firsts]) for numbers, told in keys]
        for measure, field in zip(self._grouping.measures, [*self._results][len(keys) :], strict=True):
            values = _measured(measure.function, columns.get(measure.column), firsts, lengths, field.type)
            if values is None:
                return None
            found.append(values)
        return pa.RecordBatch.from_arrays(found, schema=self._results)


class _Key:
    """A column by which rows are grouped."""

    def __init__(self, key: Key, kind: pa.DataType) -> None:
        self.column = key.column
        self._step = 1
        self.known = pa.types.is_string(kind) and not key.step_ns
        if isinstance(kind, pa.TimestampType):
            step, left = divmod(key.step_ns, _UNITS_NS[kind.unit])
            self._step, self.known = step or 1, not left and step <= TIME_MAX

    def of(self, values: Any) -> tuple[Values, Callable[[Values], Any]]:
        """A number for each row, which differs where the values do, and what makes values of numbers."""
        if pa.types.is_timestamp(values.type):
            stamps: Values = values.view(pa.int64()).to_numpy()
            numbers = stamps if self._step == 1 else stamps // self._step
            return numbers, lambda some: pa.array(some * self._step).view(values.type)
        numbers, texts = _coded(values)
        return numbers, lambda some: texts.take(pa.array(some, mask=some < 0))


def _coded(values: Any) -> tuple[Values, Any]:
    """Texts as numbers, -1 for none, and what these stand for."""
    coded = values if pa.types.is_dictionary(values.type) else values.dictionary_encode()
    indices = coded.indices.fill_null(-1) if coded.null_count else coded.indices
    return indices.to_numpy(), coded.dictionary


def _starts(columns: Sequence[Values]) -> Values:
    """The first row, and each row that differs from the one before it in a column. The columns must not be empty."""
    begins = np.ones(len(columns[0]), dtype=np.bool_)
    begins[1:] = np.logical_or.reduce([numbers[1:] != numbers[:-1] for numbers in columns])
    return np.flatnonzero(begins)


def run_starts(keys: pa.Table) -> Values:
    """The first row of each run of rows that have the same texts. The table must not be empty."""
    return _starts([_coded(column.combine_chunks())[0] for column in keys.columns])


def deciding_rows(rows: pa.Table, decides: Decisive) -> pa.Table:
    """Of each run of one key the rows of its newest time, or of its oldest: no other can be the last, or the first."""
    assert decides.time is not None
    keys, time = rows.select(decides.keys), rows.column(decides.time)
    texts = all(pa.types.is_string(kind) or pa.types.is_dictionary(kind) for kind in keys.schema.types)
    if not rows.num_rows or not texts or not pa.types.is_timestamp(time.type) or time.null_count:
        return rows
    firsts, stamps = run_starts(keys), time.cast(pa.int64()).to_numpy()
    best = (np.maximum if decides.newest else np.minimum).reduceat(stamps, firsts)
    return rows.filter(pa.array(stamps == np.repeat(best, np.diff(firsts, append=len(stamps)))))


def _is_number(kind: pa.DataType) -> bool:
    return pa.types.is_integer(kind) or pa.types.is_float64(kind)


def _measured(function: str, column: Any, firsts: Values, lengths: Any, kind: Any) -> Any:
    """One value for each run; None where a NaN has no place among the others."""
    present = None
    if column is not None and column.null_count:
        present = np.add.reduceat(column.is_valid().to_numpy(zero_copy_only=False), firsts, dtype=np.int64)
    if function == "count":
        return lengths if present is None else pa.array(present)
    numbers = (column if present is None else column.fill_null(_neutral(function, column.type))).to_numpy()
    found = _OVER[function].reduceat(numbers, firsts, dtype=kind.to_pandas_dtype())
    if function != "sum" and found.dtype.kind == "f" and bool(np.isnan(found).any()):
        return None
    return pa.array(found, mask=None if present is None else present == 0)


def _neutral(function: str, kind: Any) -> Any:
    """A value that changes nothing."""
    if function == "sum":
        return 0
    if pa.types.is_floating(kind):
        return math.inf if function == "min" else -math.inf
    told = np.iinfo(kind.to_pandas_dtype())
    return int(told.max if function == "min" else told.min)

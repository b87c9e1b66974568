"""A checksum of rows: the same whatever files they are in, and in whatever order they come."""

import hashlib
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from datanode_agent.engine.answers import Sent
from datanode_agent.engine.merge import plain

Numbers = npt.NDArray[np.uint64]
_NULL = np.uint64(0x9E3779B97F4A7C15)


class Summed(Sent):
    """An Answer that sends no rows."""

    def __init__(self, schema: pa.Schema) -> None:
        super().__init__(schema)
        self.rows = self.checksum = 0

    def take(self, rows: pa.Table) -> list[bytes]:
        """See Answer."""
        self.rows += rows.num_rows
        self.checksum = (self.checksum + int(_of_each(plain(rows)).sum(dtype=np.uint64))) % (1 << 64)
        return []


def _of_each(rows: pa.Table) -> Numbers:
    """One number a row, made of its values and the names of its columns."""
    found = np.zeros(rows.num_rows, np.uint64)
    for name in sorted(rows.column_names):
        column: Any = rows.column(name)
        nulls = np.asarray(column.is_null())
        values = np.where(nulls, _NULL, _numbers(column))
        found = _mixed(found ^ _mixed(values + np.uint64(_digest(name.encode()))))
    return found


def _numbers(column: Any) -> Numbers:
    """One number a value; what stands for a null does not matter."""
    kind = column.type
    if pa.types.is_floating(kind):
        plain: Any = pc.fill_null(column, 0.0).to_numpy()
        return plain.astype(np.float64).view(np.uint64)  # type: ignore[no-any-return]
    if pa.types.is_boolean(kind) or pa.types.is_integer(kind):
        plain = pc.fill_null(column, False if pa.types.is_boolean(kind) else 0).to_numpy()
        return plain.astype(np.uint64)  # type: ignore[no-any-return]
    if pa.types.is_temporal(kind):
        whole = column.cast(pa.int32() if kind.bit_width == 32 else pa.int64())
        return pc.fill_null(whole, 0).to_numpy().astype(np.uint64)  # type: ignore[no-any-return]
    text = column.cast(pa.string()) if pa.types.is_decimal(kind) else column
    encoded: Any = text.combine_chunks().dictionary_encode()
    distinct = [_digest(value) for value in encoded.dictionary.cast(pa.binary()).to_pylist()]
    places = pc.fill_null(encoded.indices, 0).to_numpy()
    numbers: Numbers = np.array([*distinct, 0], np.uint64)[places]
    return numbers


def _digest(value: bytes) -> int:
    return int.from_bytes(hashlib.blake2b(value, digest_size=8).digest(), "little")


def _mixed(values: Numbers) -> Numbers:
    """Spread over all 64 bits, as the generator SplitMix64 does."""
    values = (values ^ (values >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    values = (values ^ (values >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return values ^ (values >> np.uint64(31))

"""How large Arrow's values are once each is there by itself. Many rows may point at one long text."""

from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

# The plain type of each.
VIEWS: dict[pa.DataType, pa.DataType] = {pa.string_view(): pa.string(), pa.binary_view(): pa.binary()}
_TEXTS = (pa.string(), pa.large_string(), pa.binary(), pa.large_binary())


def spelled_bytes(batch: pa.RecordBatch) -> int:
    """Never less than it takes now. Of rare types it may be far too much."""
    return sum(map(_of_array, batch.columns))


def viewed_bytes(array: Any) -> int:
    """What the views in a flat array stand for. They need not have been checked."""
    if isinstance(array, pa.DictionaryArray):
        return viewed_bytes(array.dictionary)
    if isinstance(array, pa.ExtensionArray):
        return viewed_bytes(array.storage)
    if array.type not in VIEWS or not len(array):
        return 0
    views = np.frombuffer(array.buffers()[1], "<u4", 4 * len(array), 16 * array.offset)  # each begins with its length
    return int(views[::4].sum(dtype=np.uint64))


def _of_array(array: "pa.Array[Any]") -> int:
    if isinstance(array, pa.DictionaryArray) and array.dictionary.type in _TEXTS:
        texts: Any = array.dictionary
        return int(array.nbytes + (pc.sum(pc.binary_length(texts).take(array.indices)).as_py() or 0))
    if isinstance(array, pa.DictionaryArray):
        return array.nbytes + len(array) * _of_largest(array.dictionary)
    if isinstance(array, pa.RunEndEncodedArray):
        return array.nbytes + len(array) * _of_largest(array.values)
    if isinstance(array, pa.FixedSizeListArray):
        return max(array.nbytes, _of_array(array.flatten()))
    if isinstance(array, pa.ListArray | pa.LargeListArray):  # a slice has the values of the whole
        first, end = (array.offsets[0].as_py(), array.offsets[-1].as_py()) if len(array) else (0, 0)
        return max(array.nbytes, _of_array(array.values[first:end]))
    if isinstance(array, pa.StructArray):
        return sum(map(_of_array, array.flatten()))
    if pa.types.is_nested(array.type):  # such as views of lists
        return len(array) * array.get_total_buffer_size()
    return max(array.nbytes, viewed_bytes(array))


def _of_largest(values: "pa.Array[Any]") -> int:
    """At least the size of the largest value."""
    return values.type.bit_width // 8 if pa.types.is_primitive(values.type) else _of_array(values)

"""Casts to decimal numbers, which Arrow lets wrap around at 128 bits without a word."""

from typing import Any

import pyarrow as pa
import pyarrow.compute

pc: Any = pyarrow.compute  # whose types do not know all that it takes


def checked_cast(given: "pa.Array[Any]", kind: pa.DataType) -> "pa.Array[Any]":
    """The same values in another type. Raises ArrowInvalid, also for a number that would become another number."""
    found: pa.Array[Any] = given.cast(kind)
    of_text = pa.types.is_integer(kind) and pa.types.is_string(given.type)
    if of_text and pc.any(pc.starts_with(given, "0x", ignore_case=True)).as_py():  # 0xFF would be a TINYINT of -1
        raise pa.ArrowInvalid("a whole number is written with decimal digits")
    if pa.types.is_decimal(kind) and pa.types.is_floating(given.type):  # Arrow has rounded them, and checked them
        # It makes 1234567890.1199998856 of 1234567890.12. Where nothing had to be rounded, the shortest text counts.
        rounded = found.cast(pa.string())
        found = pc.if_else(pc.equal(rounded.cast(given.type), given), given.cast(pa.string()), rounded).cast(kind)
    elif pa.types.is_decimal(kind):
        meant, made = (pc.cast(one, pa.float64(), safe=False) for one in (given, found))
        # What has wrapped around is off by more than half of its size, which floats are exact enough to tell.
        wrapped = given.filter(pc.greater(pc.abs(pc.subtract(meant, made)), pc.divide(pc.abs(made), 2)))
        if len(wrapped):
            raise pa.ArrowInvalid(f"{str(wrapped[0])[:50]} has too many digits")
    return found

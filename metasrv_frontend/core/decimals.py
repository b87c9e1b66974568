"""Casts to decimal numbers, which Arrow lets wrap around at 128 bits without a word, and their texts."""

from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.compute

from groundwork.core.table import DECIMAL_DIGITS_MAX

pc: Any = pyarrow.compute  # whose types do not know all that it takes
_MAY_BE_TINY = rf"[eE]|\.\d{{{DECIMAL_DIGITS_MAX}}}"
_PARTS = r"^[+-]?\d*\.?(?P<fraction>\d*)(?:[eE](?P<power>[+-]?\d+))?$"


def checked_cast(given: "pa.Array[Any]", kind: pa.DataType) -> "pa.Array[Any]":
    """The same values in another type. Raises ArrowInvalid, also for a number that would become another number."""
    if isinstance(kind, pa.Decimal128Type) and pa.types.is_string(given.type):
        _check_fractions(given, kind.scale)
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


def _check_fractions(texts: "pa.Array[Any]", scale: int) -> None:
    """Refuse numbers such as 1e-99999999 before Arrow sees them: its cast would crash the whole process."""
    texts = texts.filter(pc.match_substring_regex(texts, _MAY_BE_TINY))
    if not len(texts):
        return
    digits, powers = pc.extract_regex(texts, _PARTS).flatten()
    powers = pc.if_else(pc.equal(powers, ""), "0", powers).cast(pa.float64())
    is_tiny = pc.greater(pc.subtract(pc.binary_length(digits), powers), scale + DECIMAL_DIGITS_MAX)
    wrong = texts.filter(is_tiny.fill_null(True))  # Arrow also takes 1e0xF0000000
    if len(wrong):
        raise pa.ArrowInvalid(f"{str(wrong[0])[:50]} is no number, or has too many digits behind its point")


def decimal_texts(numbers: Any) -> Any:
    """The texts of decimal numbers, without an exponent. Arrow writes the zero of a DECIMAL(38,10) as 0E-10."""
    texts = numbers.cast(pa.string())
    odd = pc.unique(texts.filter(pc.match_substring(texts, "E")))
    if not len(odd):
        return texts
    plain = pa.array([format(Decimal(text), "f") for text in odd.to_pylist()])
    return pc.coalesce(plain.take(pc.index_in(texts, odd)), texts)

"""A quick way through long INSERTs: where all values are plain, one regular expression finds them, without a parser.

It takes a thirtieth of the time that words and a parser take. What it does not match is parsed as all else is. A
property test holds both to one answer.
"""

import functools
import re
from typing import NamedTuple

from metasrv_frontend.core.sql.values import PLAIN

# Before VALUES stand names, some of them perhaps in brackets. No pattern goes back over text that it has read.
_HEAD = re.compile(r"\s*+INSERT\s(?:[^'();]*+\([^'();]*+\)\s*+|[^'();]*?\s)VALUES\s*+(?=\()", re.IGNORECASE)
_ROW = re.compile(rf"\(\s*+{PLAIN}\s*+(?>,\s*+{PLAIN}\s*+)*+\)", re.IGNORECASE)
_QUERY = re.compile(r"\b(?:select|union|except|intersect)\b", re.IGNORECASE)
_VALUE = re.compile(PLAIN, re.IGNORECASE)


class PlainInsert(NamedTuple):
    """An INSERT up to VALUES, its values column by column, and where the text goes on."""

    head: str
    values: tuple[list[str], ...]
    end: int


def plain_insert(sql: str, start: int) -> PlainInsert | None:
    """The INSERT that begins there, if all its values are plain."""
    head = _head(sql, start)
    first = head and _ROW.match(sql, head.end())
    if not head or not first:
        return None
    width = len(_VALUE.findall(first[0]))
    rows = _rows(width).match(sql, head.end())
    if rows is None:
        return None
    values = _VALUE.findall(rows[1])
    return PlainInsert(head[0], tuple(values[column::width] for column in range(width)), rows.end())


def head_of(sql: str) -> int:
    """Where the values of an INSERT begin, by its first words; 0 for any other statement."""
    head = _head(sql, 0)
    return head.end() if head else 0


def _head(sql: str, start: int) -> re.Match[str] | None:
    """None where VALUES is only a part of a query."""
    head = _HEAD.match(sql, start)
    return None if head is None or _QUERY.search(head[0]) else head


@functools.lru_cache(maxsize=64)
def _rows(width: int) -> re.Pattern[str]:
    """Rows of so many values, to the end of the statement."""
    row = rf"\(\s*+{PLAIN}\s*+(?:,\s*+{PLAIN}\s*+){{{width - 1}}}+\)\s*+"
    return re.compile(rf"({row}(?>,\s*+{row})*+)(?:;|\Z)", re.IGNORECASE)

"""Which type each `$n` of a statement has, for clients that want to know before they send a value.

Read from what stands beside it: a cast, the column that it is compared with or inserted into, LIMIT. Else it is text,
which fits everywhere, since values become literals. A client cuts its value to the type that it is told, so a whole
number is told only where nothing else can be meant.
"""

import re
from collections.abc import Iterator, Mapping, Sequence, Set
from itertools import pairwise

from metasrv_frontend.core.postgres.parameters import BOOL, DATE, FLOAT4, FLOAT8, INT2, INT4, OID
from metasrv_frontend.core.postgres.rows import INT8, NUMERIC, TEXT, TIMESTAMP, TIMESTAMPTZ
from metasrv_frontend.core.sql.quoting import HIDDEN

_WORDS = re.compile(rf"{HIDDEN}|\$\d+|[^\W\d][\w$]*|\.?\d[\w.]*|::|<=|>=|<>|!=|!~|\S", re.DOTALL | re.VERBOSE)
_NAMED = {
    "int2": INT2, "smallint": INT2, "int": INT4, "int4": INT4, "integer": INT4, "int8": INT8, "bigint": INT8,
    "oid": OID, "float4": FLOAT4, "real": FLOAT4, "float8": FLOAT8, "double": FLOAT8, "numeric": NUMERIC,
    "decimal": NUMERIC, "bool": BOOL, "boolean": BOOL, "date": DATE, "timestamp": TIMESTAMP,
    "timestamptz": TIMESTAMPTZ,
}  # fmt: skip
_RECKONING = frozenset({"+", "-", "*", "/"})
_COMPARING = _RECKONING | {"=", "<", ">", "<=", ">=", "<>", "!=", "between", "in"}
_WIDEST_FIRST = (FLOAT8, FLOAT4, NUMERIC, INT8, INT4, INT2)
# Where a type is only guessed, it is one that loses nothing: asyncpg cuts 1.7 to 1 for a whole number.
_GUESSED = {INT2: NUMERIC, INT4: NUMERIC, INT8: NUMERIC, DATE: TIMESTAMP}
_WIDENED = _GUESSED | {FLOAT4: FLOAT8}  # where the value is no longer compared with the column itself
_SOURCES = frozenset({"select", "insert", "delete", "join"})
_BETWEEN_VALUES = {"in": ("(", ","), "between": ("and",)}
TERMS_MAX = 10  # on either side of a column


def parameter_types(
    sql: str, count: int, columns: Mapping[str, int], order: Sequence[str] = (), widens: bool = True
) -> list[int]:
    """The type of each of so many parameters, by the types of the columns that the statement may mean.

    `order`: the columns of an INSERT that names none. `widens`: whether the client takes a wider type for its value.
    """
    words = _words(sql)
    days = {name for name, kind in columns.items() if kind == DATE}
    renamed = {word for before, word in pairwise(words) if before == "as"}
    if widens and sum(word in _SOURCES for word in words) > 1:  # a view may give any name to something else
        renamed |= set(columns) - days
    columns = {name: _GUESSED.get(kind, kind) if name in renamed else kind for name, kind in columns.items()}
    inserted = {at: columns.get(name, 0) for at, name in _inserted(words, order).items()}
    found = [0] * count
    for at, (word, subject) in enumerate(zip(words, _subjects(words, columns, days), strict=True)):
        place = int(word[1:]) if word[:1] == "$" and word[1:].isdecimal() and len(word) < 7 else 0
        if not 0 < place <= count:
            continue
        if not (first := found[place - 1]):
            found[place - 1] = _said(words, at) or (
                _of_inserted(words, at, inserted[at]) if at in inserted else _of_compared(words, at, columns, subject)
            )
        elif inserted.get(at, first) != first:  # one value for columns of two types
            found[place - 1] = _GUESSED.get(first, first)
    return [kind or TEXT for kind in found]


def _words(sql: str) -> list[str]:
    """Without comments and quotes, and `t.v` as `v`. Empty ones stand before and behind them."""
    words = [m[0] if m[0][0] == '"' else m[0].lower() for m in _WORDS.finditer(sql) if m[0][:2] not in ("--", "/*")]
    return ["", *(one.strip('"') for one, behind in pairwise([*words, ""]) if "." not in (one, behind)), "", "", ""]


def _subjects(words: list[str], columns: Mapping[str, int], days: Set[str]) -> Iterator[int]:
    """For each word, the type of what is on the left of the last comparison. Further from that it is only a guess."""
    subject, of_day = 0, False
    joins: tuple[str, ...] = ()  # what may stand between the values on its right
    for at, word in enumerate(words):
        left = at - 1 - (words[at - 1] == "not")
        if word in _COMPARING and words[left] in columns:
            subject, joins = _of_term(words, left, columns), _BETWEEN_VALUES.get(word, ())
            of_day = words[left] in days
        elif of_day and word in ("then", "else"):  # a day would cut a time, and a time would shift a day
            subject, of_day = 0, False
        elif word in ("or", "where", "having", "select", ")", "like", "ilike", "~", "!~"):
            subject = 0
        elif word in joins:
            joins = () if word == "and" else joins
        elif word not in _COMPARING and word[:1] != "$" and not word.isdecimal():
            subject = (_WIDENED if word in ("and", "then", "else") else _GUESSED).get(subject, subject)
        yield subject


def _said(words: list[str], at: int) -> int:
    """The type that the statement itself gives the parameter at this place; 0 where it gives none."""
    before, behind, name, last = words[at - 1], *words[at + 1 : at + 4]
    if behind == "as" and before in (",", "select"):  # a column of the result, with its name
        return TEXT
    if behind == "::" or (behind == "as" and (before == "(" or (name in _NAMED and last in (")", "(", "precision")))):
        return TIMESTAMPTZ if (name, last) == ("timestamp", "with") else _NAMED.get(name, TEXT)
    return INT8 if before in ("limit", "offset") else 0


def _of_inserted(words: list[str], at: int, kind: int) -> int:
    """The type of the parameter at this place among the VALUES for a column of that type."""
    is_whole = words[at - 1] in ("(", ",") and words[at + 1] in (",", ")")
    kind = kind if is_whole or kind == DATE else _GUESSED.get(kind, kind)
    return FLOAT8 if kind == FLOAT4 else kind  # the column may be widened while the statement is kept


def _of_compared(words: list[str], at: int, columns: Mapping[str, int], subject: int) -> int:
    """The type of the parameter at this place, by the column behind it, or else by the one before it."""
    if words[at + 1] in _COMPARING and words[at + 2] in columns:
        return _of_term(words, at + 2, columns)
    is_reckoned = words[at + 1] in _RECKONING and not words[at + 2].isdecimal()
    return _WIDENED.get(subject, subject) if is_reckoned else subject


def _of_term(words: list[str], at: int, columns: Mapping[str, int]) -> int:
    """The type of the column at this place; of a number, the widest of those that it is reckoned with."""
    kinds = [columns[words[at]]]
    for step in (-2, 2):
        for place in range(at + step, at + step * TERMS_MAX, step):
            if not 0 < place < len(words) or words[place - step // 2] not in _RECKONING:
                break
            word = words[place]
            unknown = 0 if word.isdecimal() or word[:1] == "$" else NUMERIC
            kinds.append(FLOAT8 if "." in word and word[0] in ".0123456789" else columns.get(word, unknown))
    if words[at + 1] == "::" or (kinds[0] == DATE and NUMERIC in kinds):  # a cast, or a day and an interval
        return _WIDENED.get(kinds[0], kinds[0])
    return next(kind for kind in _WIDEST_FIRST if kind in kinds) if kinds[0] in _WIDEST_FIRST else kinds[0]


def _inserted(words: list[str], names: Sequence[str]) -> dict[int, str]:
    """The places of the values of an INSERT, with their columns: those that it names, or else `names`."""
    if words[1] != "insert" or "values" not in words:
        return {}
    values = words.index("values")
    if "select" in words[:values]:  # they are rows of its query
        return {}
    if "(" in words[:values]:
        names = [word for word in words[words.index("(") + 1 : values] if word not in (",", ")")]
    found, column, depth = {}, 0, 0
    for at in range(values + 1, len(words)):
        depth += {"(": 1, ")": -1}.get(words[at], 0)
        if depth == 0:
            column = 0
        elif depth == 1 and words[at] == ",":
            column += 1
        elif depth == 1 and column < len(names):
            found[at] = names[column]
    return found

"""Which type each `$n` of a statement has, for clients that want to know before they send a value.

Read from what stands beside it: a cast, the column that it is compared with or inserted into, LIMIT. Else it is text,
which fits everywhere, since values become literals. A client cuts its value to the type that it is told, so a whole
number is told only where nothing else can be meant.
"""

import re
from collections.abc import Mapping, Sequence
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
_GUESSED = {INT2: NUMERIC, INT4: NUMERIC, INT8: NUMERIC}
_BETWEEN_VALUES = {"in": ("(", ","), "between": ("and",)}
TERMS_MAX = 10  # on either side of a column


def parameter_types(sql: str, count: int, columns: Mapping[str, int], order: Sequence[str] = ()) -> list[int]:
    """The type of each of so many parameters, by the types of the columns that the statement may mean.

    `order`: the columns of an INSERT that names none.
    """
    words = [m[0] if m[0][0] == '"' else m[0].lower() for m in _WORDS.finditer(sql) if m[0][:2] not in ("--", "/*")]
    words = [one for one, behind in zip(words, [*words[1:], ""], strict=False) if "." not in (one, behind)]  # t.v is v
    words = ["", *(word.strip('"') for word in words), "", "", ""]
    renamed = {word for before, word in pairwise(words) if before == "as"}
    columns = {name: _GUESSED.get(kind, kind) if name in renamed else kind for name, kind in columns.items()}
    inserted = _inserted(words, order)
    found = [0] * count
    subject = 0  # the type of what is on the left of the last comparison
    joins: tuple[str, ...] = ()  # what may stand between the values on its right
    for at, word in enumerate(words):
        left = at - 1 - (words[at - 1] == "not")
        if word in _COMPARING and words[left] in columns:
            subject, joins = _of_term(words, left, columns), _BETWEEN_VALUES.get(word, ())
        elif word in ("or", "where", "having", "select", ")", "like", "ilike", "~", "!~"):
            subject = 0
        elif word in joins:
            joins = () if word == "and" else joins
        elif word not in _COMPARING and word[:1] != "$" and not word.isdecimal():
            subject = _GUESSED.get(subject, subject)
        place = int(word[1:]) if word[:1] == "$" and word[1:].isdecimal() and len(word) < 7 else 0
        if not 0 < place <= count or found[place - 1]:
            continue
        is_column = words[at + 1] == "as" and words[at - 1] in (",", "select")  # nothing beside it tells its type
        is_cast = words[at + 1] == "as" and words[at + 2] in _NAMED and words[at + 3] in (")", "(", "precision")
        if is_column:
            found[place - 1] = TEXT
        elif words[at + 1] == "::" or (words[at - 1], words[at + 1]) == ("(", "as") or is_cast:
            found[place - 1] = _NAMED.get(words[at + 2], TEXT)
        elif words[at - 1] in ("limit", "offset"):
            found[place - 1] = INT8
        elif at in inserted:
            kind = columns.get(inserted[at], 0)
            found[place - 1] = FLOAT8 if kind == FLOAT4 else kind  # the column may be widened while this is kept
        elif words[at + 1] in _COMPARING and words[at + 2] in columns:
            found[place - 1] = _of_term(words, at + 2, columns)
        else:
            found[place - 1] = subject
    return [kind or TEXT for kind in found]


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
    return next(kind for kind in _WIDEST_FIRST if kind in kinds) if kinds[0] in _WIDEST_FIRST else kinds[0]


def _inserted(words: list[str], names: Sequence[str]) -> dict[int, str]:
    """The places of the values of an INSERT, with their columns: those that it names, or else `names`."""
    if words[1] != "insert" or "values" not in words:
        return {}
    values = words.index("values")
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

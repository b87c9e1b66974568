"""Comparisons of decimals and floats with numbers, written so that the engine gets them right.

The engine reads a number with a point as a float, and beside a decimal it makes a decimal of that float: of `8.2`,
8.199999999999999. So the number is said as a decimal, where what it is compared with is one. Whether it is, the engine
works out while it plans: what is left is a plain comparison.

The engine rounds a float column that is compared with a decimal. So a cast to a decimal becomes a float there.

The numbers in a list beside a REAL column become REAL, as in PostgreSQL. The engine would widen the column instead.

The engine leaves out the cast of a decimal that is compared, though that drops digits. Adding a zero keeps it.
"""

import re
import struct
from collections.abc import Collection, Sequence, Set
from decimal import Decimal
from functools import partial
from itertools import compress

from sqlglot import exp

from groundwork.core.table import DECIMAL_DIGITS_MAX, Table, decimal_digits
from metasrv_frontend.core.sql.rewrites import Change, changed, comparisons, tree_of, with_comparisons

_MAY_BE_FLOAT = re.compile(r"\d[.eE]|\.\d|\d{20}")
_DOUBLE_DIGITS_MAX = 18  # behind the point. With more, the column may have no room before it
_MAY_BE_DECIMAL = re.compile(r"\b(?:numeric|decimal)\b", re.IGNORECASE)
_HUGE = re.compile(r"'-?\d{24}")  # too large for the DECIMAL(38, 15) that the engine makes of a float
_ALL_DIGITS: tuple[list[str], ...] = ([], ["38", "18"])  # a bare NUMERIC, and the most that spellings.py makes of one
_REAL_MAX = 3.4028235e38
_MAY_LIST = re.compile(r"\b(?:in|between)\b", re.IGNORECASE)
_MAY_CAST = re.compile(r"::|cast", re.IGNORECASE)
_NUMBER = re.compile(r"(?:\d++\.?\d*+|\.\d++)(?:[eE][+-]?\d\d?)?")


def with_exact_numbers(sql: str, tables: Collection[Table]) -> str:
    """The same query over these tables. Raises Unsupported."""
    reals = {one.name.lower() for table in tables for one in table.schema.columns if one.type == "float32"}
    if reals and _MAY_LIST.search(sql) and _MAY_BE_FLOAT.search(sql):
        sql = with_comparisons(sql, partial(_as_reals, sql, reals))
    if _MAY_BE_DECIMAL.search(sql):
        floats = {one.name.lower() for table in tables for one in table.schema.columns if "float" in one.type}
        sql = with_comparisons(sql, partial(_as_floats, sql, floats)) if floats else sql
    names = {one.name.lower() for table in tables for one in table.schema.columns if decimal_digits(one.type)}
    if names and _MAY_CAST.search(sql) and (tree := tree_of(sql)):
        sides = (side for compared in comparisons(tree) for side in compared.iter_expressions())
        ends = (side.meta["place"][1] for side in sides if "place" in side.meta and _is_cut(side.unnest(), names))
        sql = changed(sql, [(end, end, " + 0 ") for end in ends])
    if not names or not _MAY_BE_FLOAT.search(sql):
        return sql
    return with_comparisons(sql, partial(_exact, sql, names))


def _is_cut(side: exp.Expr, names: Set[str]) -> bool:
    """Whether it may be a decimal that is cast to fewer digits."""
    is_cast = isinstance(side, exp.Cast) and side.to.is_type("decimal", *exp.DataType.INTEGER_TYPES)
    return is_cast and any(column.name.lower() in names for column in side.find_all(exp.Column))


def _naming(compared: exp.Expr, names: Set[str]) -> exp.Expr | None:
    """The first side that has one of these columns; None where the comparison cannot be written anew."""
    sides = list(compared.iter_expressions())
    if compared.find(exp.Query) or not all("place" in side.meta for side in sides):
        return None
    return next((side for side in sides if any(c.name.lower() in names for c in side.find_all(exp.Column))), None)


def _by_type(sql: str, value: exp.Expr, kind: str, then: Sequence[Change], otherwise: Sequence[Change] = ()) -> Change:
    """The comparison of this value, with the changes of `then` where its type begins with `kind`."""
    assert value.parent is not None
    places = [side.meta["place"] for side in value.parent.iter_expressions()]
    start, stop = min(places)[0], value.parent.meta.get("stop", max(places)[1])
    first, second = (
        changed(sql[start:stop], [(a - start, b - start, put) for a, b, put in changes])
        for changes in (then, otherwise)
    )
    found = f"arrow_typeof(cast_to_type(NULL, {sql[slice(*value.meta['place'])]}))"
    return start, stop, f"CASE WHEN starts_with({found}, '{kind}') THEN {first} ELSE {second} END"


def _cast_to_decimal(side: exp.Expr) -> exp.Cast | None:
    """The cast that it is, also behind a minus."""
    found = side.unnest()
    found = found.this.unnest() if isinstance(found, exp.Neg) else found
    return found if isinstance(found, exp.Cast) and found.to.is_type("decimal") else None


def _as_reals(sql: str, reals: Set[str], compared: exp.Expr) -> Change | None:
    """Beside a REAL, the numbers of a list are REAL, too. So is a bound in quotes, whatever the other one is."""
    value = _naming(compared, reals) if isinstance(compared, exp.In | exp.Between) else None
    if value is None or value is not compared.this:
        return None
    if value.find(exp.Add, exp.Sub, exp.Mul, exp.Div) or any(comparisons(value)):  # PostgreSQL computes with doubles
        return None
    is_list, changes = len(compared.expressions) > 1, []
    for side in list(compared.iter_expressions())[1:]:
        given, (begin, end) = side.unnest(), side.meta["place"]
        if given.is_string and (real := _nearest_real(given.name)):
            changes.append((begin, end, f" '{real}' "))  # it stays a text, since a column of text may have that name
        elif is_list and given.is_number and (real := _nearest_real(given.sql())):
            changes.append((begin, end, f" {real} "))
        elif is_list and _cast_to_decimal(side):
            changes.append((begin, end, f" CAST({sql[begin:end]} AS REAL) "))
    return _by_type(sql, value, "Float32", changes) if changes else None


def _nearest_real(text: str) -> str:
    """With all its digits; "" where the text is no number that a REAL holds, or is one already."""
    if not _NUMBER.fullmatch(text.removeprefix("-")) or abs(number := float(text)) > _REAL_MAX:
        return ""
    (real,) = struct.unpack("f", struct.pack("f", number))
    return "" if real == number else repr(real)


def _as_floats(sql: str, floats: Set[str], compared: exp.Expr) -> Change | None:
    """What stands in the place of a comparison of a float with casts to a decimal; None where it stays."""
    if (value := _naming(compared, floats)) is None:
        return None
    if _cast_to_decimal(value) or any(comparisons(value)):  # an inner one must read as it does alone, in GROUP BY
        return None
    changes = []
    for side in compared.iter_expressions():
        if side is not value and (cast := _cast_to_decimal(side)):
            # Only by way of its text does a decimal become the nearest float.
            given, (begin, end) = cast.this.unnest(), side.meta["place"]
            is_bare = [one.name for one in cast.to.expressions] in _ALL_DIGITS
            if is_bare and given.is_string:
                sign = "-" * isinstance(side.unnest(), exp.Neg)
                changes.append((begin, end, f" {sign}CAST({given.sql()} AS DOUBLE) "))
            else:
                changes.append((begin, end, f" CAST(CAST({sql[begin:end]} AS STRING) AS DOUBLE) "))
    return _by_type(sql, value, "Float", changes) if changes else None


def _exact(sql: str, names: Set[str], compared: exp.Expr) -> Change | None:
    """What stands in the place of a comparison of a decimal with numbers; None where it stays."""
    sides = list(compared.iter_expressions())
    if (value := _naming(compared, names)) is None:
        return None
    if isinstance(value, exp.Tuple):
        return _exact_rows(sql, names, value, [side for side in sides if isinstance(side, exp.Tuple)])
    numbers = [(*side.meta["place"], said) for side in sides if (said := _as_decimal(side))]
    if any(_HUGE.search(said) for *_, said in numbers):  # the engine also plans the branch that it does not take
        begin, end = value.meta["place"]
        return _by_type(sql, value, "Decimal", numbers, [(begin, end, f" CAST({sql[begin:end]} AS DOUBLE) ")])
    return _by_type(sql, value, "Decimal", numbers) if numbers else None


def _exact_rows(sql: str, names: Set[str], value: exp.Tuple, rows: list[exp.Tuple]) -> tuple[int, int, str] | None:
    """The same for `(id, price) IN ((1, 8.2))`, by which an ORM finds rows with several columns in their key."""
    exact = [isinstance(one, exp.Column) and one.name.lower() in names for one in value.expressions]
    parts = (part for row in rows for part, is_exact in zip(row.expressions, exact, strict=False) if is_exact)
    numbers = [(*part.meta["place"], said) for part in parts if "place" in part.meta and (said := _as_decimal(part))]
    if not numbers or value.parent is None:
        return None
    start = min(side.meta["place"][0] for side in value.parent.iter_expressions())
    stop = value.parent.meta.get("stop", max(side.meta["place"][1] for side in value.parent.iter_expressions()))
    # The engine takes no row that begins with a cast.
    firsts = (row.meta["place"][0] for row in rows if exact[0] and any(map(_as_decimal, row.expressions[:1])))
    numbers += [(at, at, " struct") for at in firsts]
    anew = changed(sql[start:stop], [(a - start, b - start, said) for a, b, said in numbers])
    columns = (sql[slice(*one.meta["place"])] for one in compress(value.expressions, exact))
    are = " AND ".join(f"starts_with(arrow_typeof(cast_to_type(NULL, {one})), 'Decimal')" for one in columns)
    return start, stop, f"CASE WHEN {are} THEN {anew} ELSE {sql[start:stop]} END"


def _as_decimal(side: exp.Expr) -> str:
    """A number that the engine would read as a float, and that a decimal holds; else nothing."""
    side, most = side.unnest(), DECIMAL_DIGITS_MAX
    if isinstance(side, exp.Cast) and side.to.is_type("double"):  # so SQLAlchemy sends a float over asyncpg
        side, most = side.this.unnest(), _DOUBLE_DIGITS_MAX
        if side.is_string and _NUMBER.fullmatch(digits_given := side.name.removeprefix("-")):  # and JDBC writes one so
            bare = exp.Literal(this=digits_given, is_string=False)
            side = exp.Neg(this=bare) if side.name[0] == "-" else bare
    sign, number = ("-", side.this) if isinstance(side, exp.Neg) else ("", side)
    if not (number.is_number and _NUMBER.fullmatch(number.name) and _MAY_BE_FLOAT.search(number.name)):
        return ""
    text = format(Decimal(number.name), "f")
    whole, _, part = text.partition(".")
    digits = max(1, len(whole.lstrip("0")) + len(part))
    fits = digits <= DECIMAL_DIGITS_MAX and len(part) <= most
    return f" CAST('{sign}{text}' AS DECIMAL({digits}, {len(part)})) " if fits else ""

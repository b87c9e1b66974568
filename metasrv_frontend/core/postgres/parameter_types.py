"""Which type each `$n` of a statement has, for clients that want to know before they send a value.

It is that of what the value is compared with, inserted into or cast to. Else it is text, which fits everywhere, since
values become literals. A client cuts its value to the type that it is told, so a guess is always a wide type.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress

from sqlglot import TokenType, exp

from metasrv_frontend.core.postgres.expression_types import (
    ARITHMETIC,
    CHOOSING,
    GUESS,
    LIST,
    NONE,
    NUMBERS,
    OF_NUMBERS,
    OF_TIMES,
    TIMES,
    WHOLE,
    WRAPPERS,
    Expressions,
    Relations,
    Types,
    cast_to,
    function_of,
    place_of,
    types,
    union,
)  # fmt: skip
from metasrv_frontend.core.postgres.parameters import BOOL, BYTEA, DATE, FLOAT4, FLOAT8, INT2, INT4, LISTS, OID, UNKNOWN
from metasrv_frontend.core.postgres.rows import INT8, INTERVAL, NUMERIC, TEXT, TIMESTAMP, TIMESTAMPTZ
from metasrv_frontend.core.sql.errors import SqlSyntax, Unsupported
from metasrv_frontend.core.sql.quantified import is_quantifier
from metasrv_frontend.core.sql.rewrites import tree_of
from metasrv_frontend.core.sql.statements import CopyOut, CopyTo, CreateAs, Delete, Insert, InsertQuery, Parsed
from metasrv_frontend.core.sql.text import QUERIES, Statement, parse, statements
from metasrv_frontend.core.sql.written import select_of

Found = Iterator[tuple[int, Types]]  # the n of a `$n`, and what one of its places asks for
_WIDEST_FIRST = (TEXT, TIMESTAMPTZ, TIMESTAMP, DATE, INTERVAL, NUMERIC, FLOAT8, FLOAT4, INT8, OID, INT4, INT2, BOOL)
_LOSSLESS = {INT2: NUMERIC, INT4: NUMERIC, INT8: NUMERIC, FLOAT4: FLOAT8}  # asyncpg cuts 1.7 to 1 for a whole number
_COMPARISONS = (
    exp.EQ, exp.NEQ, exp.LT, exp.LTE, exp.GT, exp.GTE, exp.NullSafeEQ, exp.NullSafeNEQ, exp.Between, exp.In,
)  # fmt: skip
_WHOLE_AT = {  # the arguments that are whole numbers
    "lag": (1,), "lead": (1,), "nth_value": (1,), "substr": (1, 2), "left": (1,), "right": (1,), "split_part": (2,),
    "ntile": (0,), "round": (1,), "trunc": (1,),
}  # fmt: skip
_ALONE = re.compile(r"\$(\d{1,5})")
_TYPE = r"\w++(?: precision| with time zone)?(?:\[\])?"
_CAST = re.compile(rf"\$\d++\s*+::\s*+{_TYPE}|\bcast\(\$\d++ as {_TYPE}\)", re.IGNORECASE)


def parameter_types(read: Sequence[Statement], count: int, relations: Relations, widens: bool = True) -> list[int]:
    """The type of each of so many parameters. `widens`: whether the client can send any number as a NUMERIC."""
    wanted = [NONE] * count
    for statement in read:
        for place, its in _of_statement(statement, relations):
            if 0 < place <= count:
                wanted[place - 1] |= its - {TEXT} if wanted[place - 1] else its  # any value can become text
    told = {its: _told(its, widens) for its in set(wanted)}
    return [told[its] for its in wanted]


def _told(wanted: Types, widens: bool) -> int:
    """One type that holds them all."""
    any_number = NUMERIC if widens else FLOAT8
    kind = next((kind for kind in _WIDEST_FIRST if kind in wanted), any_number if WHOLE in wanted else TEXT)
    if widens and wanted - {LIST, GUESS} == {BYTEA}:  # Go would send its bytes as they are for a text
        kind = BYTEA
    if kind == FLOAT4 and wanted & NUMBERS - {FLOAT4, WHOLE}:
        kind = FLOAT8
    if kind == TIMESTAMPTZ and DATE in wanted:  # asyncpg would begin a day in the zone of its own host
        kind = TIMESTAMP
    if widens and wanted & {GUESS, UNKNOWN}:
        kind = TIMESTAMP if kind == DATE and UNKNOWN in wanted else _LOSSLESS.get(kind, kind)
    return LISTS[kind] if LIST in wanted else kind


def _of_statement(statement: Statement, relations: Relations) -> Found:
    if statement.verb in QUERIES:
        return _of_query(statement.text, relations)
    parsed: Parsed | None = None
    with suppress(SqlSyntax, Unsupported):  # it may be right once it has its values, and is refused then if it is not
        parsed = parse(statement)
    match parsed:
        case Insert():
            return _of_rows(parsed, relations)
        case InsertQuery():
            return _of_query(parsed.sql, relations, _inserted(parsed, relations))
        case Delete(table, where):
            return _of_query(f"{select_of(table, ())} WHERE {where or 'TRUE'}", relations)
        case CreateAs() | CopyTo() | CopyOut():
            return _of_query(parsed.sql, relations)
    return _of_casts(statement.text, relations)


def _inserted(insert: Insert | InsertQuery, relations: Relations) -> list[Types]:
    """Of the columns that it fills. A FLOAT is asked for whole: its column may be widened while a statement is kept."""
    columns = dict(relations.columns(*insert.table))
    found = (columns.get(name, NONE) for name in insert.columns or columns)
    return [types(FLOAT8) if FLOAT4 in its else its for its in found]


def _of_rows(insert: Insert, relations: Relations) -> Found:
    """Values that stand alone need no tree. The others are looked at as the columns of a query."""
    others: list[tuple[str, Types]] = []
    for its, values in zip(_inserted(insert, relations), insert.values, strict=False):
        for value in values:
            if alone := _ALONE.fullmatch(value):
                yield int(alone[1]), its
            elif "$" in value:
                others.append((value, its))
    if others:
        yield from _of_query("SELECT " + ",".join(value for value, _ in others), relations, [its for _, its in others])


def _of_query(sql: str, relations: Relations, result: Sequence[Types] = ()) -> Found:
    """`result`: what its columns are to be."""
    found = _of_tree(sql, relations, result)
    yield from found or _of_casts(sql, relations)
    if not found:
        yield from _of_tree(_without_ranges(sql), relations)


def _of_casts(sql: str, relations: Relations) -> Found:
    """For a statement that cannot be read here."""
    yield from _of_tree("SELECT " + ",".join(["0", *_CAST.findall(sql)]), relations)


def _of_tree(sql: str, relations: Relations, result: Sequence[Types] = ()) -> list[tuple[int, Types]]:
    """Nothing where it cannot be read here, or is too much work."""
    tree = tree_of(sql)
    try:
        return _Places(tree, relations, result).found() if tree else []
    except (RecursionError, OverflowError):
        return []


def _without_ranges(sql: str) -> str:
    """Of a query with RANGE ... ALIGN: its table, its condition and its limit."""
    depth, kept, keeps = 0, ["SELECT *"], False
    for word in (statement := statements(sql)[0]).words:
        depth += (word.token_type is TokenType.L_PAREN) - (word.token_type is TokenType.R_PAREN)
        if not depth and word.token_type in (TokenType.FROM, TokenType.LIMIT):
            keeps = True
        elif not depth and word.token_type is TokenType.VAR and word.text.upper() == "ALIGN":
            keeps = False
        if keeps:
            kept.append(statement.sql[word.start : word.end + 1])
    return " ".join(kept)


class _Places:
    """What each place of a query asks of the value that stands in it."""

    def __init__(self, tree: exp.Expr, relations: Relations, result: Sequence[Types]) -> None:
        self._tree = tree
        self._parts = Expressions(tree, relations)
        self._beside: dict[tuple[int, int | None], Types] = {}
        chosen = tree.expressions if isinstance(tree, exp.Select) and not tree.is_star else ()
        self._wanted = {id(one): its for one, its in zip(chosen, result, strict=False)}

    def found(self) -> list[tuple[int, Types]]:
        """Raises RecursionError, OverflowError."""
        columns = self._tree.find_all(exp.Column, bfs=False)
        return [(place_of(one), self.wanted(one)) for one in columns if place_of(one)]

    def wanted(self, node: exp.Expr) -> Types:
        """By the place of this part."""
        if id(node) not in self._wanted:
            self._wanted[id(node)] = NONE if node.parent is None else self._within(node, node.parent)
        return self._wanted[id(node)]

    def _within(self, node: exp.Expr, around: exp.Expr) -> Types:
        if is_quantifier(around):
            return self.wanted(around) | {LIST}
        if isinstance(around, WRAPPERS) and node is around.this:
            return self.wanted(around)
        if isinstance(around, ARITHMETIC):
            return self._in_arithmetic(node, around)
        if isinstance(around, exp.Between) and (subject := self._parts.of(around.this)) & TIMES:
            return subject
        if isinstance(around, _COMPARISONS):
            return self._compared(around)
        match around:
            case exp.Cast():
                return frozenset(FLOAT8 if one == FLOAT4 else one for one in cast_to(around.to))  # `::float` is either
            case exp.Limit() | exp.Offset():
                return types(INT8)
            case exp.Array():
                return self._chosen(around) - {LIST}
            case exp.Tuple(parent=exp.Expr() as above) if isinstance(above, _COMPARISONS):
                return self._compared(above, node.index)
            case exp.If(parent=exp.Case(this=exp.Expr()) as case) if node is around.this:
                return self._compared(case)
            case exp.Case() if node is around.this:
                return self._compared(around)
            case exp.If(parent=exp.Case() as case, arg_key="ifs") if node is not around.this:
                return self._chosen(case)
            case exp.If() | exp.Case() if node is not around.this:
                return self._chosen(around)
            case exp.If() | exp.Where() | exp.Having() | exp.Connector() | exp.Not():
                return types(BOOL)
            case exp.BitwiseAnd() | exp.BitwiseOr():
                return types(INT8)
        return self._in_call(node, around)

    def _compared(self, comparison: exp.Expr, index: int | None = None) -> Types:
        """Of all its sides. With an index they are rows, such as `(ts, host)`."""
        if (id(comparison), index) not in self._beside:
            sides = list(comparison.iter_expressions())
            if isinstance(comparison, exp.Case):
                sides = [comparison.this, *(one.this for one in comparison.args["ifs"])]
            if index is not None:
                sides = [one for side in sides if isinstance(side, exp.Tuple) for one in side.expressions[index:][:1]]
            self._beside[id(comparison), index] = union(map(self._parts.of, sides)) - {LIST}
        return self._beside[id(comparison), index]

    def _chosen(self, choice: exp.Expr) -> Types:
        """For one of several values that a CASE or a function chooses from."""
        both = self._parts.of(choice) | self.wanted(choice)
        return both if self.wanted(choice) == {FLOAT4} else both | {GUESS}  # as a DOUBLE, 0.1 equals no FLOAT

    def _in_arithmetic(self, node: exp.Expr, around: exp.Expr) -> Types:
        is_first = node is around.this
        other, above = self._parts.of(around.expression if is_first else around.this), self.wanted(around)
        if isinstance(around, exp.Add | exp.Sub):
            if other & TIMES:  # a time minus a time is a length of time, and minus such a length it is a time
                is_time = isinstance(around, exp.Sub) and (is_first or INTERVAL in above or not above & TIMES)
                return other if is_time else types(INTERVAL)
            if INTERVAL in other:
                return above & (TIMES | {INTERVAL}) - {DATE} or types(self._parts.time)
            if not other and above & TIMES:
                return above if is_first else types(INTERVAL)
        if INTERVAL in other:
            return types(FLOAT8)
        if other & NUMBERS - {WHOLE}:
            return other
        return above & NUMBERS | {WHOLE, GUESS} if WHOLE in other or above & NUMBERS else NONE

    def _in_call(self, node: exp.Expr, call: exp.Expr) -> Types:
        name = function_of(call)
        if name in CHOOSING:
            return self._chosen(call)
        if name in OF_TIMES and node.index:
            return types(self._parts.time)
        if node.index in _WHOLE_AT.get(name, ()) or (isinstance(call, exp.Substring) and node is not call.this):
            return types(INT8)
        if name in OF_NUMBERS or name.endswith("percentile_cont"):
            return self.wanted(call) & NUMBERS | {WHOLE, GUESS}
        return NONE

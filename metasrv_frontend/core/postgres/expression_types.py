"""Which types a part of a query may have, by the columns that it reads. The engine cannot say so before it has values.

The answer is a set of PostgreSQL's types, with marks for what is not sure. It is empty for `$1`, for NULL and for text
in quotes, which take the type of what stands beside them.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from sqlglot import exp

from groundwork.core.arrow import arrow_type
from groundwork.core.table import Table
from metasrv_frontend.core.postgres.parameters import BOOL, DATE, FLOAT4, FLOAT8, INT2, INT4, OID, UNKNOWN
from metasrv_frontend.core.postgres.rows import INT8, INTERVAL, NUMERIC, TEXT, TIMESTAMP, TIMESTAMPTZ, kind_of
from metasrv_frontend.core.postgres.system_tables import system_columns
from metasrv_frontend.core.session import UTC, Session
from metasrv_frontend.core.sql.nodes import name_of
from metasrv_frontend.core.sql.scopes import AFTER_RESULT, SOURCES, Readable, Scopes, placed

Types = frozenset[int]
Columns = Sequence[tuple[str, Types]]
WHOLE = -1  # a whole number that is written out: it fits every type of numbers
GUESS = -2  # a number may be of a wider type than the others say
LIST = -3  # it is a list of such values
STEPS_MAX = 300_000  # columns and sources that are looked at for one query: each star of a star may double them
NONE: Types = frozenset()
NUMBERS: Types = frozenset({WHOLE, OID, INT2, INT4, INT8, NUMERIC, FLOAT4, FLOAT8})
TIMES: Types = frozenset({DATE, TIMESTAMP, TIMESTAMPTZ})
ARITHMETIC = (exp.Add, exp.Sub, exp.Mul, exp.Div, exp.Mod)
# Parts that have the type of the one within them.
WRAPPERS = (
    exp.Paren, exp.Neg, exp.Alias, exp.Window, exp.Filter, exp.IgnoreNulls, exp.Order, exp.Ordered, exp.Any, exp.All,
    exp.Ceil, exp.Floor,
)  # fmt: skip
CHOOSING = frozenset({"coalesce", "nullif", "greatest", "least", "ifnull", "nvl"})  # they give one of their arguments
OF_TIMES = frozenset({"date_trunc", "date_bin", "time_bucket"})  # the time is their second argument
OF_NUMBERS = frozenset({"round", "trunc", "abs", "sum", "avg", "power", "pow", "sqrt", "exp", "ln", "log", "log10"})
_AS_FIRST = frozenset({
    "min", "max", "first", "last", "first_value", "last_value", "nth_value", "lag", "lead", "abs", "all", "some",
})  # fmt: skip
_FLOATS = (
    "sin", "cos", "tan", "cot", "asin", "acos", "atan", "atan2", "sinh", "cosh", "tanh", "asinh", "acosh", "atanh",
    "degrees", "radians", "pi", "cbrt", "log2", "sign", "signum", "nanvl", "var", "covar_pop", "covar_samp",
    "regr_slope", "regr_intercept", "regr_r2", "percent_rank", "cume_dist", "approx_median",
)  # fmt: skip
_RESULTS = {
    **dict.fromkeys(_FLOATS, FLOAT8),
    **dict.fromkeys(("to_unixtime", "cardinality", "array_length", "gcd", "lcm"), INT8),
    **dict.fromkeys(("count", "row_number", "rank", "dense_rank", "ntile", "approx_distinct"), INT8),
    **dict.fromkeys(("length", "char_length", "character_length", "octet_length", "strpos", "ascii"), INT4),
    **dict.fromkeys(("avg", "stddev", "stddev_pop", "stddev_samp", "var_pop", "var_samp", "corr", "random"), FLOAT8),
    **dict.fromkeys(("power", "pow", "sqrt", "exp", "ln", "log", "log10", "date_part"), FLOAT8),
    **dict.fromkeys(("median", "percentile_cont", "approx_percentile_cont"), FLOAT8),
    **dict.fromkeys(("make_date", "to_date", "today"), DATE),
    **dict.fromkeys(("bool_and", "bool_or"), BOOL),
}
_CASTS = {
    "tinyint": INT2, "smallint": INT2, "int": INT4, "bigint": INT8, "oid": OID, "float": FLOAT4, "double": FLOAT8,
    "decimal": NUMERIC, "boolean": BOOL, "date": DATE, "timestamp": TIMESTAMP, "timestamptz": TIMESTAMPTZ,
    "interval": INTERVAL, "utinyint": INT2, "usmallint": INT4, "uint": INT8, "ubigint": INT8, "pg_catalog.oid": OID,
}  # fmt: skip


def types(*some: int) -> Types:
    """These."""
    return frozenset(some)


def union(several: Iterable[Types]) -> Types:
    """Those that any of them has."""
    return NONE.union(*several)


def place_of(node: exp.Expr) -> int:
    """The n of a `$n`; else 0."""
    name = node.this if isinstance(node, exp.Column) else node
    is_one = isinstance(name, exp.Identifier) and not name.quoted and name.name[:1] == "$" and len(name.name) < 7
    return int(name.name[1:]) if is_one and name.name[1:].isdecimal() else 0


def function_of(node: exp.Expr | None) -> str:
    """Its name, if it is a call."""
    return node.name.lower() if isinstance(node, exp.Anonymous) else ""


def cast_to(written: exp.DataType) -> Types:
    """The type that a cast names."""
    if written.this is exp.DType.ARRAY and written.expressions:
        return cast_to(written.expressions[0]) | {LIST}
    name = written.args.get("kind") or getattr(written.this, "value", "interval")  # which may have its unit
    return types(_CASTS.get(str(name).lower(), TEXT))


class Relations:
    """The columns of the tables and views that a statement may mean."""

    def __init__(self, tables: Iterable[Table], views: Iterable[Table], session: Session) -> None:
        self._database = session.database
        self.time = TIMESTAMP if session.zone == UTC else TIMESTAMPTZ  # as in results: what was read can be sent back
        self._known = {(one.database, one.name): (one, types(GUESS)) for one in views}  # their tables may have changed
        self._known |= {(one.database, one.name): (one, NONE) for one in tables}

    def columns(self, database: str, name: str) -> Columns:
        """Those of one table or view. The list is empty for a name that is not known."""
        if (found := self._known.get((database or self._database, name))) is None:
            return [(column, types(kind)) for column, kind in system_columns(database, name)]
        kinds = ((column.name, kind_of(arrow_type(column.type)).oid) for column in found[0].schema.columns)
        return [(column, found[1] | {self.time if kind == TIMESTAMP else kind}) for column, kind in kinds]


class Expressions:
    """The parts of one query. Each is looked at once."""

    def __init__(self, tree: exp.Expr, relations: Relations) -> None:
        parts = list(placed(tree))
        self.time = relations.time
        self._relations = relations
        self._places = {id(node): places for node, places in parts}
        self._scopes = Scopes(parts, Readable(()))
        self._steps = 0
        self._types: dict[int, Types] = {}
        self._columns: dict[int, Columns] = {}
        self._by_name: dict[int, Mapping[str, Types]] = {}

    def of(self, node: exp.Expr | None) -> Types:
        """What it may be. Raises RecursionError, and OverflowError after too many steps."""
        if node is None:
            return NONE
        if id(node) not in self._types:
            self._types[id(node)] = self._of(node)
        return self._types[id(node)]

    def _of(self, node: exp.Expr) -> Types:
        if isinstance(node, WRAPPERS):
            return self.of(node.this)
        if isinstance(node, ARITHMETIC):
            return self._of_arithmetic(node)
        match node:
            case exp.Null() | exp.Literal(is_string=True):
                return NONE
            case exp.Literal():
                return types(WHOLE if node.name.isdecimal() else FLOAT8)
            case exp.Column():
                return NONE if place_of(node) else self._of_column(node)
            case exp.Cast():
                return cast_to(node.to)
            case exp.Case():
                return union(map(self.of, [*node.args["ifs"], node.args.get("default")]))
            case exp.If():
                return self.of(node.args.get("true")) | self.of(node.args.get("false"))
            case exp.Distinct() | exp.Array():
                return union(map(self.of, node.expressions))
            case exp.Query():
                return union(found for _, found in self.columns(node)) or types(UNKNOWN)
            case exp.WithinGroup():
                return self.of(node.this)
            case exp.Anonymous():
                return self._of_call(function_of(node), node.expressions)
            case exp.Predicate() | exp.Connector() | exp.Not() | exp.Boolean():
                return types(BOOL)
        plain: dict[type[exp.Expr], int] = {
            exp.Interval: INTERVAL, exp.Extract: FLOAT8, exp.CurrentDate: DATE, exp.CurrentTimestamp: self.time,
            exp.AtTimeZone: TIMESTAMP,
        }  # fmt: skip
        return types(plain.get(type(node), UNKNOWN))

    def _of_arithmetic(self, node: exp.Expr) -> Types:
        left, right = self.of(node.this), self.of(node.expression)
        both = left | right
        if isinstance(node, exp.Sub) and left & TIMES and right & TIMES:
            return types(INT8 if both <= {DATE, GUESS} else INTERVAL)
        if both & TIMES:  # a day with some hours added is a time
            return both & TIMES if both <= {DATE, WHOLE} and left and right else both & TIMES | {TIMESTAMP}
        if INTERVAL in both:
            return types(INTERVAL if INTERVAL in left & right or isinstance(node, exp.Mul) else TIMESTAMP)
        return both if left and right else both | {GUESS}

    def _of_call(self, name: str, arguments: Sequence[exp.Expr]) -> Types:
        first, second = [*map(self.of, arguments[:2]), NONE, NONE][:2]
        if name in CHOOSING:
            return union(map(self.of, arguments))
        if name in _AS_FIRST:
            return first
        if name in _RESULTS:
            return types(_RESULTS[name], GUESS) | (first & {NUMERIC})
        if name in OF_NUMBERS:
            return first | {INT8, GUESS}
        if name in OF_TIMES:
            return second | {TIMESTAMP}
        return types(self.time if name in ("now", "to_timestamp", "from_unixtime") else UNKNOWN)

    def _of_column(self, column: exp.Column) -> Types:
        """By the nearest SELECT that has one of its name."""
        name = name_of(column.this) if isinstance(column.this, exp.Identifier) else ""
        table = name_of(column.args["table"]) if column.table else ""
        for depth, place in enumerate(self._places[id(column)]):
            if depth and place.clause in SOURCES:
                continue
            sources = list(self._scopes.sources(place.select, table))
            self._count(1 + len(sources))
            if not table and place.clause in AFTER_RESULT:
                sources.append(place.select)
            if found := [named[name] for named in map(self._named, sources) if name in named]:
                return union(found)
        return types(UNKNOWN)

    def _named(self, source: exp.Expr) -> Mapping[str, Types]:
        if id(source) not in self._by_name:
            found = defaultdict[str, Types](frozenset)
            for name, its in self.columns(source):
                found[name] |= its
            self._by_name[id(source)] = dict(found)
        return self._by_name[id(source)]

    def columns(self, source: exp.Expr) -> Columns:
        """Of a table or a query, in their order."""
        if id(source) not in self._columns:
            self._columns[id(source)] = ()  # for a query that names itself
            found, alias = self._read_by(source), source.args.get("alias")
            given = alias.columns if isinstance(alias, exp.TableAlias) else ()
            renamed = [(name_of(name), its) for name, (_, its) in zip(given, found, strict=False)]
            self._columns[id(source)] = [*renamed, *found[len(renamed) :]]
        self._count(1 + len(self._columns[id(source)]))
        return self._columns[id(source)]

    def _count(self, steps: int) -> None:
        self._steps += steps
        if self._steps > STEPS_MAX:
            raise OverflowError

    def _read_by(self, source: exp.Expr) -> Columns:
        match source:
            case exp.Table(this=exp.Identifier() as name):
                query, database = self._scopes.query_of(source), name_of(source.args["db"]) if source.db else ""
                return self.columns(query) if query else self._relations.columns(database, name_of(name))
            case exp.Subquery() | exp.CTE() | exp.Lateral():
                return self.columns(source.this)
            case exp.SetOperation():
                left, right = self.columns(source.this), self.columns(source.expression)
                if len(left) != len(right) or source.args.get("by_name"):
                    return [(name, its | {UNKNOWN}) for name, its in left]
                return [(name, its | other) for (name, its), (_, other) in zip(left, right, strict=True)]
            case exp.Values():
                columns = zip(*(row.expressions for row in source.expressions), strict=False)
                return [(f"column{n}", union(map(self.of, column))) for n, column in enumerate(columns, 1)]
            case exp.Select():
                return [column for one in source.expressions for column in self._chosen(source, one)]
        return ()

    def _chosen(self, select: exp.Select, one: exp.Expr) -> Columns:
        """The columns that one part of a result stands for."""
        if isinstance(star := one.this if isinstance(one, exp.Column) else one, exp.Star):
            sources = self._scopes.sources(select, name_of(one.args["table"]) if one.args.get("table") else "")
            changed = types(UNKNOWN) if any(star.args.values()) else NONE  # by REPLACE or the like
            return [(name, its | changed) for source in sources for name, its in self.columns(source)]
        name = one.args["alias"] if isinstance(one, exp.Alias) else one.unnest().args.get("this")
        return [(name_of(name) if isinstance(name, exp.Identifier) else "", self.of(one))]

"""What a plan needs of each table, read off the engine's optimized logical plan: columns, time range, limit, regions.

Everything here may only ask for too much, never for too little: the engine filters again. Where a table is read more
than once the needs are joined; where a read stays hidden in the subquery of an expression, all tables are needed whole.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import product
from math import prod
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa

from groundwork.core.table import Table

TIME_MIN, TIME_MAX = -(1 << 63), (1 << 63) - 1  # inclusive and exclusive
_UNITS_NS = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
LIMIT_MAX = (1 << 63) - 1  # a datanode takes no more, and a LIMIT with its OFFSET may come to more
KEYS_MAX = 1_000  # for which regions are looked up: where a query names more, all are read
_SCAN, _JOINED_SUBQUERY = "TableScan: ", "SubqueryAlias: __scalar_sq_"  # as lines of the engine's plans begin
_FLIPPED = {"<": ">", "<=": ">=", ">": "<", ">=": "<=", "=": "="}


class Need(NamedTuple):
    """What must be read of a table. Times are [from_ns, to_ns); limit 0 means none; partitions None means all."""

    columns: frozenset[str]
    from_ns: int = TIME_MIN
    to_ns: int = TIME_MAX
    limit: int = 0
    partitions: frozenset[int] | None = None
    tags: tuple[tuple[str, frozenset[str]], ...] = ()  # rows have one of these values in each of these

    def join(self, other: "Need") -> "Need":
        """What both need together."""
        return Need(
            self.columns | other.columns,
            min(self.from_ns, other.from_ns),
            max(self.to_ns, other.to_ns),
            max(self.limit, other.limit) if self.limit and other.limit else 0,
            None if self.partitions is None or other.partitions is None else self.partitions | other.partitions,
            tuple((name, values | dict(other.tags)[name]) for name, values in self.tags if name in dict(other.tags)),
        )

    @property
    def bounded(self) -> bool:
        """Whether the time range leaves anything out."""
        return (self.from_ns, self.to_ns) != (TIME_MIN, TIME_MAX)


class Part(msgspec.Struct, frozen=True):
    """What each region of a table computes for a query."""

    table_id: int
    columns: tuple[str, ...]  # that it reads
    plan: bytes  # see groundwork/core/fragments.py; empty: it sends its rows
    schema: bytes  # of its results, in Arrow's form
    merge: str  # the query over all results, in `{table}`, that comes before the rest; empty: none
    told: str  # the plan for people


class Split(msgspec.Struct, frozen=True):
    """A query in parts, and what is left to do with their results; without parts regions send rows."""

    rest: bytes = b""
    parts: tuple[Part, ...] = ()
    why: str = ""  # there are none
    apart: bool = False  # the answer is what each region sends, one behind the other


class Planned(NamedTuple):
    """What a query needs of each table, how regions share its work, and the columns of its result."""

    needs: dict[int, Need]
    split: Split
    schema: pa.Schema


class Read(NamedTuple):
    """What is read of a table, once. Its number is that of the part, or the table's id where there is none."""

    number: int
    table: Table
    need: Need
    part: Part | None = None
    looks: int = 1  # so many reads of the query are of this table

    @property
    def fragment(self) -> bytes:
        """What each region runs over its rows; empty: it sends them."""
        return self.part.plan if self.part else b""


def everything_of(table: Table) -> Need:
    """All columns, all of time."""
    return Need(frozenset(c.name for c in table.schema.columns))


def needs_of_plan(plan: Any, tables: Iterable[Table], database: str, as_joins: Callable[[], Any]) -> dict[int, Need]:
    """What an optimized logical plan needs of each table that it reads, by table id.

    `database` is that of names without one. The engine does not show the subquery of an expression to its callers.
    `as_joins` gives the same plan with such subqueries as joins, in which no condition has moved; or None.
    """
    known = {(table.database, table.name): table for table in tables}
    scans, told = list(_scans(plan)), plan.display_indent()
    if "Subquery:" in told and (hidden := told.count(_SCAN) - len(scans)):
        joined = as_joins()
        within = [one for one in _scans(joined) if one.is_in_subquery] if joined is not None else []
        if len(within) != hidden + sum(one.is_in_subquery for one in scans):
            return {table.table_id: everything_of(table) for table in known.values()}
        scans += within
    needs: dict[int, Need] = {}
    for scan, predicates, _ in scans:
        _, schema, name = scan.fqn()
        table = known.get((schema or database, name))
        if table is None:
            continue
        need = _need_of_scan(scan, predicates, table)
        held = needs.get(table.table_id)
        needs[table.table_id] = held.join(need) if held else need
    return needs


def regions_of_need(table: Table, need: Need) -> Sequence[int]:
    """The regions to read."""
    return table.region_ids if need.partitions is None else [table.region_ids[n] for n in sorted(need.partitions)]


def reads_of(tables: Iterable[Table], needs: Mapping[int, Need], split: Split) -> list[Read]:
    """What is to be read for a query."""
    if not split.parts:
        return [Read(table.table_id, table, needs[table.table_id]) for table in tables if table.table_id in needs]
    by_id = {table.table_id: table for table in tables}
    looks = Counter(part.table_id for part in split.parts)
    reads = []
    for number, part in enumerate(split.parts):
        need = needs[part.table_id]._replace(columns=frozenset(part.columns))
        reads.append(Read(number, by_id[part.table_id], need, part, looks[part.table_id]))
    return reads


class _Scan(NamedTuple):
    """A read of a table."""

    scan: Any
    predicates: list[Any]  # of the filters right above it
    is_in_subquery: bool  # that has become a join


def _scans(plan: Any) -> Iterator[_Scan]:
    pending: list[tuple[Any, list[Any], bool]] = [(plan, [], False)]
    while pending:
        node, predicates, is_within = pending.pop()
        told = node.display()
        variant: Any = node.to_variant() if told.startswith((_SCAN, "Filter")) else None
        kind = type(variant).__name__
        if kind == "TableScan":
            yield _Scan(variant, [*predicates, *variant.filters()], is_within)
            continue
        below = [*predicates, variant.predicate()] if kind == "Filter" else []
        pending.extend((child, below, is_within or told.startswith(_JOINED_SUBQUERY)) for child in node.inputs())


def _need_of_scan(scan: Any, predicates: list[Any], table: Table) -> Need:
    time = table.schema.time.name
    from_ns, to_ns = TIME_MIN, TIME_MAX
    chosen: dict[str, frozenset[str]] = {}
    compared = []
    for predicate in predicates:
        for part in _operands(predicate, "AND"):
            low, high = _time_range(part, time)
            from_ns, to_ns = max(from_ns, low), min(to_ns, high)
            compared.append(_comparison(part))
            for name, values in _choice(part).items():
                chosen[name] = values & chosen.get(name, values)
    partitions = _partitions(table, [one for one in compared if one], chosen)
    texts = [tag.name for tag in table.schema.tags if tag.type == "string"]
    tags = tuple((name, chosen[name]) for name in texts if name in chosen)
    columns = frozenset(name for _, name in scan.projection() or [])
    limit = 0 if predicates else min(scan.fetch() or 0, LIMIT_MAX)
    return Need(columns, from_ns, max(from_ns, to_ns), limit, partitions, tags)


def _partitions(
    table: Table, compared: list[tuple[str, str, Any]], chosen: Mapping[str, frozenset[str]]
) -> frozenset[int] | None:
    """Those that can have rows for which all of this holds: of a hash those of the keys, where they are whole."""
    known = [
        (name, operator, value.as_py())
        for name, operator, value in compared
        if pa.types.is_integer(value.type) or _text(value) is not None
    ]
    names = table.partitioned_by
    if table.ranges is not None:
        return table.ranges.partitions_where([(names.index(one[0]), *one[1:]) for one in known if one[0] in names])
    choices = {name: frozenset([value]) for name, operator, value in known if operator == "="} | dict(chosen)
    if not names or not choices.keys() >= set(names) or prod(len(choices[name]) for name in names) > KEYS_MAX:
        return None
    return frozenset(table.partition_of(key) for key in product(*(choices[name] for name in names)))


def _operands(expression: Any, operator: str) -> Iterator[Any]:
    """The operands of a chain of AND, or of OR. A chain may be too long for recursion."""
    pending = [expression]
    while pending:
        part = pending.pop()
        variant = _variant(part)
        if type(variant).__name__ == "BinaryExpr" and variant.op() == operator:
            pending += [variant.left(), variant.right()]
        else:
            yield part


def _variant(expression: Any) -> Any:
    """The expression's own class; None for a kind that the bindings do not expose."""
    if not hasattr(expression, "to_variant"):
        return expression
    if expression.variant_name() not in ("BinaryExpr", "Column", "Literal", "InList"):
        return None
    return expression.to_variant()


def _comparison(expression: Any) -> "tuple[str, str, pa.Scalar[Any]] | None":
    """(column, operator, value) with the column on the left, or None."""
    binary = _variant(expression)
    if type(binary).__name__ != "BinaryExpr" or binary.op() not in _FLIPPED:
        return None
    left, right, operator = binary.left(), binary.right(), binary.op()
    if type(_variant(left)).__name__ == "Literal":
        left, right, operator = right, left, _FLIPPED[operator]
    value = _value(right)
    if type(_variant(left)).__name__ != "Column" or value is None:
        return None
    return _variant(left).name(), operator, value


def _choice(expression: Any) -> dict[str, frozenset[str]]:
    """The column that must have one of some texts to satisfy one conjunct, and these; or nothing."""
    variant = _variant(expression)
    if type(variant).__name__ == "BinaryExpr" and variant.op() == "OR":
        first, *others = map(_choice, _operands(expression, "OR"))
        shared = (name for name in first if all(name in other for other in others))
        return {name: first[name].union(*(other[name] for other in others)) for name in shared}
    if type(variant).__name__ == "InList" and not variant.negated():
        column, values = _variant(variant.expr()), [_text(_value(value)) for value in variant.list()]
        known = type(column).__name__ == "Column" and None not in values
        return {column.name(): frozenset(value for value in values if value is not None)} if known else {}
    compared = _comparison(expression)
    value = _text(compared[2]) if compared is not None and compared[1] == "=" else None
    return {compared[0]: frozenset([value])} if compared is not None and value is not None else {}


def _value(expression: Any) -> "pa.Scalar[Any] | None":
    """Of a literal that is not null."""
    if type(_variant(expression)).__name__ != "Literal":
        return None
    value: pa.Scalar[Any] = expression.python_value()
    return value if value.is_valid else None


def _text(value: "pa.Scalar[Any] | None") -> str | None:
    """A value that is text."""
    known = value is not None and (pa.types.is_string(value.type) or pa.types.is_string_view(value.type))
    return str(value.as_py()) if value is not None and known else None


def _time_range(expression: Any, time: str) -> tuple[int, int]:
    """The times that can satisfy one conjunct."""
    everything = (TIME_MIN, TIME_MAX)
    binary = _variant(expression)
    if type(binary).__name__ == "BinaryExpr" and binary.op() == "OR":
        sides = [_conjunction_range(side, time) for side in _operands(expression, "OR")]
        return min(s[0] for s in sides), max(s[1] for s in sides)
    compared = _comparison(expression)
    if compared is None or compared[0] != time or not isinstance(compared[2], pa.TimestampScalar):
        return everything
    number, unit_ns = compared[2].value, _UNITS_NS[compared[2].type.unit]
    assert number is not None  # _comparison has seen to it
    value, after = number * unit_ns, (number + 1) * unit_ns
    if not TIME_MIN < value <= after < TIME_MAX:
        return everything  # a year that nanoseconds do not reach, and coarser columns do
    return {
        "=": (value, after),
        "<": (TIME_MIN, value),
        "<=": (TIME_MIN, after),
        ">": (after, TIME_MAX),
        ">=": (value, TIME_MAX),
    }[compared[1]]


def _conjunction_range(expression: Any, time: str) -> tuple[int, int]:
    low, high = TIME_MIN, TIME_MAX
    for part in _operands(expression, "AND"):
        part_low, part_high = _time_range(part, time)
        low, high = max(low, part_low), min(high, part_high)
    return low, max(low, high)


def regions_apart(tables: Iterable[Table], planned: Planned) -> list[Planned]:
    """The same for each region alone, where the answer is all that these send, one behind the other."""
    if not planned.split.apart:
        return []
    table_id = planned.split.parts[0].table_id
    need = planned.needs[table_id]
    [table] = (table for table in tables if table.table_id == table_id)
    partitions = range(table.partitions) if need.partitions is None else sorted(need.partitions)
    return [planned._replace(needs={table_id: need._replace(partitions=frozenset([one]))}) for one in partitions]

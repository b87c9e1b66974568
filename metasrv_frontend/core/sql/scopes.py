"""Which SELECT a column belongs to. One that a subquery takes from a query around it is an outer reference."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from sqlglot import exp

from groundwork.core.table import Table
from metasrv_frontend.core.sql.nodes import name_of

SOURCES = ("from_", "joins", "with_")  # a subquery in these clauses does not see the tables beside it
AFTER_RESULT = ("distinct", "group", "having", "qualify", "order")  # these may name a column of the result
Columns = Collection[str] | None  # None: they are not known, as those of a view


class Place(NamedTuple):
    """A clause of a SELECT, by its key in the tree; or "on" or "lateral" within a join."""

    select: exp.Select
    clause: str
    condition: exp.Expr | None = None  # in WHERE: the whole one between two ANDs


class Placed(NamedTuple):
    """A part of a query, and the places that it is in, the innermost first."""

    node: exp.Expr
    places: tuple[Place, ...]


class Resolved(NamedTuple):
    """A column, the table or alias that has it, and the subqueries between it and the SELECT that reads that table."""

    column: exp.Column
    source: str
    crossed: tuple[Place, ...]
    owner: Place


def placed(tree: exp.Expr) -> Iterator[Placed]:
    """Every part of it."""
    waiting = [Placed(tree, ())]
    while waiting:
        node, places = one = waiting.pop()
        yield one
        for child in node.iter_expressions():
            if isinstance(node, exp.Select):
                waiting.append(Placed(child, (Place(node, child.arg_key or ""), *places)))
            else:
                waiting.append(Placed(child, (_narrowed(places[0], child), *places[1:]) if places else ()))


def _narrowed(place: Place, node: exp.Expr) -> Place:
    if isinstance(node.parent, exp.Lateral):
        return place._replace(clause="lateral")
    if node.arg_key == "on" and isinstance(node.parent, exp.Join):
        return place._replace(clause="on")
    if place.clause == "where" and place.condition is None and not isinstance(node, exp.And | exp.Paren):
        return place._replace(condition=node)
    return place


class Scopes:
    """What each SELECT of a query reads. A column without a table's name is of the nearest source that may have it."""

    def __init__(self, parts: Collection[Placed], tables: Iterable[Table]) -> None:
        self._tables = {table.name: {one.name for one in table.schema.columns} for table in tables}
        named = [node for node, _ in parts if isinstance(node, exp.CTE)]
        times = Counter([*map(_alias, named), *self._tables])
        self._named = {_alias(node): node if times[_alias(node)] == 1 else None for node in named}  # None: ambiguous
        self._sources = defaultdict[int, dict[str, exp.Expr]](dict)  # by SELECT, then by their names
        self._having: dict[int, dict[str | None, str]] = {}  # by SELECT: the source of each name, and of any (None)
        self._found: dict[int, Columns] = {}
        for node, places in parts:
            is_source = isinstance(node, exp.Table | exp.Subquery | exp.UDTF) and not isinstance(node.parent, exp.CTE)
            if is_source and places and places[0].clause in SOURCES:
                name = name_of(node.this) if isinstance(node.this, exp.Identifier) else ""
                self._sources[id(places[0].select)][_alias(node) or name] = node

    def resolved(self, parts: Iterable[Placed]) -> Iterator[Resolved]:
        """The columns among these."""
        results: dict[int, set[str]] = {}  # by SELECT
        for node, places in parts:
            if not (isinstance(node, exp.Column) and isinstance(node.this, exp.Identifier)):
                continue
            for depth, place in enumerate(places):
                if depth and place.clause in SOURCES:
                    continue
                source = self._source(node, place.select)
                if source is None and not node.table and place.clause in AFTER_RESULT:
                    if id(place.select) not in results:
                        results[id(place.select)] = _names(place.select)
                    source = "" if name_of(node.this) in results[id(place.select)] else None
                if source is not None:
                    yield Resolved(node, source, places[:depth], place)
                    break

    def _source(self, column: exp.Column, select: exp.Select) -> str | None:
        sources, name = self._sources[id(select)], name_of(column.this)
        if column.table:
            return table if (table := name_of(column.args["table"])) in sources else None
        if id(select) not in self._having:
            found = ((source, self._columns(node)) for source, node in sources.items())
            self._having[id(select)] = {one: source for source, all_of in found for one in _or_any(all_of)}
        having = self._having[id(select)]
        return having.get(name, having.get(None))

    def _columns(self, source: exp.Expr) -> Columns:
        """It may give too many, as where an alias renames them."""
        if id(source) not in self._found:
            self._found[id(source)] = None  # for a query that names itself
            alias, found = source.args.get("alias"), self._read_by(source)
            given = set(map(name_of, alias.columns)) if isinstance(alias, exp.TableAlias) else set()
            self._found[id(source)] = None if found is None else {*found, *given}
        return self._found[id(source)]

    def _read_by(self, source: exp.Expr) -> Columns:
        if isinstance(source, exp.Values):
            return {f"column{number}" for number, _ in enumerate(source.expressions[0].expressions, 1)}
        if isinstance(source.this, exp.Identifier):
            if (name := name_of(source.this)) not in self._named:
                return self._tables.get(name)
            return None if (named := self._named[name]) is None else self._columns(named)
        query = source.this
        while isinstance(query, exp.Subquery | exp.SetOperation):
            query = query.this
        if not isinstance(query, exp.Select):
            return None
        below = [self._columns(one) for one in self._sources[id(query)].values()] if query.is_star else []
        return None if None in below else _names(query).union(*filter(None, below))


def _or_any(columns: Columns) -> Collection[str | None]:
    return [None] if columns is None else columns


def _alias(node: exp.Expr) -> str:
    alias = node.args.get("alias")
    return name_of(alias.this) if isinstance(alias, exp.TableAlias) and alias.this else ""


def _names(select: exp.Select) -> set[str]:
    """Of the columns of its result, but for those of a star."""
    names = (one.args.get("alias") or one.unnest().this for one in select.expressions)
    return {name_of(name) for name in names if isinstance(name, exp.Identifier)}

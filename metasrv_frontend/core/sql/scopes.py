"""Which SELECT a column belongs to. One that a subquery takes from a query around it is an outer reference."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from typing import NamedTuple

import pyarrow as pa
from sqlglot import exp

from groundwork.core.table import DATABASE, Table
from metasrv_frontend.core.sql.nodes import name_of
from metasrv_frontend.core.sql.rewrites import tree_of

SOURCES = ("from_", "joins", "with_")  # a subquery in these clauses does not see the tables beside it
AFTER_RESULT = ("distinct", "group", "having", "qualify", "order")  # these may name a column of the result
Columns = Set[str | None]  # the names that a source surely has, and None if it may have others
_UNKNOWN: Columns = frozenset([None])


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
    is_sure: bool  # no nearer source may have it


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


class Readable:
    """The tables and views that a query may read, as `Query` has them. A view is parsed once, when it is asked for."""

    def __init__(
        self,
        tables: Iterable[Table],
        database: str = DATABASE,
        views: Iterable[tuple[str, str, str]] = (),
        system: Mapping[str, bytes] | None = None,
    ) -> None:
        self._database, self._system = database, system or {}
        self._tables = {(table.database, table.name): table for table in tables}
        self._views: dict[tuple[str, str], str | Columns] = {view[:2]: view[2] for view in views}

    def columns(self, database: str, name: str) -> Columns:
        """Those of a view come from its query, since a star in that follows the changes of its table."""
        key = (database or self._database, name)
        if key in self._tables:
            return {one.name for one in self._tables[key].schema.columns}
        if stream := self._system.get(".".join(key)):
            return set(pa.ipc.open_stream(stream).schema.names)
        if isinstance(found := self._views.get(key, _UNKNOWN), str):
            tree = tree_of(found)
            found = self._views[key] = Scopes(placed(tree), self).columns(tree) if tree else _UNKNOWN
        return found


class Scopes:
    """What each SELECT of a query reads."""

    def __init__(self, parts: Iterable[Placed], readable: Readable) -> None:
        self._readable = readable
        self._named: dict[int, dict[str, exp.Expr]] = {}  # by part: the queries of WITH that it sees
        self._sources = defaultdict[tuple[int, str], list[exp.Expr]](list)  # by SELECT and name; "" has all
        self._having: dict[tuple[int, str, str], dict[str | None, str]] = {}
        self._found: dict[int, Columns] = {}
        for node, places in parts:
            self._named[id(node)] = self._seen_by(node)
            is_read = isinstance(node, exp.Table) or isinstance(node.parent, exp.From | exp.Join) or _alias(node)
            is_source = is_read and isinstance(node, exp.Table | exp.Subquery | exp.UDTF)
            if is_source and places and places[0].clause in SOURCES:
                for name in {"", _source_name(node)}:
                    self._sources[id(places[0].select), name].append(node)
                if any(join.kind in ("SEMI", "ANTI") for join in places[0].select.args.get("joins") or ()):
                    self._found[id(node)] = _UNKNOWN  # only ON sees both sides of such a join

    def _seen_by(self, node: exp.Expr) -> dict[str, exp.Expr]:
        """A query of WITH sees those before it, and with RECURSIVE itself."""
        if isinstance(node, exp.With) and node.parent:
            return self._named.get(id(node.parent.parent), {})
        seen, new = self._named.get(id(node.parent), {}), getattr(node.args.get("with_"), "expressions", ())
        if isinstance(node.parent, exp.With):
            new = node.parent.expressions[: (node.index or 0) + node.parent.recursive]
        return seen | {_alias(one): one for one in new} if new else seen

    def resolved(self, parts: Iterable[Placed]) -> Iterator[Resolved]:
        """The columns among these. Each comes once for every SELECT that may have it, up to one that surely does."""
        results: dict[int, Columns] = {}  # by SELECT
        for node, places in parts:
            if not (isinstance(node, exp.Column) and isinstance(node.this, exp.Identifier)):
                continue
            name, table, is_sure = name_of(node.this), _part(node, "table"), True
            for depth, place in enumerate(places):
                if depth and place.clause in SOURCES:
                    continue
                having = self._sources_of_names(place.select, table, _part(node, "db"))
                source = having.get(name)
                if source is None and not table and place.clause in AFTER_RESULT:
                    if id(place.select) not in results:
                        results[id(place.select)] = _names(place.select)
                    source = "" if name in results[id(place.select)] else None
                if source is not None:
                    yield Resolved(node, source, places[:depth], place, is_sure)
                    break
                if None in having or (table and having):
                    yield Resolved(node, table or having[None], places[:depth], place, is_sure)
                    is_sure = False

    def sources(self, select: exp.Select, name: str) -> Sequence[exp.Expr]:
        """The tables and subqueries that it reads under this name; all of them for no name."""
        return self._sources[id(select), name]

    def query_of(self, table: exp.Table) -> exp.Expr | None:
        """The query of a WITH that has its name."""
        return None if table.db else self._named[id(table)].get(_part(table, "this"))

    def _sources_of_names(self, select: exp.Select, table: str, database: str = "") -> dict[str | None, str]:
        """For the columns that a SELECT reads of this table, or of all."""
        if (key := (id(select), table, database)) not in self._having:
            sources = (one for one in self._sources[key[:2]] if not database or _part(one, "db") in ("", database))
            self._having[key] = {name: _source_name(one) for one in sources for name in self.columns(one)}
        return self._having[key]

    def columns(self, source: exp.Expr) -> Columns:
        """Of a table or a query. An alias names all of them or none: the engine takes no other."""
        if id(source) not in self._found:
            self._found[id(source)] = _UNKNOWN  # for a query that names itself
            alias = source.args.get("alias")
            given = alias.columns if isinstance(alias, exp.TableAlias) else ()
            self._found[id(source)] = set(map(name_of, given)) if given else self._read_by(source)
        return self._found[id(source)]

    def _read_by(self, source: exp.Expr) -> Columns:
        while isinstance(source, exp.SetOperation) and not source.args.get("by_name"):
            source = source.this
        if isinstance(source, exp.Values):
            return {f"column{number}" for number, _ in enumerate(source.expressions[0].expressions, 1)}
        if isinstance(source, exp.Table) and (name := _part(source, "this")):
            named = self.query_of(source)
            return self.columns(named) if named else self._readable.columns(_part(source, "db"), name)
        if isinstance(source, exp.Subquery | exp.CTE | exp.Lateral) and isinstance(source.this, exp.Query):
            return self.columns(source.this)
        if not isinstance(source, exp.Select):
            return _UNKNOWN
        tables = {_part(one, "table") for one in source.expressions if _is_plain_star(one)}
        return _names(source).union(*(self._sources_of_names(source, table) for table in tables))


def _is_plain_star(column: exp.Expr) -> bool:
    """It has no EXCLUDE or the like."""
    star = column.this if isinstance(column, exp.Column) else column
    return isinstance(star, exp.Star) and not any(star.args.values())


def _part(node: exp.Expr, key: str) -> str:
    """One part of its name, or nothing."""
    return name_of(part) if isinstance(part := node.args.get(key), exp.Identifier) else ""


def _source_name(source: exp.Expr) -> str:
    return _alias(source) or _part(source, "this")


def _alias(node: exp.Expr) -> str:
    alias = node.args.get("alias")
    return name_of(alias.this) if isinstance(alias, exp.TableAlias) and alias.this else ""


def _names(select: exp.Select) -> set[str | None]:
    """Of the columns of its result, but for those of a plain star. None is for those that the engine names."""
    columns = (one for one in select.expressions if not _is_plain_star(one))
    return {_part(one, "alias") or _alias(one) or _part(one.unnest(), "this") or None for one in columns}

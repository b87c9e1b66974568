"""Which SELECT a column belongs to. One that a subquery takes from a query around it is an outer reference."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from sqlglot import exp

from groundwork.core.table import Table
from metasrv_frontend.core.sql.nodes import name_of

SOURCES = ("from_", "joins", "with_")  # a subquery in these clauses does not see the tables beside it
Columns = Collection[str] | None  # None: they are not known, as those of a view


class Place(NamedTuple):
    """A clause of a SELECT, by its key in the tree; or "on" or "lateral" within a join."""

    select: exp.Select
    clause: str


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
            inner = places
            if isinstance(node, exp.Select):
                inner = (Place(node, child.arg_key or ""), *places)
            elif places and isinstance(node, exp.Lateral):
                inner = (places[0]._replace(clause="lateral"), *places[1:])
            elif places and child.arg_key == "on" and isinstance(node, exp.Join):
                inner = (places[0]._replace(clause="on"), *places[1:])
            waiting.append(Placed(child, inner))


def resolved(parts: Collection[Placed], tables: Iterable[Table]) -> Iterator[Resolved]:
    """The columns among them. One without a table's name is of the nearest source that may have it."""
    known: dict[str, Columns] = {table.name: {one.name for one in table.schema.columns} for table in tables}
    known |= {_alias(node): _columns(node, {}) for node, _ in parts if isinstance(node, exp.CTE)}
    sources = defaultdict[int, dict[str, Columns]](dict)
    for node, places in parts:
        is_source = isinstance(node, exp.Table) or node.args.get("alias") or node.arg_key == "this"
        if places and is_source and isinstance(node, exp.Table | exp.Subquery | exp.UDTF):
            named = name_of(node.this) if isinstance(node.this, exp.Identifier) else ""
            if places[0].clause in SOURCES and not isinstance(node.parent, exp.CTE):
                sources[id(places[0].select)][_alias(node) or named] = _columns(node, known)
    for node, places in parts:
        if isinstance(node, exp.Column) and isinstance(node.this, exp.Identifier):
            for depth, place in enumerate(places):
                if depth and place.clause in SOURCES:
                    continue
                if (source := _source(node, place, sources[id(place.select)])) is not None:
                    yield Resolved(node, source, places[:depth], place)
                    break


def _source(column: exp.Column, place: Place, sources: Mapping[str, Columns]) -> str | None:
    if column.table:
        return table if (table := name_of(column.args["table"])) in sources else None
    name = name_of(column.this)
    found = next((source for source, columns in sources.items() if columns is None or name in columns), None)
    is_result = place.clause in ("group", "having", "order") and column.name in place.select.named_selects
    return "" if found is None and is_result else found


def _alias(node: exp.Expr) -> str:
    alias = node.args.get("alias")
    return name_of(alias.this) if isinstance(alias, exp.TableAlias) and alias.this else ""


def _columns(source: exp.Expr, known: Mapping[str, Columns]) -> Columns:
    alias = source.args.get("alias")
    if isinstance(alias, exp.TableAlias) and alias.columns:
        return None  # it may rename only the first ones
    if isinstance(source.this, exp.Identifier):
        return known.get(name_of(source.this))
    query = source.this.unnest() if isinstance(source.this, exp.Expr) else None
    if not isinstance(query, exp.Select) or query.is_star:
        return None
    names = (one.args.get("alias") or one.this for one in query.expressions)
    return {name_of(name) for name in names if isinstance(name, exp.Identifier)}

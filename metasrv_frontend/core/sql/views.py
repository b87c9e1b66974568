"""The query of a view, as it is kept: its names mean the same whoever reads the view, and from wherever."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import ClassVar

from sqlglot import exp, parse_one
from sqlglot.dialects.postgres import Postgres
from sqlglot.errors import OptimizeError, SqlglotError
from sqlglot.optimizer.normalize_identifiers import normalize_identifiers
from sqlglot.optimizer.scope import Scope, traverse_scope
from sqlglot.parsers.postgres import PostgresParser

from groundwork.core.database import VIEW_CHARS_MAX
from groundwork.core.table import Table
from metasrv_frontend.core.sql.errors import BadValue, SqlSyntax, Unsupported, in_one_line
from metasrv_frontend.core.sql.parts import BoundedParser
from metasrv_frontend.core.sql.quoting import quoted

Known = Mapping[tuple[str, str], Table]  # by database and name


class _Queries(Postgres):
    """PostgreSQL's, with names also in `...`."""

    class Tokenizer(Postgres.Tokenizer):
        IDENTIFIERS: ClassVar = ['"', "`"]

    class Parser(BoundedParser, PostgresParser):
        """PostgreSQL's, which gives up after too many steps."""


def with_databases(query: str, database: str, tables: Iterable[Table] = ()) -> str:
    """The same query, in which each table that names no database is of this one. Raises SqlSyntax.

    In a subquery, a column of one of `tables` names its table. Else it would mean a column of the outer query once it
    is renamed, or the other way round once the inner table gets one of that name.
    """
    try:
        scopes = traverse_scope(normalize_identifiers(parse_one(query, dialect=_Queries), dialect=_Queries))
        shifts = any(_has_all_columns(one) for scope in scopes for one in scope.sources.values() if _is_renamed(one))
        places = dict(_owners(scopes, {(table.database, table.name): table for table in tables}, database))
    except (SqlglotError, ValueError, RecursionError) as error:
        raise SqlSyntax(f"the query of the view cannot be read: {in_one_line(error)}") from error
    if shifts:
        raise Unsupported("a view cannot give names to all columns of a table by their places: name each one")
    places |= {
        table.this.meta["start"]: quoted(database)
        for scope in scopes
        for table in scope.sources.values()
        if isinstance(table, exp.Table) and not table.db and isinstance(table.this, exp.Identifier)
    }
    for place in sorted(places, reverse=True):
        query = f"{query[:place]}{places[place]}.{query[place:]}"
    return query


def _owners(scopes: list[Scope], known: Known, database: str) -> Iterator[tuple[int, str]]:
    """Where a column of a subquery stands alone, and the name of its table, in quotes."""
    for scope in filter(_is_in_a_subquery, scopes):
        for column in scope.find_all(exp.Column):
            if column.table or isinstance(column.parent, exp.Star) or "start" not in column.this.meta:
                continue
            if source := _source_of(column.name, scope, known, database):
                yield column.this.meta["start"], source


def _is_in_a_subquery(scope: Scope | None) -> bool:
    return scope is not None and (scope.is_subquery or _is_in_a_subquery(scope.parent))


def _source_of(name: str, inner: Scope, known: Known, database: str) -> str:
    """What the query calls the table whose column that is; "" where it is not sure that it is one of a table."""
    scopes, nearer = list(_outwards(inner)), set[str]()
    for depth, scope in enumerate(scopes, start=1):
        sources = _tables_of(scope)
        if sources is None or any(one.alias == name for one in scope.expression.expressions):
            return ""
        tables = [known.get((source.db or database, source.name)) for source in sources]
        if None in tables:
            return ""
        having = [one for one, table in zip(sources, tables, strict=True) if table and table.schema.column(name)]
        if having:
            source, called = having[0], having[0].alias_or_name
            if len(having) > 1 or called in nearer:
                return ""
            is_twice = not source.alias and any(called in outer.sources for outer in scopes[depth:])
            return f"{quoted(source.db or database)}.{quoted(called)}" if is_twice else quoted(called)
        nearer.update(scope.sources)
    return ""


def _outwards(scope: Scope | None) -> Iterator[Scope]:
    """Those in which a column is looked for, one after the other."""
    while scope is not None:
        yield scope
        while scope.is_set_operation and scope.parent is not None:
            scope = scope.parent
        scope = scope.parent if scope.is_subquery else None


def _tables_of(scope: Scope) -> list[exp.Table] | None:
    """What it reads; None unless these are only tables, each under a name of its own, and with all of its columns."""
    select = scope.expression
    if not isinstance(select, exp.Select) or any(join.is_semi_or_anti_join for join in select.args.get("joins", ())):
        return None
    try:
        sources = [source for _, source in scope.selected_sources.values()]
    except OptimizeError:  # two have one name
        return None
    tables = [source for source in sources if isinstance(source, exp.Table)]
    return tables if len(tables) == len(sources) else None


def check_view(query: str, columns: Iterable[str]) -> None:
    """Raises BadValue for one that cannot be kept."""
    if len(query) > VIEW_CHARS_MAX:
        raise BadValue(f"the query of the view has {len(query):,} characters, of at most {VIEW_CHARS_MAX:,}")
    if twice := next((name for name, count in Counter(columns).items() if count > 1), None):
        raise BadValue(f"the view would have two columns named {twice!r}: give one another name with AS")


def _is_renamed(source: exp.Table | Scope) -> bool:
    """Whether its columns get names by their places."""
    return bool(source.outer_columns if isinstance(source, Scope) else source.alias_column_names)


def _has_all_columns(source: exp.Table | Scope) -> bool:
    """Whether they are those of a table, which may change."""
    if not isinstance(source, Scope):
        return isinstance(source.this, exp.Identifier)
    return source.expression.is_star and any(_has_all_columns(inner) for _, inner in source.selected_sources.values())


def with_columns(query: str, names: tuple[str, ...]) -> str:
    """The same query, with other names for its columns, if any are given."""
    if not names:
        return query
    # A line of its own, so that a comment at the end of the query ends there.
    return f"WITH named ({', '.join(map(quoted, names))}) AS ({query}\n) SELECT * FROM named"  # noqa: S608  # it only reads

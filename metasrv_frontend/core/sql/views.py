"""The query of a view, as it is kept: its names mean the same whoever reads the view, and from wherever."""

from typing import ClassVar

from sqlglot import exp, parse_one
from sqlglot.dialects.postgres import Postgres
from sqlglot.errors import SqlglotError
from sqlglot.optimizer.normalize_identifiers import normalize_identifiers
from sqlglot.optimizer.scope import Scope, traverse_scope
from sqlglot.parsers.postgres import PostgresParser

from metasrv_frontend.core.sql.errors import SqlSyntax, Unsupported, in_one_line
from metasrv_frontend.core.sql.parts import BoundedParser
from metasrv_frontend.core.sql.quoting import quoted


class _Queries(Postgres):
    """PostgreSQL's, with names also in `...`."""

    class Tokenizer(Postgres.Tokenizer):
        IDENTIFIERS: ClassVar = ['"', "`"]

    class Parser(BoundedParser, PostgresParser):
        """PostgreSQL's, which gives up after too many steps."""


def with_databases(query: str, database: str) -> str:
    """The same query, in which each table that names no database is of this one. Raises SqlSyntax."""
    try:
        scopes = traverse_scope(normalize_identifiers(parse_one(query, dialect=_Queries), dialect=_Queries))
        shifts = any(_has_all_columns(one) for scope in scopes for one in scope.sources.values() if _is_renamed(one))
    except (SqlglotError, ValueError, RecursionError) as error:
        raise SqlSyntax(f"the query of the view cannot be read: {in_one_line(error)}") from error
    if shifts:
        raise Unsupported("a view cannot give names to all columns of a table by their places: name each one")
    places = {
        table.this.meta["start"]
        for scope in scopes
        for table in scope.sources.values()
        if isinstance(table, exp.Table) and not table.db and isinstance(table.this, exp.Identifier)
    }
    for place in sorted(places, reverse=True):
        query = f"{query[:place]}{quoted(database)}.{query[place:]}"
    return query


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

"""The query of a view, as it is kept: its names mean the same whoever reads the view, and from wherever."""

from typing import ClassVar

from sqlglot import exp, parse_one
from sqlglot.dialects.postgres import Postgres
from sqlglot.errors import SqlglotError
from sqlglot.optimizer.normalize_identifiers import normalize_identifiers
from sqlglot.optimizer.scope import traverse_scope
from sqlglot.parsers.postgres import PostgresParser

from metasrv_frontend.core.sql.errors import SqlSyntax, Unsupported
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
        tree = normalize_identifiers(parse_one(query, dialect=_Queries), dialect=_Queries)
        scopes = traverse_scope(tree)
    except (SqlglotError, ValueError, RecursionError) as error:
        raise SqlSyntax(f"the query of the view cannot be read: {' '.join(str(error).split())}") from error
    if any(cte.alias_column_names and cte.this.is_star for cte in tree.find_all(exp.CTE)):
        raise Unsupported("a view cannot give names to the columns of *, which change with the table: name each one")
    places = {
        table.this.meta["start"]
        for scope in scopes
        for table in scope.sources.values()
        if isinstance(table, exp.Table) and not table.db and isinstance(table.this, exp.Identifier)
    }
    for place in sorted(places, reverse=True):
        query = f"{query[:place]}{quoted(database)}.{query[place:]}"
    return query


def with_columns(query: str, names: tuple[str, ...]) -> str:
    """The same query, with other names for its columns, if any are given."""
    if not names:
        return query
    # A line of its own, so that a comment at the end of the query ends there.
    return f"WITH named ({', '.join(map(quoted, names))}) AS ({query}\n) SELECT * FROM named"  # noqa: S608  # it only reads

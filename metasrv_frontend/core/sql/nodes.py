"""What our dialect adds to sqlglot's syntax tree, and how names are read off the tree."""

from collections.abc import Iterable
from typing import ClassVar

from sqlglot import exp

from metasrv_frontend.core.session import CATALOG, TableName
from metasrv_frontend.core.sql.errors import SqlSyntax
from metasrv_frontend.core.sql.quoting import folded


class TimeIndex(exp.Expression):
    """TIME INDEX behind a column, or by itself with the column's name."""

    arg_types: ClassVar = {"expressions": False}


class SearchIndex(exp.Expression):
    """INVERTED INDEX, SKIPPING INDEX or FULLTEXT INDEX behind a column."""


class Partition(exp.Expression):
    """PARTITION BY HASH (expressions) PARTITIONS this, or PARTITION ON COLUMNS (expressions) (ranges)."""

    arg_types: ClassVar = {"expressions": True, "this": False, "ranges": False}


class Options(exp.Expression):
    """WITH (name = value, ...), as pairs of text."""

    arg_types: ClassVar = {"pairs": True}


class Source(exp.Expression):
    """A part of the statement as it stands there, and what the parser made of it."""

    arg_types: ClassVar = {"this": True, "tree": False}


def name_of(identifier: exp.Expr) -> str:
    """Lower case unless quoted. Raises SqlSyntax for a variable, as psql sends `:old` where that is not set."""
    if isinstance(identifier, exp.Parameter | exp.Placeholder):
        written, parent = identifier.sql(), identifier.parent
        if isinstance(parent, exp.Alias | exp.TableAlias) or (isinstance(parent, exp.Column) and parent.table):
            return folded(written)  # no variable can stand there, and to the engine `@timestamp` is a name
        raise SqlSyntax(f'{written} is a variable: write a name in its place, or "{written}" if it is one')
    return identifier.name if identifier.args.get("quoted") else folded(identifier.name)


def table_of(table: exp.Expr) -> TableName:
    """Of one, two or three parts. Raises SqlSyntax."""
    parts = [name_of(part) for part in table.parts] if isinstance(table, exp.Table) else []
    more = any(value for clause, value in table.args.items() if clause not in ("this", "db", "catalog"))
    if more or "" in parts or not 1 <= len(parts) <= 3 or (len(parts) == 3 and parts[0] != CATALOG):
        raise SqlSyntax(f"{table.sql()}: a table's name is NAME, DATABASE.NAME or {CATALOG}.DATABASE.NAME")
    return TableName(parts[-2] if len(parts) > 1 else "", parts[-1])


def database_of(named: exp.Expr) -> str:
    """Of one part, or of two with the catalog first. Raises SqlSyntax."""
    before, name = table_of(named)
    if before not in ("", CATALOG):
        raise SqlSyntax(f'{named.sql()}: a name with a dot in it has quotes, as in "{before}.{name}"')
    return name


def options_of(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """By their names. Raises SqlSyntax where one has two values."""
    found: dict[str, str] = {}
    for name, value in pairs:
        if found.setdefault(name, value) != value:
            raise SqlSyntax(f"the option {name!r} stands there twice, with different values")
    return found

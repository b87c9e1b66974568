"""The statement that makes a table again, for SHOW CREATE TABLE."""

from collections.abc import Mapping, Sequence

from groundwork.core.database import Database, View
from groundwork.core.table import Column, ColumnRole, Table
from metasrv_frontend.core.session import STORED, TableName
from metasrv_frontend.core.sql.quoting import literal, quoted
from metasrv_frontend.core.sql.ranges import range_texts
from metasrv_frontend.core.sql.types import type_text


def create_statement(table: Table) -> str:
    """CREATE TABLE with all that the table is made of; its database is left to the session."""
    lines = [_column(column) for column in table.schema.columns]
    lines.append(f"TIME INDEX ({quoted(table.schema.time.name)})")
    if table.schema.tags:
        lines.append(f"PRIMARY KEY ({', '.join(quoted(tag.name) for tag in table.schema.tags)})")
    body = ",\n  ".join(lines)
    parts = [f"CREATE TABLE IF NOT EXISTS {quoted(table.name)} (\n  {body}\n)"]
    names = ", ".join(map(quoted, table.partitioned_by))
    if table.ranges is not None:
        ranges = ",\n  ".join(range_texts(table))
        parts.append(f"PARTITION ON COLUMNS ({names}) (\n  {ranges}\n)")
    elif table.partitions > 1:
        parts.append(f"PARTITION BY HASH ({names}) PARTITIONS {table.partitions}")
    options = {
        "merge_mode": table.schema.merge_mode if table.schema.merge_mode != "last_row" else "",
        "ttl": _ttl(table.ttl_ms) if table.own_ttl else "",
        "comment": table.comment,
    }
    return "\n".join([*parts, *_with(options)])


def database_statement(database: Database) -> str:
    """CREATE DATABASE, for SHOW."""
    options = {"ttl": _ttl(database.ttl_ms) if database.ttl_ms else ""}
    return "\n".join([f"CREATE DATABASE IF NOT EXISTS {quoted(database.name)}", *_with(options)])


def _ttl(ttl_ms: int) -> str:
    return f"{ttl_ms}ms" if ttl_ms else "forever"


def _with(options: Mapping[str, str]) -> list[str]:
    written = ", ".join(f"{name} = {literal(value)}" for name, value in options.items() if value)
    return [f"WITH ({written})"] if written else []


def view_statement(view: View) -> str:
    """CREATE VIEW, for SHOW."""
    return f"CREATE OR REPLACE VIEW {quoted(view.name)} AS\n{view.query}"


def select_of(table: TableName, columns: Sequence[str]) -> str:
    """All rows of a table, with these columns or all."""
    chosen = ", ".join(map(quoted, columns)) or "*"
    return f"SELECT {chosen} FROM {'.'.join(quoted(part) for part in table if part)}"  # noqa: S608  # it only reads


def keys_query(table: Table, where: str) -> str:
    """The key and time of each stored row that a condition fits, or of all."""
    keys = ", ".join(quoted(column.name) for column in (*table.schema.tags, table.schema.time))
    condition = f" WHERE {where}" if where else ""
    name = f"{STORED}.{quoted(table.database)}.{quoted(table.name)}"
    return f"SELECT {keys} FROM {name}{condition}"  # noqa: S608  # it only reads


def _column(column: Column) -> str:
    parts = [quoted(column.name), type_text(column.type)]
    if not column.nullable or column.role is ColumnRole.TIME:
        parts.append("NOT NULL")
    if column.default:
        parts.append(f"DEFAULT {column.default}")
    if column.comment:
        parts.append(f"COMMENT {literal(column.comment)}")
    return " ".join(parts)

"""CREATE TABLE: from what sqlglot's parser understood to columns that a table can have."""

import functools
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, cast, get_args

from msgspec.structs import replace
from sqlglot import exp

from groundwork.core.ranges import Ranges
from groundwork.core.table import (
    PARTITIONS_MAX,
    TIME_UNITS_NS,
    Column,
    ColumnRole,
    MergeMode,
    check_columns,
    check_new_columns,
    check_partitions,
)  # fmt: skip
from metasrv_frontend.core.sql.errors import BadValue, NoColumn, SqlSyntax, Unsupported
from metasrv_frontend.core.sql.nodes import (
    Options,
    Partition,
    SearchIndex,
    Source,
    TimeIndex,
    database_of,
    name_of,
    options_of,
    table_of,
)
from metasrv_frontend.core.sql.ranges import ranges_of
from metasrv_frontend.core.sql.statements import CreateAs, CreateDatabase, CreateTable
from metasrv_frontend.core.sql.types import column_type
from metasrv_frontend.core.sql.values import default_text

TTL_MS_MAX = 1 << 53
_IN_POSTGRES = {"FLOAT": "double", "TIMESTAMP": "timestamp(6)"}  # in GreptimeDB, 32 bits and milliseconds
_SPAN = re.compile(r"(\d{1,18}) ?([A-Za-z]+) ?")
_SPANS_MS = {
    **dict.fromkeys(("ms", "msec", "millisecond", "milliseconds"), 1),
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1_000),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60_000),
    **dict.fromkeys(("h", "hr", "hour", "hours"), 3_600_000),
    **dict.fromkeys(("d", "day", "days"), 86_400_000),
    **dict.fromkeys(("w", "week", "weeks"), 7 * 86_400_000),
    **dict.fromkeys(("M", "month", "months"), 2_630_016_000),  # 30.44 days
    **dict.fromkeys(("y", "year", "years"), 31_557_600_000),  # 365.25 days
}


class _Keys(NamedTuple):
    """Columns that are named as keys, behind their type or in a clause of their own."""

    primary: list[str]
    time: list[str]


def create_as(create: exp.Create) -> CreateAs:
    """CREATE TABLE ... AS SELECT. Raises SqlSyntax."""
    name = create.this.this if isinstance(create.this, exp.Schema) else create.this
    of_query = functools.partial(create_table, create)
    return CreateAs(table_of(name), bool(create.args.get("exists")), create.expression.name, of_query)


def create_table(create: exp.Create, found: Sequence[Column] = ()) -> CreateTable:
    """The statement, checked; where it has no columns of its own it gets those found. Raises SqlSyntax, BadInput."""
    schema = create.this
    if found and isinstance(schema, exp.Table):
        schema = exp.Schema(this=schema)
    if not isinstance(schema, exp.Schema):
        raise SqlSyntax("expected the columns of the table, in brackets")
    if not schema.find(TimeIndex):  # GreptimeDB demands one, so this was written for PostgreSQL
        schema = schema.transform(_as_in_postgres)
    columns = _columns(schema.expressions, found)
    properties = create.args.get("properties")
    clauses = properties.expressions if properties else []
    options = _options(clauses)
    names, partitions, ranges = _partition(clauses, columns)
    return CreateTable(
        table_of(schema.this), columns, names, partitions, ranges, bool(create.args.get("exists")),
        merge_mode(options.get("merge_mode", "last_row")), ttl_ms(options["ttl"]) if "ttl" in options else None,
        options.get("comment", ""),
    )  # fmt: skip


def _as_in_postgres(node: exp.Expr) -> exp.Expr:
    kind = _IN_POSTGRES.get(node.meta.get("last_word", ""))
    return exp.DataType.build(kind) if kind else node


def _columns(parts: Iterable[exp.Expr], of_query: Sequence[Column]) -> tuple[Column, ...]:
    keys = _Keys([], [])
    columns: dict[str, Column] = {}
    for part in (one for given in parts for one in _without_name(given)):
        if isinstance(part, exp.PrimaryKey):
            keys.primary.extend(name_of(name) for name in part.expressions)
        elif isinstance(part, TimeIndex):
            keys.time.extend(name_of(name) for name in part.expressions)
        elif isinstance(part, exp.ColumnDef) and isinstance(part.args.get("kind"), exp.DataType):
            _add(columns, _column(part, keys))
        elif isinstance(part, exp.Func):
            raise Unsupported(f"{part.name.upper()} in CREATE TABLE is not supported")
        else:
            raise SqlSyntax(f"expected a type behind column {part.name!r}")
    if not columns:
        for column in of_query:
            _add(columns, column)
        _default_keys(of_query, keys)
    time = _time(columns, keys)
    found = tuple(_with_role(column, time, keys) for column in columns.values())
    check_columns(found)
    check_new_columns(found)
    return found


def _without_name(part: exp.Expr) -> Sequence[exp.Expr]:
    """Tools write CONSTRAINT name PRIMARY KEY (...). That name is not kept."""
    if not isinstance(part, exp.Constraint):
        return [part]
    if not part.expressions or not all(isinstance(one, exp.PrimaryKey) for one in part.expressions):
        raise Unsupported(f"the constraint {part.name!r} is not supported: only a PRIMARY KEY is")
    return part.expressions


def _add(columns: dict[str, Column], column: Column) -> None:
    if column.name in columns:
        raise SqlSyntax(f"column {column.name!r} is named twice")
    columns[column.name] = column


def _default_keys(columns: Sequence[Column], keys: _Keys) -> None:
    """Of a table made from a query: its only time, and all its texts."""
    times = [column.name for column in columns if column.type in TIME_UNITS_NS]
    if len(times) == 1:
        keys.time.extend(times)
    if not keys.primary:
        keys.primary.extend(column.name for column in columns if column.type == "string")


def added_columns(parts: Iterable[exp.Expr]) -> tuple[Column, ...]:
    """Of ALTER TABLE ... ADD COLUMN: fields, and tags where they say PRIMARY KEY. Raises SqlSyntax, BadInput."""
    keys = _Keys([], [])
    found = []
    for part in parts:
        if not isinstance(part, exp.ColumnDef) or not isinstance(part.args.get("kind"), exp.DataType):
            raise SqlSyntax(f"expected a type behind column {part.name!r}")
        found.append(_column(part, keys))
    if keys.time:
        raise BadValue("the time index of a table is that with which it was made")
    for column in found:
        if not column.nullable:
            why = "the rows that are there already have null in it, also with a DEFAULT"
            raise BadValue(f"column {column.name!r}: {why}: leave out NOT NULL")
    check_new_columns(found)
    return tuple(_with_role(column, "", keys) for column in found)


def _time(columns: dict[str, Column], keys: _Keys) -> str:
    """The time index: also the one time in a primary key, which means the same."""
    for name in (*keys.primary, *keys.time):
        if name not in columns:
            raise NoColumn(f"there is no column {name!r}")
    times = set(keys.time) or {name for name in keys.primary if columns[name].type in TIME_UNITS_NS}
    if len(times) == 1:
        return times.pop()
    fitting = next((c.name for c in columns.values() if c.type in TIME_UNITS_NS), "ts")
    raise SqlSyntax(
        f"name exactly one TIME INDEX, the time of a row, as in: {fitting} TIMESTAMP TIME INDEX; PRIMARY KEY names "
        "what tells rows of the same time apart"
    )


def _with_role(column: Column, time: str, keys: _Keys) -> Column:
    if column.name == time:
        return replace(column, role=ColumnRole.TIME, nullable=True)
    return replace(column, role=ColumnRole.TAG) if column.name in keys.primary else column


def _column(part: exp.ColumnDef, keys: _Keys) -> Column:
    if not isinstance(part.this, exp.Identifier):
        raise SqlSyntax(f"{part.this.sql()} is no name of a column")
    name = name_of(part.this)
    if part.args.get("position"):
        raise Unsupported(f"column {name!r}: FIRST and AFTER are not supported: a new column is the last one")
    nullable, default, comment = True, "", ""
    kind = column_type(part.args["kind"])
    for constraint in part.args.get("constraints") or ():
        match constraint.args.get("kind"):
            case exp.PrimaryKeyColumnConstraint():
                keys.primary.append(name)
            case TimeIndex():
                keys.time.append(name)
            case exp.NotNullColumnConstraint() as found:
                nullable = bool(found.args.get("allow_null"))
            case exp.DefaultColumnConstraint(this=Source() as source):
                default = default_text(source, name, kind)
            case exp.CommentColumnConstraint() as found:
                comment = found.name
            case SearchIndex():
                pass  # it would make some queries quicker, and change no answer
            case found:
                raise Unsupported(f"column {name!r}: {found.sql() if found else constraint.sql()} is not supported")
    return Column(name, kind, ColumnRole.FIELD, nullable=nullable, default=default, comment=comment)


def create_database(create: exp.Create) -> CreateDatabase:
    """CREATE DATABASE, checked. Raises Unsupported, BadValue."""
    if create.expression:
        raise Unsupported("CREATE DATABASE ... AS is not supported")
    properties = create.args.get("properties")
    options = _options(properties.expressions if properties else [], ("ttl",))
    return CreateDatabase(database_of(create.this), bool(create.args.get("exists")), ttl_ms(options.get("ttl", "")))


def _options(clauses: Iterable[exp.Expr], known: tuple[str, ...] = ("ttl", "merge_mode", "comment")) -> dict[str, str]:
    """All that are given, a comment among them. Raises Unsupported for one that there is not."""
    pairs = []
    for clause in clauses:
        if isinstance(clause, Options):
            pairs += clause.args["pairs"]
        elif isinstance(clause, exp.SchemaCommentProperty):
            pairs.append(("comment", clause.name))
        elif not isinstance(clause, exp.EngineProperty | Partition):  # there is one engine, whatever its name
            raise Unsupported(f"{clause.sql()} is not supported for a table")
    found = options_of(pairs)
    check_options(found, known)
    return found


def check_options(options: Mapping[str, str], known: tuple[str, ...]) -> None:
    """Raise Unsupported for an option that there is not."""
    if options.get("append_mode", "false").lower() != "false":
        raise Unsupported(
            "append_mode is not supported: writes are repeated through a failover, and a row without a key would be "
            "there twice. Leave it out, and name what tells rows apart in PRIMARY KEY"
        )
    for name in options:
        if name not in (*known, "append_mode"):
            raise Unsupported(f"there is no option {name!r}; there are {', '.join(known)}")


def merge_mode(text: str) -> MergeMode:
    """Of an option. Raises BadValue."""
    if text.lower() not in get_args(MergeMode):
        raise BadValue(f"merge_mode {text!r} is not one of {', '.join(get_args(MergeMode))}")
    return cast(MergeMode, text.lower())


def ttl_ms(text: str) -> int:
    """How long rows are kept, 0 for ever. Raises BadValue."""
    return 0 if text.lower() in ("", "0", "0s", "forever") else span_ms(text, "ttl ", "'7d', '12 hours' or 'forever'")


def span_ms(text: str, what: str = "", like: str = "'5m' or '12 hours'") -> int:
    """A length of time: `7d`, `1 day 12 hours`. Raises BadValue."""
    total = at = 0
    for part in _SPAN.finditer(text):
        unit = part[2] if part[2] == "M" else part[2].lower()  # as in GreptimeDB, where `m` is a minute and `M` a month
        if part.start() != at or unit not in _SPANS_MS:
            break
        total += int(part[1]) * _SPANS_MS[unit]
        at = part.end()
    if at < len(text) or not 0 < total <= TTL_MS_MAX:
        raise BadValue(f"{what}{text!r} is no length of time: write one like {like}")
    return total


def _partition(clauses: Iterable[exp.Expr], columns: tuple[Column, ...]) -> tuple[tuple[str, ...], int, Ranges | None]:
    """The columns by which rows are distributed, over how many regions, and which ranges of them these are."""
    found = [clause for clause in clauses if isinstance(clause, Partition)]
    if not found:
        return (), 1, None
    if len(found) > 1:
        raise SqlSyntax("PARTITION stands there twice")
    names = tuple(name_of(name) for name in found[0].expressions)
    tags = {column.name for column in columns if column.role is ColumnRole.TAG}
    for name in names:
        if all(name != column.name for column in columns):
            raise NoColumn(f"there is no column {name!r}")
    if not names or not tags.issuperset(names):
        raise BadValue("PARTITION names columns of the primary key: they say in which region a row is")
    expressions = found[0].args.get("ranges")
    if expressions is not None:
        if not expressions:
            return names, 1, None
        check_partitions(len(expressions))
        ranges = ranges_of(expressions, [column for name in names for column in columns if column.name == name])
        return names, len(expressions), ranges
    number = found[0].name
    if not (number.isdecimal() and len(number) < 10 and 1 <= int(number) <= PARTITIONS_MAX):
        raise BadValue(f"PARTITIONS {number}: not 1 to {PARTITIONS_MAX}; some for each datanode are enough")
    return names, int(number), None

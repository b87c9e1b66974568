"""Arrow Flight SQL: its commands, statements with values, and what clients ask about the tables.

A frontend keeps nothing from one call to the next. What a client is given to keep, for a prepared statement or for a
result that it may fetch, says all that there is to know: so any frontend can go on with it.
"""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
from google.protobuf.any_pb2 import Any as Packed
from google.protobuf.message import DecodeError, Message

from groundwork.core.arrow import END_OF_STREAM, arrow_schema
from groundwork.core.errors import BadInput
from groundwork.core.table import ColumnRole
from groundwork.protos.flight.v1 import sql_pb2 as wire
from metasrv_frontend.core.information_schema import Known
from metasrv_frontend.core.postgres.parameters import bound, is_insert, literal, numbered, parameters
from metasrv_frontend.core.postgres.rows import kind_of
from metasrv_frontend.core.session import CATALOG
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.plain_inserts import head_of

INSERT_BYTES = 512 << 10  # of values that are sent for many rows, in one statement
LISTINGS = (
    wire.CommandGetSqlInfo, wire.CommandGetCatalogs, wire.CommandGetTableTypes, wire.CommandGetDbSchemas,
    wire.CommandGetTables, wire.CommandGetPrimaryKeys,
)  # fmt: skip
COMMANDS = {
    kind.DESCRIPTOR.full_name: kind
    for kind in (
        wire.CommandStatementQuery, wire.CommandStatementUpdate, wire.CommandPreparedStatementQuery,
        wire.CommandPreparedStatementUpdate, wire.ActionCreatePreparedStatementRequest, wire.TicketStatementQuery,
        *LISTINGS,
    )
}  # fmt: skip
# The server's name, whether it only reads, and that it has no transactions, by the numbers that Flight SQL gives them.
_INFOS: dict[int, tuple[str, str | bool | int]] = {
    0: ("string_value", "metasrv"), 3: ("bool_value", False), 8: ("int32_bitmask", 0)
}  # fmt: skip
_INFO_VALUES = {
    "string_value": pa.string(), "bool_value": pa.bool_(), "bigint_value": pa.int64(), "int32_bitmask": pa.int32(),
    "string_list": pa.list_(pa.string()), "int32_to_int32_list_map": pa.map_(pa.int32(), pa.list_(pa.int32())),
}  # fmt: skip


class Prepared(msgspec.Struct, frozen=True):
    """A statement with `$1`, `$2` in it, and rows of values for them, as SQL."""

    sql: str
    rows: list[list[str]] = []

    def texts(self) -> Iterator[str]:
        """What to run: one INSERT for many rows, else a statement for each."""
        head = head_of(self.sql)
        values = self.sql[head:].rstrip(" \r\n\t;")
        if not head or len(self.rows) < 2 or ";" in values:
            yield from (bound(self.sql, row) for row in self.rows or [[]])
            return
        found, size = [], 0
        for row in self.rows:
            found.append(bound(values, row) + "\n")  # a comment behind the values ends there
            size += len(found[-1])
            if size >= INSERT_BYTES:
                yield self.sql[:head] + ",".join(found)
                found, size = [], 0
        if found:
            yield self.sql[:head] + ",".join(found)


def prepared(sql: str) -> bytes:
    """What a client keeps of a statement. It may write `?` for the next value."""
    return msgspec.msgpack.encode(Prepared(numbered(sql)))


def kept(handle: bytes) -> Prepared:
    """The statement that a client has kept. Raises BadInput."""
    try:
        return msgspec.msgpack.decode(handle, type=Prepared)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BadInput("prepared_statement_handle", f"it was not made here: {error}") from error


def with_values(handle: bytes, rows: pa.Table) -> bytes:
    """The same statement with rows of values. Raises BadInput for a value that cannot be written as SQL."""
    statement = kept(handle)
    if rows.num_columns > (places := parameters(statement.sql)):
        raise BadInput("rows", f"each has {rows.num_columns} values, and the statement has places for {places}")
    plain = is_insert(statement.sql)
    columns = [_literals(column, plain) for column in rows.columns]
    return msgspec.msgpack.encode(Prepared(statement.sql, [list(row) for row in zip(*columns, strict=True)]))


def _literals(column: "pa.ChunkedArray[Any]", plain: bool) -> list[str]:
    if pa.types.is_timestamp(column.type):  # to the nanosecond, which Python's own times do not have
        texts = column.cast(pa.timestamp(column.type.unit)).cast(pa.string()).to_pylist()
        name, behind = ("TIMESTAMPTZ", "Z'") if column.type.tz else ("TIMESTAMP", "'")
        before = "'" if plain else f"{name} '"
        return ["NULL" if text is None else before + text + behind for text in texts]
    if pa.types.is_nested(column.type):
        raise BadInput("parameter", f"a value of type {column.type} cannot be sent")
    kind = kind_of(column.type).oid
    values = column.to_pylist()
    if any(isinstance(value, bytes) for value in values):
        raise BadInput("parameter", "bytes cannot be sent as a parameter")
    return [literal(None if value is None else str(value).encode(), kind, False, plain) for value in values]


def unpacked(body: bytes) -> Message:
    """The command in it. Raises BadInput, and Unsupported for one that is not answered here."""
    found = Packed()
    try:
        found.ParseFromString(body)
        kind = COMMANDS.get(found.type_url.rpartition("/")[2])
        if kind is None:
            raise Unsupported(f"the Flight SQL command {found.type_url.rpartition('.')[2] or 'without a name'}")
        return kind.FromString(found.value)
    except DecodeError as error:
        raise BadInput("command", f"it is none of Flight SQL: {error}") from error


def packed(message: Message) -> bytes:
    """As it travels."""
    found = Packed()
    found.Pack(message)
    return found.SerializeToString()


def framed(header: bytes, body: bytes) -> bytes:
    """One message of an Arrow stream, from the two parts in which Flight sends it."""
    padded = header + bytes(-len(header) % 8)
    return b"\xff\xff\xff\xff" + len(padded).to_bytes(4, "little") + padded + body


def rows_of(messages: Sequence[bytes]) -> pa.Table:
    """The rows that a client sent, after a look at every value. Raises BadInput."""
    try:
        found = pa.ipc.open_stream(b"".join((*messages, END_OF_STREAM))).read_all()
        found.validate(full=True)
    except (pa.ArrowException, UnicodeDecodeError, OSError, EOFError) as error:
        raise BadInput("rows", f"they are no Arrow stream: {error}") from error
    return found


def listing(command: Message, known: Known) -> pa.Table:
    """What a client asks about the tables, in columns that are as Flight SQL has them, nulls included."""
    match command:
        case wire.CommandGetSqlInfo():
            return _infos(set(command.info))
        case wire.CommandGetTableTypes():
            return _table([{"table_type": "TABLE"}], table_type=False)
        case wire.CommandGetCatalogs():
            return _table([{"catalog_name": CATALOG}], catalog_name=False)
        case wire.CommandGetPrimaryKeys():
            return _primary_keys(command, known)
    here = not command.HasField("catalog") or command.catalog == CATALOG  # type: ignore[attr-defined]  # the last two
    names = sorted(known.databases) if here else []
    rows = [{"catalog_name": CATALOG, "db_schema_name": name} for name in names]
    schemas = _like(_table(rows, catalog_name=True, db_schema_name=False), command, "db_schema")
    return _tables(schemas, command, known) if isinstance(command, wire.CommandGetTables) else schemas


def _table(rows: list[dict[str, Any]], **nullable: bool) -> pa.Table:
    """Texts, each with whether it may be null."""
    return pa.Table.from_pylist(rows, pa.schema([pa.field(n, pa.string(), null) for n, null in nullable.items()]))


def _like(found: pa.Table, command: Message, what: str) -> pa.Table:
    pattern = f"{what}_filter_pattern"
    if not command.HasField(pattern):
        return found
    return found.filter(
        pc.match_like(found[f"{what}_name" if what == "db_schema" else what], getattr(command, pattern))
    )


def _tables(schemas: pa.Table, command: wire.CommandGetTables, known: Known) -> pa.Table:
    databases = set(schemas["db_schema_name"].to_pylist())
    wanted = not command.table_types or "TABLE" in command.table_types
    tables = sorted((t for t in known.tables if wanted and t.database in databases), key=lambda t: (t.database, t.name))
    rows = [
        {"catalog_name": CATALOG, "db_schema_name": table.database, "table_name": table.name, "table_type": "TABLE"}
        for table in tables
    ]
    found = _table(rows, catalog_name=True, db_schema_name=True, table_name=False, table_type=False)
    if command.include_schema:
        schemas_of = [arrow_schema(table.schema).serialize().to_pybytes() for table in tables]
        field = pa.field("table_schema", pa.binary(), nullable=False)
        found = found.append_column(field, pa.array(schemas_of, pa.binary()))
    return _like(found, command, "table_name")


def _primary_keys(command: wire.CommandGetPrimaryKeys, known: Known) -> pa.Table:
    columns = [
        (table, column.name)
        for table in known.tables
        if table.name == command.table and command.db_schema in ("", table.database)
        for column in table.schema.columns
        if column.role is not ColumnRole.FIELD
    ]
    rows = [
        {
            "catalog_name": CATALOG, "db_schema_name": table.database, "table_name": table.name, "column_name": name,
            "key_name": f"{table.name}_pkey",
        }
        for table, name in columns
    ]  # fmt: skip
    found = _table(rows, catalog_name=True, db_schema_name=True, table_name=False, column_name=False, key_name=True)
    places = [1 + [of for of, _ in columns[:n]].count(table) for n, (table, _) in enumerate(columns)]
    return found.append_column(pa.field("key_sequence", pa.int32(), nullable=False), pa.array(places, pa.int32()))


def _infos(wanted: set[int]) -> pa.Table:
    found = {number: info for number, info in _INFOS.items() if not wanted or number in wanted}
    names = list(_INFO_VALUES)
    values = {name: [value for kind, value in found.values() if kind == name] for name in names}
    places = [[kind for kind, _ in found.values()][:n].count(kind) for n, (kind, _) in enumerate(found.values())]
    union = pa.UnionArray.from_dense(
        pa.array([names.index(kind) for kind, _ in found.values()], pa.int8()),
        pa.array(places, pa.int32()),
        [pa.array(values[name], kind) for name, kind in _INFO_VALUES.items()],
        names,
    )
    fields = [pa.field("info_name", pa.uint32(), nullable=False), pa.field("value", union.type, nullable=False)]
    return pa.Table.from_arrays([pa.array(found, pa.uint32()), union], schema=pa.schema(fields))

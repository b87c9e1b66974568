"""Arrow Flight SQL: its commands, and what clients ask about the tables.

A frontend keeps nothing from one call to the next. What a client is given to keep, for a prepared statement or for a
result that it may fetch, says all that there is to know: so any frontend can go on with it.
"""

from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from google.protobuf.any_pb2 import Any as Packed
from google.protobuf.message import DecodeError, Message

from groundwork.core.arrow import arrow_schema
from groundwork.core.errors import BadInput
from groundwork.core.table import ColumnRole
from groundwork.protos.flight.v1 import sql_pb2 as wire
from metasrv_frontend.core.information_schema import Known
from metasrv_frontend.core.session import CATALOG
from metasrv_frontend.core.sql.errors import Unsupported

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

"""What PostgreSQL's system tables say of the tables here, for tools that look around before they ask.

A database is a schema to them, and each table has a primary key: its tags and its time. What there is nothing of
(triggers, roles, extensions) is an empty table with its columns.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import pyarrow as pa

from groundwork.core.arrow import arrow_schema
from groundwork.core.table import Column, ColumnRole, Table, decimal_digits
from metasrv_frontend.core.postgres.rows import kind_of
from metasrv_frontend.core.postgres.system_columns import COLUMNS
from metasrv_frontend.core.session import UTC, zone_of
from metasrv_frontend.core.views import ListedView

PG_CATALOG, PG_CLASS, PUBLIC, OWNER, HEAP, BTREE, TABLESPACE = 11, 1259, 2200, 10, 2, 403, 1663
RECEIVERS = 2_400  # the number of the first function that reads a binary value
INFORMATION = 13_000  # the number of information_schema
FIRST_OID = 16_384  # below are PostgreSQL's own
_ARROW: dict[str, Any] = {
    "": pa.string(), "text": pa.string(), "char": pa.string(), "bool": pa.bool_(), "int2": pa.int16(),
    "int4": pa.int32(), "int8": pa.int64(), "float4": pa.float32(), "time": pa.timestamp("us"),
    "text[]": pa.list_(pa.string()), "int2[]": pa.list_(pa.int16()), "int8[]": pa.list_(pa.int64()),
}  # fmt: skip
_ABSENT = {"char": "", "bool": False, "int2": 0, "int4": 0, "int8": 0, "float4": 0.0}
Columns = Mapping[str, Sequence[Any] | Any]  # a value that is no list is that of every row


class Type(NamedTuple):
    """A type as pg_type has it."""

    oid: int
    name: str
    size: int
    category: str
    listed: int
    title: str


TYPES = [
    Type(16, "bool", 1, "B", 1000, "boolean"), Type(17, "bytea", -1, "U", 1001, "bytea"),
    Type(18, "char", 1, "Z", 1002, '"char"'), Type(19, "name", 64, "S", 1003, "name"),
    Type(20, "int8", 8, "N", 1016, "bigint"), Type(21, "int2", 2, "N", 1005, "smallint"),
    Type(23, "int4", 4, "N", 1007, "integer"), Type(25, "text", -1, "S", 1009, "text"),
    Type(26, "oid", 4, "N", 1028, "oid"), Type(114, "json", -1, "U", 199, "json"),
    Type(700, "float4", 4, "N", 1021, "real"), Type(701, "float8", 8, "N", 1022, "double precision"),
    Type(1042, "bpchar", -1, "S", 1014, "character"), Type(1043, "varchar", -1, "S", 1015, "character varying"),
    Type(1082, "date", 4, "D", 1182, "date"), Type(1083, "time", 8, "D", 1183, "time without time zone"),
    Type(1114, "timestamp", 8, "D", 1115, "timestamp without time zone"),
    Type(1184, "timestamptz", 8, "D", 1185, "timestamp with time zone"),
    Type(1186, "interval", 16, "T", 1187, "interval"), Type(1700, "numeric", -1, "N", 1231, "numeric"),
    Type(869, "inet", -1, "I", 1041, "inet"),  # no column has it, but Ruby sends no values without it
]  # fmt: skip
_BY_OID = {kind.oid: kind for kind in TYPES}
# ADBC knows a type by the name of this function, and Npgsql a list.
_PARTED = ("date", "time", "timestamp", "timestamptz", "interval", "numeric", "json", "inet")
_RECEIVERS = [*(f"{kind.name}{'_' * (kind.name in _PARTED)}recv" for kind in TYPES), "array_recv"]
_INPUTS = [name.replace("recv", "in") for name in _RECEIVERS]  # these read text, and Ruby knows a list by its one
_DIGITS_OF_SECONDS = {"timestamp_s": 0, "timestamp_ms": 3, "timestamp_us": 6, "timestamp_ns": 6}  # as clients get them


def _layout() -> dict[str, list[tuple[str, str]]]:
    found: dict[str, list[tuple[str, str]]] = {}
    for line in COLUMNS.replace("\n  ", " ").strip().splitlines():
        name, _, columns = line.partition(": ")
        words = [column.split() for column in columns.split(", ")]
        found[name] = [(word[0], word[1] if len(word) > 1 else "") for word in words]
    return found


LAYOUT = _layout()


def filled(name: str, columns: Columns) -> pa.Table:
    """A system table with these columns filled; in the others is nothing."""
    rows = max((len(v) for v in columns.values() if isinstance(v, list)), default=0)
    unknown = columns.keys() - {column for column, _ in LAYOUT[name]}
    if unknown:
        raise ValueError(f"{name} has no columns {unknown}")
    made = {}
    for column, kind in LAYOUT[name]:
        values = columns.get(column, _ABSENT.get(kind))
        made[column] = pa.array(values if isinstance(values, list) else [values] * rows, _ARROW[kind])
    return pa.table(made)


def system_tables(
    tables: Sequence[Table],
    views: Sequence[ListedView],
    databases: Sequence[str],
    session: Mapping[str, str],
    settings: Mapping[str, str],
) -> dict[str, pa.Table]:
    """Those that have rows."""
    database, user = session["database"], session["user"]
    zone = zone_of(settings["TimeZone"])
    free = (oid for oid in range(FIRST_OID - 1, PUBLIC, -1) if oid != INFORMATION)
    schemas = {name: PUBLIC if name == "public" else oid for name, oid in zip(databases, free, strict=False)}
    schemas |= {"pg_catalog": PG_CATALOG, "information_schema": INFORMATION}
    names = list(schemas)
    others = sorted({database, *databases})
    found: dict[str, Columns] = {
        "pg_namespace": {"oid": list(schemas.values()), "nspname": names, "nspowner": OWNER},
        "pg_database": {
            "oid": list(range(5, 5 + len(others))), "datname": others, "datdba": OWNER, "encoding": 6,
            "datallowconn": True, "datconnlimit": -1, "datcollate": "C", "datctype": "C", "datlocprovider": "c",
            "dattablespace": TABLESPACE,
        },
        "pg_tablespace": {"oid": [TABLESPACE], "spcname": "pg_default", "spcowner": OWNER},
        "pg_am": {"oid": [HEAP, BTREE], "amname": ["heap", "btree"], "amtype": ["t", "i"]},
        "pg_roles": {
            "oid": [OWNER], "rolname": [user], "rolinherit": True, "rolcanlogin": True, "rolconnlimit": -1,
        },
        "pg_user": {"usename": [user], "usesysid": OWNER},
        "pg_settings": {
            "name": list(settings), "setting": list(settings.values()), "context": "user", "vartype": "string",
        },
        "pg_type": _types(),
        "pg_proc": {
            "oid": [RECEIVERS + n for n in range(2 * len(_RECEIVERS))], "proname": _RECEIVERS + _INPUTS,
            "pronamespace": PG_CATALOG, "proowner": OWNER, "prokind": "f",
        },
        "information_schema.schemata": {"catalog_name": database, "schema_name": names, "schema_owner": user},
        "information_schema.character_sets": {"character_set_name": ["UTF8"], "form_of_use": "UTF8"},
        **_relations(tables, views, schemas, user, zone),
        **_information(tables, views, database, zone),
    }  # fmt: skip
    return {name: filled(name, columns) for name, columns in found.items()}


def helper_tables(tables: Sequence[Table], schema: str) -> dict[str, pa.Table]:
    """What the functions look up: the names of types and of things, those of the schema, and the columns of keys."""
    names = {"pg_class": PG_CLASS, "pg_type": 1247, "pg_proc": 1255, "pg_constraint": 2606, "pg_namespace": 2615}
    names |= {f"pg_catalog.{name}": oid for name, oid in names.items()}
    names |= {f"{info.database}.{info.name}": table_oid(info) for info in tables}
    names |= {info.name: table_oid(info) for info in tables if info.database == schema}
    visible = [table_oid(info) + n for info in tables if info.database == schema for n in (0, 1)]
    keys = [", ".join(info.schema.columns[place - 1].name for place in _key(info)) for info in tables]
    return {
        "things": _pairs("name", pa.array(names.keys(), pa.string()), names.values()),
        "visible": pa.table({"oid": pa.array(visible, pa.int64())}),
        "key_texts": _pairs("columns", pa.array(keys, pa.string()), [table_oid(info) + 1 for info in tables]),
        "type_titles": _pairs("title", pa.array([t.title for t in TYPES]), [t.oid for t in TYPES]).append_column(
            "name", pa.array([t.name for t in TYPES])
        ),
    }


def _pairs(name: str, values: Any, oids: Iterable[int]) -> pa.Table:
    return pa.table({name: values, "oid": pa.array(oids, pa.int64())})


def _types() -> Columns:
    lists = [kind for kind in TYPES if kind.listed]
    return {
        "oid": [t.oid for t in TYPES] + [t.listed for t in lists],
        "typname": [t.name for t in TYPES] + [f"_{t.name}" for t in lists],
        "typlen": [t.size for t in TYPES] + [-1] * len(lists),
        "typcategory": [t.category for t in TYPES] + ["A"] * len(lists),
        "typarray": [t.listed for t in TYPES] + [0] * len(lists),
        "typelem": [0] * len(TYPES) + [t.oid for t in lists],
        "typreceive": _RECEIVERS[:-1] + _RECEIVERS[-1:] * len(lists),
        "typinput": _INPUTS[:-1] + _INPUTS[-1:] * len(lists),
        "typnamespace": PG_CATALOG, "typowner": OWNER, "typtype": "b", "typisdefined": True, "typdelim": ",",
        "typtypmod": -1,
    }  # fmt: skip


def table_oid(info: Table) -> int:
    """The number of a table; that of its key is the next one."""
    return FIRST_OID + 2 * info.table_id


def _modifier(kind: str) -> int:
    """The digits of a decimal. Without them SQLAlchemy casts its values to NUMERIC, which has ten behind the point."""
    digits = decimal_digits(kind)
    return (digits[0] << 16 | digits[1]) + 4 if digits else -1


def _is_not_null(column: Column) -> bool:
    return column.role is not ColumnRole.FIELD or not column.nullable


def _key(info: Table) -> list[int]:
    """The places of the columns that tell rows apart, from 1."""
    return [n for n, column in enumerate(info.schema.columns, 1) if column.role is not ColumnRole.FIELD]


def _relations(
    tables: Sequence[Table], views: Sequence[ListedView], schemas: Mapping[str, int], user: str, zone: str
) -> dict[str, Columns]:
    shown = [view.table for view in views]
    oids = [table_oid(info) for info in tables]
    names = [info.name for info in tables]
    databases = [info.database for info in tables]
    keys = [_key(info) for info in tables]
    columns = _columns([*tables, *shown], zone)  # without their defaults: SQLAlchemy would ask for these by RETURNING
    words = [(info, 0, info.comment) for info in tables if info.comment]
    words += [(info, n, column.comment) for info, n, column, _ in columns if column.comment]
    return {
        "pg_class": {
            "oid": oids + [oid + 1 for oid in oids] + [table_oid(info) for info in shown],
            "relname": names + [f"{name}_pkey" for name in names] + [info.name for info in shown],
            "relkind": ["r"] * len(oids) + ["i"] * len(oids) + ["v"] * len(shown),
            "relam": [HEAP] * len(oids) + [BTREE] * len(oids) + [0] * len(shown),
            "relhasindex": [True] * len(oids) + [False] * (len(oids) + len(shown)),
            "relnatts": [len(info.schema.columns) for info in tables] + [len(key) for key in keys]
                        + [len(info.schema.columns) for info in shown],
            "relnamespace": [schemas[info.database] for info in (*tables, *tables, *shown)],
            "relowner": OWNER, "reltuples": -1.0, "relpersistence": "p", "relreplident": "d",
            "relispopulated": True, "tableoid": PG_CLASS,
        },
        "pg_attribute": _attributes(tables, columns, zone),
        "pg_index": {
            "indexrelid": [oid + 1 for oid in oids], "indrelid": oids, "indkey": keys,
            "indnatts": [len(key) for key in keys], "indnkeyatts": [len(key) for key in keys],
            "indcollation": [[0] * len(key) for key in keys], "indclass": [[0] * len(key) for key in keys],
            "indoption": [[0] * len(key) for key in keys],
            "indisunique": True, "indisprimary": True, "indisvalid": True, "indisready": True, "indislive": True,
            "indimmediate": True,
        },
        "pg_constraint": {
            "oid": [oid + 1 for oid in oids], "conname": [f"{name}_pkey" for name in names], "conrelid": oids,
            "conindid": [oid + 1 for oid in oids], "conkey": keys, "contype": "p",
            "connamespace": [schemas[info.database] for info in tables], "convalidated": True, "conislocal": True,
        },
        "pg_tables": {"schemaname": databases, "tablename": names, "tableowner": user, "hasindexes": True},
        "pg_views": {
            "schemaname": [info.database for info in shown], "viewname": [info.name for info in shown],
            "viewowner": user, "definition": [view.query for view in views],
        },
        "pg_stat_user_tables": {"relid": oids, "schemaname": databases, "relname": names},
        "pg_description": {
            "objoid": [table_oid(info) for info, _, _ in words], "classoid": PG_CLASS,
            "objsubid": [place for _, place, _ in words], "description": [said for _, _, said in words],
        },
    }  # fmt: skip


def _attributes(tables: Sequence[Table], columns: Sequence[tuple[Table, int, Column, Type]], zone: str) -> Columns:
    """Those of tables and views, and those of the index of each table: ODBC finds a key by them."""
    found = [(table_oid(info), n, column, kind) for info, n, column, kind in columns]
    for info in tables:
        key = enumerate(_key(info), 1)
        found += [(table_oid(info) + 1, place, info.schema.columns[n - 1], _type_of(info, n, zone)) for place, n in key]
    return {
        "attrelid": [oid for oid, _, _, _ in found],
        "attname": [column.name for _, _, column, _ in found],
        "attnum": [n for _, n, _, _ in found],
        "atttypid": [kind.oid for _, _, _, kind in found],
        "attlen": [kind.size for _, _, _, kind in found],
        "attnotnull": [_is_not_null(column) for _, _, column, _ in found],
        "atttypmod": [_modifier(column.type) for _, _, column, _ in found],
        "attstattarget": -1, "attstorage": "p", "attislocal": True,
    }  # fmt: skip


def _columns(tables: Iterable[Table], zone: str) -> list[tuple[Table, int, Column, Type]]:
    """Of each column its table, its place from 1, itself, and its type."""
    return [(info, n, c, _type_of(info, n, zone)) for info in tables for n, c in enumerate(info.schema.columns, 1)]


def _information(tables: Sequence[Table], views: Sequence[ListedView], database: str, zone: str) -> dict[str, Columns]:
    shown = [view.table for view in views]
    columns = _columns([*tables, *shown], zone)
    decimals = [decimal_digits(column.type) for _, _, column, _ in columns]
    keys = [(info, place, info.schema.columns[n - 1].name) for info in tables for place, n in enumerate(_key(info), 1)]
    return {
        "information_schema.tables": {
            "table_catalog": database, "table_schema": [info.database for info in (*tables, *shown)],
            "table_name": [info.name for info in (*tables, *shown)],
            "table_type": ["BASE TABLE"] * len(tables) + ["VIEW"] * len(shown),
            "is_insertable_into": ["YES"] * len(tables) + ["NO"] * len(shown), "is_typed": "NO",
        },
        "information_schema.views": {
            "table_catalog": database, "table_schema": [info.database for info in shown],
            "table_name": [info.name for info in shown], "view_definition": [view.query for view in views],
            "is_updatable": "NO", "is_insertable_into": "NO",
        },
        "information_schema.columns": {
            "table_catalog": database, "table_schema": [info.database for info, _, _, _ in columns],
            "table_name": [info.name for info, _, _, _ in columns],
            "column_name": [column.name for _, _, column, _ in columns],
            "ordinal_position": [n for _, n, _, _ in columns],
            "is_nullable": ["NO" if _is_not_null(column) else "YES" for _, _, column, _ in columns],
            "column_default": [column.default or None for _, _, column, _ in columns],
            "numeric_precision": [digits[0] if digits else None for digits in decimals],
            "numeric_scale": [digits[1] if digits else None for digits in decimals],
            "datetime_precision": [_DIGITS_OF_SECONDS.get(column.type) for _, _, column, _ in columns],
            "character_maximum_length": None, "character_octet_length": None, "numeric_precision_radix": None,
            "data_type": [kind.title for _, _, _, kind in columns],
            "udt_catalog": database, "udt_schema": "pg_catalog", "udt_name": [kind.name for _, _, _, kind in columns],
            "is_identity": "NO", "is_generated": "NEVER", "is_updatable": "YES",
        },
        "information_schema.table_constraints": {
            "constraint_catalog": database, "constraint_schema": [info.database for info in tables],
            "constraint_name": [f"{info.name}_pkey" for info in tables], "table_catalog": database,
            "table_schema": [info.database for info in tables],
            "table_name": [info.name for info in tables], "constraint_type": "PRIMARY KEY",
            "is_deferrable": "NO", "initially_deferred": "NO", "enforced": "YES",
        },
        "information_schema.key_column_usage": {
            "constraint_catalog": database, "constraint_schema": [info.database for info, _, _ in keys],
            "constraint_name": [f"{info.name}_pkey" for info, _, _ in keys], "table_catalog": database,
            "table_schema": [info.database for info, _, _ in keys],
            "table_name": [info.name for info, _, _ in keys],
            "column_name": [name for _, _, name in keys], "ordinal_position": [place for _, place, _ in keys],
        },
    }  # fmt: skip


def system_columns(database: str, name: str) -> list[tuple[str, int]]:
    """The columns of a system table, with the numbers of their types; none for any other name."""
    columns = LAYOUT.get(name if database in ("", "pg_catalog") else f"{database}.{name}", [])
    return [(column, kind_of(_ARROW[kind]).oid) for column, kind in columns]


def _type_of(info: Table, place: int, zone: str) -> Type:
    """The one that it has in an answer. Trino cannot read a column that comes with another type than is listed."""
    kind = arrow_schema(info.schema).field(place - 1).type
    if isinstance(kind, pa.TimestampType) and zone != UTC:
        kind = pa.timestamp(kind.unit, zone)
    return _BY_OID.get(kind_of(kind).oid, _BY_OID[25])

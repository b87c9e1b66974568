"""Types of columns: what people call them, and what we call them."""

import pyarrow as pa
from sqlglot import exp

from groundwork.core.arrow import arrow_type
from groundwork.core.table import COLUMN_TYPES, DECIMAL_DIGITS_MAX, Column, ColumnRole, ColumnType
from metasrv_frontend.core.sql.errors import BadValue, Unsupported

DECIMAL_DEFAULT = (38, 10)
_TYPES: dict[str, ColumnType] = {
    **dict.fromkeys(("TEXT", "VARCHAR", "CHAR", "NCHAR", "NVARCHAR", "BPCHAR", "TINYTEXT", "MEDIUMTEXT", "LONGTEXT"),
                    "string"),
    "BOOLEAN": "bool",
    "TINYINT": "int8", "SMALLINT": "int16", "INT": "int32", "BIGINT": "int64",
    "UTINYINT": "uint8", "USMALLINT": "uint16", "UINT": "uint32", "UBIGINT": "uint64",
    "FLOAT": "float32", "DOUBLE": "float64",
    "DATE": "date", "JSON": "json", "JSONB": "json",
    **dict.fromkeys(("BINARY", "VARBINARY", "BLOB", "TINYBLOB", "MEDIUMBLOB", "LONGBLOB"), "binary"),
}  # fmt: skip
# The digits of a second's fraction where the type does not say: as in GreptimeDB, and with a zone as in PostgreSQL.
_TIMES = {"TIMESTAMP": 3, "TIMESTAMPNTZ": 3, "DATETIME": 6, "TIMESTAMPTZ": 6, "TIMESTAMPLTZ": 6}
_UNITS = {0: "timestamp_s", 3: "timestamp_ms", 6: "timestamp_us", 9: "timestamp_ns"}
_NAMES: dict[str, ColumnType] = {
    **{name: name for name in COLUMN_TYPES},
    "timestamp_sec": "timestamp_s",
    "timestampsecond": "timestamp_s",
    "timestampmillisecond": "timestamp_ms",
    "timestampmicrosecond": "timestamp_us",
    "timestampnanosecond": "timestamp_ns",
}
_WRITTEN = {
    "string": "STRING", "bool": "BOOLEAN", "float32": "FLOAT", "float64": "DOUBLE", "date": "DATE", "binary": "BINARY",
    "json": "JSON", **{kind: f"TIMESTAMP({digits})" for digits, kind in _UNITS.items()},
    **{f"{sign}int{bits}": name + (" UNSIGNED" if sign else "") for sign in ("", "u")
       for bits, name in ((8, "TINYINT"), (16, "SMALLINT"), (32, "INT"), (64, "BIGINT"))},
}  # fmt: skip
_OF_ARROW = {**{str(arrow_type(name)): name for name in COLUMN_TYPES if name != "json"}, "null": "string"}
KNOWN = (
    "STRING, BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, each also UNSIGNED, FLOAT, DOUBLE, DECIMAL(precision, scale), "
    "DATE, TIMESTAMP(0, 3, 6 or 9), BINARY and JSON"
)


def column_type(written: exp.DataType) -> ColumnType:
    """Ours. Raises Unsupported, BadValue."""
    name = written.this.value
    # Nine digits are too large already.
    sizes = [int(size.name[:9]) for size in written.expressions if size.name.isdecimal()]
    if name == "FLOAT" and len(sizes) == 1 and sizes[0] > 24:  # bits, as in PostgreSQL and MySQL
        return "float64"
    if name in _TIMES:
        if len(sizes) != len(written.expressions):
            raise BadValue(f"{written.sql()}: the fraction of a second has 0, 3, 6 or 9 digits")
        digits = sizes[0] if sizes else _TIMES[name]
        if digits not in _UNITS:
            raise BadValue(f"TIMESTAMP({digits}): the fraction of a second has 0, 3, 6 or 9 digits")
        return _UNITS[digits]
    if name == "DECIMAL":
        precision, scale = (*sizes, 0)[:2] if sizes else DECIMAL_DEFAULT
        if not (1 <= precision <= DECIMAL_DIGITS_MAX and scale <= precision):
            raise BadValue(f"DECIMAL({precision}, {scale}): at most {DECIMAL_DIGITS_MAX} digits, the scale among them")
        return f"decimal({precision},{scale})"
    if name == "INTERVAL":
        raise Unsupported(
            "a column cannot be an INTERVAL: keep the length as a number, say of seconds. Queries compute with INTERVAL"
        )
    if written.this is exp.DType.USERDEFINED:
        name = str(written.args.get("kind"))
    found = _TYPES.get(name) or _NAMES.get(name.lower())
    if found is None:
        raise Unsupported(f"type {name.upper()} is not supported; there are {KNOWN}")
    return found


def columns_of_result(schema: pa.Schema) -> list[Column]:
    """For a table that is to keep what a query found. Raises Unsupported."""
    for field in schema:
        if not _type_of_result(field.type):
            raise Unsupported(f"a table cannot keep values of the type {field.type}: cast them to another one")
    return list(columns_of_view(schema))


def columns_of_view(schema: pa.Schema) -> tuple[Column, ...]:
    """Of what its query finds, those that a table could have."""
    return tuple(
        Column(field.name, kind, ColumnRole.FIELD) for field in schema if (kind := _type_of_result(field.type))
    )


def _type_of_result(kind: pa.DataType) -> ColumnType | None:
    if isinstance(kind, pa.DictionaryType):
        kind = kind.value_type
    if isinstance(kind, pa.TimestampType):
        return f"timestamp_{kind.unit}"
    if isinstance(kind, pa.Decimal128Type) and 0 <= kind.scale <= kind.precision:
        return f"decimal({kind.precision},{kind.scale})"
    return _OF_ARROW.get(str(kind).removeprefix("large_").removesuffix("_view"))


def type_text(kind: ColumnType) -> str:
    """As people write it."""
    return _WRITTEN.get(kind) or kind.upper()  # DECIMAL has its own form

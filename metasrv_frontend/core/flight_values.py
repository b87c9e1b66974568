"""Statements of Flight SQL with their values, which come as Arrow and are written into the text.

A few bytes of Arrow can stand for very many: nulls take none, a dictionary repeats its texts, and a batch may be
compressed. So rows become SQL part by part, and each step has a limit.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec
import pyarrow as pa
from google.protobuf.message import Message

from groundwork.core.arrow import END_OF_STREAM, is_compressed, is_delta
from groundwork.core.errors import BadInput
from groundwork.protos.flight.v1 import sql_pb2 as wire
from metasrv_frontend.core.postgres.parameters import (
    COMPUTING,
    Use,
    bound,
    has_typed_year,
    is_empty,
    literal,
    numbered,
    parameters,
    uses_of,
)
from metasrv_frontend.core.postgres.rows import kind_of
from metasrv_frontend.core.spelled_out import VIEWS, viewed_bytes
from metasrv_frontend.core.sql.plain_inserts import head_of
from metasrv_frontend.core.sql.quoting import HIDDEN
from metasrv_frontend.core.sql.text import SQL_BYTES_MAX

INSERT_BYTES = 512 << 10  # of values that are sent for many rows, in one statement
HANDLE_BYTES_MAX = 2 * SQL_BYTES_MAX  # a statement, and as much again for its values
VALUES_AT_ONCE = 8_192  # that are taken out of Arrow together
# A setting is short. Without a limit, matching a long one would take much memory for each of its characters.
_SETTING = rf"(?i:USE|SET)\b (?>(?:{HIDDEN}|[^;$]){{0,1000}}) ;"
_SETTINGS = re.compile(rf"(?> \s++ | --[^\r\n]*+ | /\*(?>.*?\*/) | {_SETTING} )*+", re.DOTALL | re.VERBOSE)
_ENDS = re.compile(rf"{HIDDEN}|;", re.DOTALL | re.VERBOSE)


def settings_apart(sql: str) -> tuple[str, str]:
    """The `USE` and `SET` with which a text begins, and the rest: that says what is done with the values."""
    found = _SETTINGS.match(sql, 0, SQL_BYTES_MAX)  # a longer text is refused later
    end = found.end() if found else 0
    return sql[:end], sql[end:]


class Prepared(msgspec.Struct, frozen=True):
    """A statement with `$1`, `$2` in it, and rows of values for them, as SQL."""

    sql: str
    rows: list[list[str]] = []

    def texts(self) -> Iterator[str]:
        """What to run: one INSERT for many rows, else a statement for each."""
        settings, rest = settings_apart(self.sql)
        head = len(settings) + head_of(rest)
        end = next((found.start() for found in _ENDS.finditer(self.sql, head) if not found["hidden"]), len(self.sql))
        values = self.sql[head:end]
        if head == len(settings) or len(self.rows) < 2 or not is_empty(self.sql[end:]):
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


def prepared(sql: str) -> Prepared:
    """A statement as a client wrote it, which may have `?` for the next value."""
    return Prepared(numbered(sql))


def handle_of(statement: Prepared) -> bytes:
    """What a client keeps of it."""
    return msgspec.msgpack.encode(statement)


def kept(handle: bytes) -> Prepared:
    """The statement that a client has kept. Raises BadInput."""
    if len(handle) > HANDLE_BYTES_MAX:
        raise BadInput("statement", f"with its values it has {len(handle)} bytes, of at most {HANDLE_BYTES_MAX}")
    try:
        return msgspec.msgpack.decode(handle, type=Prepared)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BadInput("prepared_statement_handle", f"it was not made here: {error}") from error


def statement_of(command: Message) -> Prepared:
    """The statement of a command, with its values. Raises BadInput."""
    match command:
        case wire.CommandStatementQuery() | wire.CommandStatementUpdate():
            return Prepared(command.query)
        case wire.CommandPreparedStatementQuery() | wire.CommandPreparedStatementUpdate():
            return kept(command.prepared_statement_handle)
    raise BadInput("command", f"{command.DESCRIPTOR.name} has no rows")


def with_values(statement: Prepared, rows: pa.Table) -> Prepared:
    """The same statement with values that a client is to keep. Raises BadInput."""
    parts = in_parts(statement, rows)
    found = next(parts)
    if next(parts, None) is not None:
        raise BadInput("rows", f"{rows.num_rows} rows of values are too many for a query: run it as an update")
    return found


def in_parts(statement: Prepared, rows: pa.Table) -> Iterator[Prepared]:
    """The same statement, once or more, each time with as many rows as one INSERT takes. Raises BadInput."""
    if rows.num_columns > (places := parameters(statement.sql)):
        raise BadInput("rows", f"each has {rows.num_columns} values, and the statement has places for {places}")
    part: list[list[str]] = []
    size = 0
    for row, row_size in _rows(rows, uses_of(settings_apart(statement.sql)[1])):
        if part and size + row_size > INSERT_BYTES:
            yield Prepared(statement.sql, part)
            part, size = [], 0
        part.append(row)
        size += row_size
    yield Prepared(statement.sql, part)


def _rows(rows: pa.Table, use_of: Callable[[int], Use]) -> Iterator[tuple[list[str], int]]:
    """The values of each row as SQL, and their size with what stands between them."""
    for batch in rows.to_reader(max(1, VALUES_AT_ONCE // rows.num_columns)) if rows.num_columns else ():
        columns = [_literals(column, use_of(place)) for place, column in enumerate(batch.columns, 1)]
        for _ in range(batch.num_rows):
            row, size = [], len("(),\n")
            for column in columns:
                row.append(next(column))
                size += len(row[-1]) + len(", ")
                if size > SQL_BYTES_MAX:
                    raise BadInput("rows", f"as SQL the values of one row are longer than {SQL_BYTES_MAX} bytes")
            yield row, size


def _literals(column: "pa.Array[Any]", use: Use) -> Iterator[str]:
    if isinstance(column, pa.DictionaryArray) and pa.types.is_timestamp(column.type.value_type):
        column = column.dictionary_decode()
    if pa.types.is_timestamp(column.type):  # to the nanosecond, which Python's own times do not have
        texts = column.cast(pa.timestamp(column.type.unit)).cast(pa.string()).to_pylist()
        name = "TIMESTAMPTZ" if column.type.tz or use in COMPUTING else "TIMESTAMP"
        before, behind = "'" if use is Use.STORED else f"{name} '", "Z'" if column.type.tz else "'"
        for text in texts:
            if text is not None and text.startswith("<"):  # Arrow writes a complaint in place of the time
                raise BadInput("parameter", f"a value of type {column.type} is out of range: was it given in its unit?")
            is_text = text is not None and use in COMPUTING and not has_typed_year(text)
            yield "NULL" if text is None else ("'" if is_text else before) + text + behind
        return
    kind = kind_of(column.type).oid
    for scalar in column:
        try:
            value = scalar.as_py()
        except (ArithmeticError, KeyError, ValueError) as error:  # a zone that is not known is a KeyError
            raise BadInput("parameter", f"a value of type {column.type} is out of range: {error}") from error
        if isinstance(value, bytes):
            raise BadInput("parameter", "bytes cannot be sent as a parameter")
        yield literal(None if value is None else str(value).encode(), kind, False, use)


def framed(header: bytes, body: bytes) -> bytes:
    """One message of an Arrow stream, from the two parts in which Flight sends it."""
    padded = header + bytes(-len(header) % 8)
    return b"\xff\xff\xff\xff" + len(padded).to_bytes(4, "little") + padded + body


def rows_of(messages: Sequence[bytes], bytes_max: int) -> pa.Table:
    """The rows that a client sent, after a look at every value. Each counts at least one byte. Raises BadInput."""
    stream = b"".join((*messages, END_OF_STREAM))
    batches, size, viewed = [], 0, 0
    try:
        if any(map(is_compressed, _messages(stream))):
            raise BadInput("rows", "they are compressed: send them plain")
        reader = pa.ipc.open_stream(stream)
        for column in reader.schema:
            name = column.name  # which may be no text
            if not _is_flat(column.type):
                raise BadInput("parameter", f"{name!r} is of type {column.type}, and such a value cannot be sent")
        if any(map(_is_costly_to_add, reader.schema.types)) and any(map(is_delta, _messages(stream))):
            raise BadInput("rows", "a dictionary of views, or of values without bytes, cannot grow: send it whole")
        for batch in reader:
            held = sum(column.get_total_buffer_size() for column in batch.columns)  # they may share their bytes
            size += max(held, batch.num_rows * batch.num_columns)
            batch.validate()
            viewed += sum(map(viewed_bytes, batch.columns))  # Arrow checks a long text anew for each view of it
            if max(size, viewed) > bytes_max:
                raise too_many_rows(bytes_max)
            batch.validate(full=True)
            batches.append(batch)
    except (pa.ArrowException, UnicodeDecodeError, OSError, EOFError) as error:
        raise BadInput("rows", f"they are no Arrow stream: {error}") from error
    return pa.Table.from_batches(batches, reader.schema)


def _messages(stream: bytes) -> Iterator[pa.ipc.Message]:
    yield from pa.ipc.MessageReader.open_stream(stream)


def _is_costly_to_add(kind: pa.DataType) -> bool:
    """Arrow checks and joins the parts of a dictionary before their size can be looked at here."""
    if isinstance(kind, pa.DictionaryType):
        values: Any = getattr(kind.value_type, "storage_type", kind.value_type)
        return values in VIEWS or values == pa.binary(0) or _is_costly_to_add(values)
    return isinstance(kind, pa.BaseExtensionType) and _is_costly_to_add(kind.storage_type)


def too_many_rows(bytes_max: int) -> BadInput:
    return BadInput("rows", f"they have more than {bytes_max} bytes (request_bytes_max): send fewer in one call")


def _is_flat(kind: pa.DataType) -> bool:
    if isinstance(kind, pa.DictionaryType):
        return _is_flat(kind.value_type)
    if isinstance(kind, pa.BaseExtensionType):
        return _is_flat(kind.storage_type)
    is_interval = str(kind).endswith("interval")  # of its three kinds, Python can hold only one
    return not (kind.num_fields or pa.types.is_nested(kind) or is_interval)

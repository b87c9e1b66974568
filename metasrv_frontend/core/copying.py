"""The files of COPY: CSV with a line of names, and Parquet."""

import io
import re
from collections.abc import Sequence

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet

from groundwork.core.manifest import COPIES_FOLDER
from groundwork.core.table import Schema
from metasrv_frontend.core.sql.errors import BadValue

UNPACKED_TIMES_MAX = 4  # the rows of a file may take so many times the bytes that the file may have
_ROWS_AT_ONCE = 1024
_PLACE = re.compile(r"/*((?:[\w=-][\w.=-]*/)*[\w=-][\w.=-]*)")


def key_of(place: str) -> str:
    """Where a file is in the object store. Raises BadValue."""
    found = _PLACE.fullmatch(place)
    if found is None or len(place) > 500:
        raise BadValue(f"{place!r} is no name of a file: it has letters, digits and any of . _ - = between its slashes")
    key = COPIES_FOLDER + found[1]
    if place.startswith("/"):
        raise BadValue(
            f"{place} looks like a file of the machine, which COPY does not reach: say {found[1]!r} for {key}"
            " in the object store"
        )
    return key


def check_quotes(text: bytes, delimiter: str) -> None:
    """Raise BadValue where a value of CSV begins with a quote that has no end: Arrow would take all the rest for it."""
    within = rb"[^%s\r\n]" % re.escape(delimiter.encode())  # a quote behind such a character begins no value
    closed = rb'(?:[^"]++|(?<=%s)"|"(?:[^"]++|"")*+")*+' % within
    if text.count(b'"') % 2 and not re.fullmatch(closed, text):
        raise BadValue("the rows cannot be read: a quote has no end")


def read_rows(body: bytes, form: str, schema: Schema, bytes_max: int, columns: Sequence[str] = ()) -> pa.Table:
    """The rows of a file, with the columns of these names or with all. `bytes_max` is query_bytes_max.

    Raises BadValue.
    """
    try:
        found = _parquet(body, schema, bytes_max) if form == "parquet" else _csv(body, schema)
        names = found.column_names  # which may be no text
    except (pa.ArrowException, UnicodeDecodeError, OSError) as error:
        raise BadValue(f"the file cannot be read as {form}: {error}") from error
    for name in columns:
        if names.count(name) != 1:
            raise BadValue(f"the file needs one column {name!r}, and has these: {', '.join(names[:50])}")
    return found.select(list(columns)) if columns else found


def _csv(body: bytes, schema: Schema) -> pa.Table:
    """Values of CSV stay text, which the types of the columns then read."""
    check_quotes(body, ",")
    texts = pa.csv.ConvertOptions(
        column_types={column.name: pa.string() for column in schema.columns}, null_values=[""],
        strings_can_be_null=True, quoted_strings_can_be_null=False,
    )  # fmt: skip
    newlines = pa.csv.ParseOptions(newlines_in_values=True)
    whole = pa.csv.ReadOptions(block_size=len(body) + 1)  # at the end of a block, Arrow drops the \n of \r\n
    return pa.csv.read_csv(io.BytesIO(body), read_options=whole, parse_options=newlines, convert_options=texts)


def _parquet(body: bytes, schema: Schema, bytes_max: int) -> pa.Table:
    """Spark keeps times as INT96. Read as nanoseconds, the year 9999 would wrap around without a word."""
    file = pa.parquet.ParquetFile(io.BytesIO(body), coerce_int96_timestamp_unit="us", page_checksum_verification=True)
    found = _unpacked(file, UNPACKED_TIMES_MAX * bytes_max)
    stored = (file.schema.column(place) for place in range(len(file.schema)))
    finest = {column.name for column in schema.columns if column.type == "timestamp_ns"}
    for name in finest & {column.path for column in stored if column.physical_type == "INT96"}:
        found[name].cast(pa.timestamp("ns"))  # raises where it does not fit
        exact = pa.parquet.ParquetFile(io.BytesIO(body)).read([name])[name]
        found = found.set_column(found.column_names.index(name), name, exact)
    return found


def _unpacked(file: pa.parquet.ParquetFile, bytes_max: int) -> pa.Table:
    """Little by little, since a few bytes can stand for any number of rows. Each value counts at least 8 bytes."""
    batches, size = [], 0
    for batch in file.iter_batches(_ROWS_AT_ONCE, use_threads=False) if len(file.schema) else ():
        batch.validate(full=True)
        plain = [one.dictionary_decode() if isinstance(one, pa.DictionaryArray) else one for one in batch.columns]
        size += sum(max(one.get_total_buffer_size(), 8 * len(one)) for one in plain)
        if size > bytes_max:
            raise BadValue(
                f"the file unpacks to over {bytes_max} bytes ({UNPACKED_TIMES_MAX} times query_bytes_max): split it"
            )
        batches.append(pa.RecordBatch.from_arrays(plain, batch.schema.names))
    found = pa.Table.from_batches(batches, None if batches else file.schema_arrow)
    if found.num_rows != file.metadata.num_rows:
        raise BadValue(f"the file is damaged: it has {found.num_rows} rows, and says {file.metadata.num_rows}")
    return found

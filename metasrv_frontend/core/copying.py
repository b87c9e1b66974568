"""The files of COPY: CSV with a line of names, and Parquet."""

import codecs
import io
import re
from collections.abc import Sequence
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv
import pyarrow.parquet

from groundwork.core.manifest import COPIES_FOLDER
from groundwork.core.table import Schema
from metasrv_frontend.core.early_times import far_as_numbers
from metasrv_frontend.core.results import arrow_stream, as_file
from metasrv_frontend.core.session import UTC
from metasrv_frontend.core.sql.errors import BadValue

UNPACKED_TIMES_MAX = 4  # the rows of a file may take so many times the bytes that the file may have
_ROWS_AT_ONCE = 1 << 17  # many, since Arrow copies the whole dictionary of a column for each batch
_UNKNOWN_ROWS_AT_ONCE = 1024  # where nothing tells how long the texts are
_MEASURED_BATCHES_MAX = 1_000_000  # of one column in a group of rows: they take some seconds
_ARRAY_BYTES_MIN = 512  # about what Arrow needs for an array of one value
CSV_COLUMNS_MAX = 10_000  # Arrow takes 4 kB for each, also for one that is only a comma
_TOO_WIDE = re.compile(rb'(?>\xef\xbb\xbf)?+[\r\n]*+(?>(?>"(?>[^"]++|"")*+")?+[^,\r\n]*+,){%d}' % CSV_COLUMNS_MAX)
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
    ends = rf"\x{ord(delimiter):02x}\r\n"
    value = rf'(?:"(?:[^"]|"")*")?(?:[^"{ends}][^{ends}]*)?'  # a quote that begins no value is a part of it
    whole = rf"^{value}(?:[{ends}]{value})*$"  # for Arrow to match: Python would hold up the event loop meanwhile
    text = text.removeprefix(codecs.BOM_UTF8)  # as Arrow does
    if b'"' in text and not pc.match_substring_regex(pa.scalar(text, pa.large_binary()), whole).as_py():
        raise BadValue("the rows cannot be read: a quote has no end")


def file_of(rows: pa.Table, form: str, zone: str) -> bytes:
    """What COPY TO writes in a session of this zone. Raises QueryFailed.

    In UTC the engine's times have no zone, so CSV gets a Z behind them. Arrow takes 20 times as long to write a zone.
    """
    for place, field in enumerate(rows.schema if form == "csv" and zone == UTC else ()):
        if isinstance(field.type, pa.TimestampType) and field.type.tz is None:
            texts: Any = rows[place].cast(pa.string())
            texts = pc.binary_join_element_wise(texts, pa.scalar("Z"), pa.scalar(""))
            rows = rows.set_column(place, field.name, far_as_numbers(rows[place], texts))
    return as_file(arrow_stream(rows), form)


def read_rows(body: bytes, form: str, schema: Schema, bytes_max: int, columns: Sequence[str] = ()) -> pa.Table:
    """The rows of a file, with the columns of these names or with all. `bytes_max` is query_bytes_max.

    Raises BadValue.
    """
    try:
        found = _parquet(body, schema, bytes_max, columns) if form == "parquet" else _csv(body, schema)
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
    if _TOO_WIDE.match(body):
        raise BadValue(f"the first line names more than {CSV_COLUMNS_MAX:,} columns: write a file with fewer")
    texts = pa.csv.ConvertOptions(
        column_types={column.name: pa.string() for column in schema.columns}, null_values=[""],
        strings_can_be_null=True, quoted_strings_can_be_null=False,
    )  # fmt: skip
    newlines = pa.csv.ParseOptions(newlines_in_values=True)
    whole = pa.csv.ReadOptions(block_size=len(body) + 1)  # at the end of a block, Arrow drops the \n of \r\n
    return pa.csv.read_csv(io.BytesIO(body), read_options=whole, parse_options=newlines, convert_options=texts)


def _parquet(body: bytes, schema: Schema, bytes_max: int, columns: Sequence[str]) -> pa.Table:
    """Spark keeps times as INT96. Read as nanoseconds, the year 9999 would wrap around without a word."""
    file = pa.parquet.ParquetFile(
        pa.BufferReader(body), coerce_int96_timestamp_unit="us", page_checksum_verification=True, pre_buffer=False
    )
    for field in file.schema_arrow:  # one row of a list may have any number of values
        if getattr(field.type, "storage_type", field.type).num_fields and (field.name in columns or not columns):
            raise BadValue(f"column {field.name!r} is a {field.type}, which no table holds: name only other columns")
    found = _unpacked(file, body, UNPACKED_TIMES_MAX * bytes_max)
    stored = (file.schema.column(place) for place in range(len(file.schema)))
    finest = {column.name for column in schema.columns if column.type == "timestamp_ns"}
    for name in finest & {column.path for column in stored if column.physical_type == "INT96"}:
        found[name].cast(pa.timestamp("ns"))  # raises where it does not fit
        exact = pa.parquet.ParquetFile(io.BytesIO(body)).read([name])[name]
        found = found.set_column(found.column_names.index(name), name, exact)
    return found


def _unpacked(file: pa.parquet.ParquetFile, body: bytes, bytes_max: int) -> pa.Table:
    """Read the columns that are not nested, within `bytes_max`. Each value counts as at least 8 bytes."""
    stored = enumerate(map(file.schema.column, range(len(file.schema))))
    flat = {place: one for place, one in stored if one.path == one.name and not one.max_repetition_level}
    # Do not ask a group for its column() yet: where the footer is damaged, Arrow ends the process.
    groups = [file.metadata.row_group(at) for at in range(file.num_row_groups)]
    row_bytes = sum(
        max(8, one.length or 0) if one.physical_type == "FIXED_LEN_BYTE_ARRAY" else 8 for one in flat.values()
    )
    _check_size(sum(max(0, group.total_byte_size, group.num_rows * row_bytes) for group in groups), bytes_max)
    texts = [place for place, one in flat.items() if one.physical_type == "BYTE_ARRAY"]
    coded: Any = pa.parquet.ParquetReader()
    coded.open(pa.BufferReader(body), metadata=file.metadata, read_dictionary=texts, arrow_extensions_enabled=False)
    batches, size = [], 0
    for at, group in enumerate(groups if flat else ()):
        rows = bytes_max // max(1, group.total_byte_size)  # so many fit even if each repeats all that the group has
        if rows * 8 < group.num_rows:  # a few batches cost less than a look at the dictionaries
            _check_prefixed(file, at, texts, bytes_max)
            rows = _rows_that_fit(coded, at, texts, bytes_max // 8)  # the last batch comes on top of the limit
        rows = max(1, min(rows, group.num_rows, _ROWS_AT_ONCE))
        for batch in file.reader.iter_batches(rows, [at], list(flat), use_threads=False):
            batch.validate(full=True)
            plain = [one.dictionary_decode() if isinstance(one, pa.DictionaryArray) else one for one in batch.columns]
            size += sum(max(one.get_total_buffer_size(), 8 * len(one), _ARRAY_BYTES_MIN) for one in plain)
            _check_size(size, bytes_max)
            batches.append(pa.RecordBatch.from_arrays(plain, batch.schema.names))
    found = pa.Table.from_batches(batches, None if batches else file.schema_arrow)
    all_nested = len(file.schema) and not flat  # the caller will miss the columns that it named
    if found.num_rows != file.metadata.num_rows and not all_nested:
        raise BadValue(f"the file is damaged: it has {found.num_rows} rows, and says {file.metadata.num_rows}")
    return found


def _check_prefixed(file: pa.parquet.ParquetFile, group: int, texts: list[int], bytes_max: int) -> None:
    """In DELTA_BYTE_ARRAY each row may repeat all that its column stores. So those are measured first, in few rows."""
    size = 0
    for place in texts:
        # Once Arrow has read a row of the column, it has accepted what the footer says of it.
        if next(file.reader.iter_batches(1, [group], [place], use_threads=False), None) is None:
            continue
        stored = file.metadata.row_group(group).column(place)
        if "DELTA_BYTE_ARRAY" in stored.encodings:
            rows = max(1, min(bytes_max // max(1, stored.total_uncompressed_size), _UNKNOWN_ROWS_AT_ONCE))
            if file.metadata.row_group(group).num_rows > rows * _MEASURED_BATCHES_MAX:
                raise BadValue(
                    "a group of rows has too many texts in the encoding DELTA_BYTE_ARRAY to be measured: "
                    "write the file with smaller groups, or in another encoding"
                )
            for batch in file.reader.iter_batches(rows, [group], [place], use_threads=False):
                size += batch.get_total_buffer_size()
                _check_size(size, bytes_max)


def _rows_that_fit(coded: pa.parquet.ParquetReader, group: int, texts: list[int], bytes_max: int) -> int:
    """Each row may repeat the longest text of each dictionary. The first row brings the whole dictionary with it."""
    rows, row_bytes = _ROWS_AT_ONCE, 1
    for place in texts:
        try:
            first: Any = next(coded.iter_batches(1, [group], [place], use_threads=False))[0]
        except (OSError, StopIteration):  # a DELTA encoding, or damage that the real read will report
            first = None
        if hasattr(first, "dictionary"):
            row_bytes += pc.max(pc.binary_length(first.dictionary)).as_py() or 0
        else:
            rows = _UNKNOWN_ROWS_AT_ONCE
    return min(rows, bytes_max // row_bytes)


def _check_size(size: int, bytes_max: int) -> None:
    if size > bytes_max:
        raise BadValue(
            f"the file unpacks to over {bytes_max} bytes ({UNPACKED_TIMES_MAX} times query_bytes_max): split it"
        )

"""A quote without an end in CSV, from a client or in a file, does not swallow the rows behind it."""

from collections.abc import Callable

import pyarrow as pa
import pytest

from groundwork.core.table import Column, ColumnRole, Schema
from metasrv_frontend.core import copying
from metasrv_frontend.core.postgres.copying import read_rows
from metasrv_frontend.core.sql.errors import BadValue
from metasrv_frontend.core.sql.statements import CopyForm

SCHEMA = Schema(1, (Column("ts", "timestamp_ns", ColumnRole.TIME), Column("note", "string", ColumnRole.FIELD)))


@pytest.mark.parametrize(
    "read",
    [
        lambda text: read_rows(text, CopyForm(csv=True, delimiter=",", null=""), ("ts", "note")),
        lambda text: copying.read_rows(b"ts,note\n" + text, "csv", SCHEMA, 1 << 20),
    ],
    ids=["client", "file"],
)
def test_a_quote_without_an_end_is_refused(read: Callable[[bytes], pa.Table]) -> None:
    """One within a value begins nothing, and is a part of it."""
    for text in (b'1,"open\n2,lost\n', b'0,5" disk\n1,"open\n2,lost\n', b'1,"open""\n2,lost\n'):
        with pytest.raises(BadValue, match="a quote has no end"):
            read(text)
    assert read(b'1,5" disk\n2,"a ""b"",\nc"\n')["note"].to_pylist() == ['5" disk', 'a "b",\nc']


def test_a_byte_order_mark_is_no_part_of_the_first_value() -> None:
    """So the quote behind it begins one."""
    found = read_rows(b'\xef\xbb\xbf"a,",1\n', CopyForm(csv=True, delimiter=",", null=""), ("note", "ts"))
    assert found["note"].to_pylist() == ["a,"]

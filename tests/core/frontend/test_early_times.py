"""A time before 1970 is the same time, whichever way it takes into a table or out of it."""

from typing import Any

import pyarrow as pa
import pytest

from groundwork.core.table import Column, ColumnRole, Schema
from metasrv_frontend.core.copying import file_of, read_rows
from metasrv_frontend.core.postgres.rows import columns_of, data_rows, written
from metasrv_frontend.core.results import arrow_stream, as_file, records
from metasrv_frontend.core.session import TableName
from metasrv_frontend.core.sql.errors import BadValue
from metasrv_frontend.core.sql.inserts import found_to_batch
from metasrv_frontend.core.sql.statements import InsertQuery
from metasrv_frontend.core.sql.values import plain_of

SCHEMA = Schema(1, (Column("ts", "timestamp_s", ColumnRole.TIME),))


def _stored_s(times: Any) -> list[Any]:
    batch = found_to_batch(InsertQuery(TableName("", "t"), (), ""), pa.table({"ts": times}), SCHEMA, "UTC", 0)
    return batch["ts"].cast(pa.int64()).to_pylist()


def test_a_finer_time_is_cut_to_the_earlier_one() -> None:
    """As its text is. It would else replace the row of the next second."""
    times = pa.array([-1, -(10**9), 1, 1 - 2**63], pa.timestamp("ns"))
    assert _stored_s(times) == _stored_s(times.cast(pa.string())) == [-1, -1, 0, -9_223_372_037]
    assert written(pa.array([-1, None], times.type)).to_pylist() == [b"1969-12-31 23:59:59.999999", None]


def test_the_text_of_a_time_whose_zone_was_odd_seconds_from_utc() -> None:
    """In 1880 Berlin was 53 minutes and 28 seconds ahead. Other times keep their zone."""
    seconds = [-2_840_140_800, -3_600]
    times = pa.array(seconds, pa.timestamp("s", "Europe/Berlin"))
    assert written(times).to_pylist() == [b"1880-01-01 00:00:00+00", b"1970-01-01 00:00:00+01"]
    assert _stored_s([plain_of(one).strip("'") for one in times]) == seconds
    file = file_of(pa.table({"ts": times}), "csv", "Europe/Berlin")
    assert _stored_s(read_rows(file, "csv", SCHEMA, 1 << 20)["ts"]) == seconds


@pytest.mark.parametrize("second", [5, 1_800_000_000])
def test_a_time_in_a_zone_that_does_not_exist_is_refused(second: int) -> None:
    """The engine makes one with `arrow_cast`. That is the client's mistake, and no internal error."""
    with pytest.raises(BadValue, match="Mars/Base"):
        plain_of(pa.scalar(second, pa.timestamp("s", "Mars/Base")))


def test_a_time_that_was_given_in_too_fine_a_unit_is_no_other_one() -> None:
    """As microseconds it would wrap around, the first to a day of 2018."""
    seconds = [1_697_102_000_000_000, 1_700_000_000_000, 253_402_300_800, 1]
    times = pa.array(seconds, pa.timestamp("s"))
    assert _stored_s([text.decode() for text in written(times).to_pylist()]) == seconds
    with pytest.raises(BadValue, match="too far"):
        data_rows(pa.record_batch({"ts": times}), columns_of(pa.schema({"ts": times.type}), [1]))
    for zone, kind in (("UTC", times.type), ("Europe/Berlin", pa.timestamp("s", "Europe/Berlin"))):
        file = file_of(pa.table({"ts": times.cast(kind)}), "csv", zone)
        assert _stored_s(read_rows(file, "csv", SCHEMA, 1 << 20)["ts"]) == seconds


@pytest.mark.parametrize(("unit", "time", "text"), [
    ("ns", 1_700_000_000_123_456_789, b"2023-11-14 22:13:20.123456789"),
    ("ms", 1_697_102_000_000_000_000, b"1697102000000000000"),
])  # fmt: skip
def test_a_list_of_times_that_python_does_not_have(unit: Any, time: int, text: bytes) -> None:
    """The first is what `array_agg` finds in any table of line protocol. It would end the engine."""
    lists = pa.array([[time, None], None, []], pa.list_(pa.timestamp(unit)))
    found = pa.table({"list": lists, "row": pa.StructArray.from_arrays([lists], ["l"])})
    assert b'[[["%b",null],{"l":["%b",null]}],[null,{"l":null}],[[],{"l":[]}]]' % (text, text) in records(found)
    assert text in as_file(arrow_stream(found), "csv")
    if unit == "ms":
        with pytest.raises(BadValue, match="too far"):
            written(lists)


@pytest.mark.parametrize("kind", ["date", "string"])
def test_such_a_time_is_not_stored_as_a_day_or_as_text(kind: Any) -> None:
    """Its days would wrap around at 32 bits, to one of 2024."""
    schema = Schema(1, (*SCHEMA.columns, Column("day", kind, ColumnRole.FIELD)))
    found = pa.table({"day": pa.array([1_855_427_600_000_000_000], pa.timestamp("ms"))})
    with pytest.raises(BadValue, match="outside the years"):
        found_to_batch(InsertQuery(TableName("", "t"), ("day",), ""), found, schema, "UTC", 0)


def test_a_day_that_a_query_found_begins_in_the_zone_of_the_session() -> None:
    """As in VALUES. At midnight in UTC, the sum of a day in New York would be read as that of the day before."""
    schema = Schema(1, (Column("ts", "timestamp_s", ColumnRole.TIME),))
    days = pa.table({"day": pa.array([0, 181], pa.date32())})
    batch = found_to_batch(InsertQuery(TableName("", "t"), (), ""), days, schema, "America/New_York", 0)
    assert batch[0].cast(pa.int64()).to_pylist() == [5 * 3_600, 181 * 86_400 + 4 * 3_600]


def test_a_day_without_a_midnight_begins_when_the_clocks_have_changed() -> None:
    """In Santiago that is one day each year. A daily roll-up must not be refused for it."""
    schema = Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),))
    days = pa.table({"day": pa.array(["2024-09-08"]).cast(pa.date32())})
    batch = found_to_batch(InsertQuery(TableName("", "t"), (), ""), days, schema, "America/Santiago", 0)
    assert batch[0].cast(pa.string()).to_pylist() == ["2024-09-08 04:00:00.000"]

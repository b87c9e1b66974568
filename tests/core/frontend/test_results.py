"""Values at the limits of their types, in an answer."""

import msgspec
import pyarrow as pa
import pytest

from metasrv_frontend.core.results import QueryFailed, arrow_stream, as_file, records


def test_a_date_that_python_has_not_is_in_an_answer() -> None:
    """A column takes the year 0, and every query that found it ended the engine."""
    days = pa.array(["0000-01-01", "2024-02-29", None]).cast(pa.date32())
    found = msgspec.json.decode(records(pa.table({"day": days})))
    assert found["records"]["rows"] == [["0000-01-01"], ["2024-02-29"], [None]]


def test_types_that_the_writers_of_files_do_not_know() -> None:
    """`v::text` as CSV was answered with 500."""
    day = pa.array([(0, 1, 0)], pa.month_day_nano_interval())
    stream = arrow_stream(pa.table({"view": pa.array(["a"], pa.string_view()), "list": [[1, None]], "span": day}))
    assert as_file(stream, "csv").splitlines()[1].startswith(b'"a","[1,null]","')
    with pytest.raises(QueryFailed, match="cast it to text"):
        as_file(stream, "parquet")
    with pytest.raises(QueryFailed, match="cast it to text"):
        as_file(arrow_stream(pa.table({"hundreds": pa.nulls(1, pa.decimal128(5, -2))})), "parquet")


def test_an_interval_is_written_as_for_clients_of_postgres() -> None:
    """It was `MonthDayNano(months=0, ...)`, also within a list."""
    spans = pa.array([(2, 1, 90 * 10**9), (0, 0, -1), (0, 0, 0), None], pa.month_day_nano_interval())
    table = pa.table({"span": spans, "list": [[span] for span in spans.to_pylist()]})
    texts = ["2 mons 1 day 00:01:30", "-00:00:00.000000001", "00:00:00", None]
    assert msgspec.json.decode(records(table))["records"]["rows"] == [[text, [text]] for text in texts]
    assert as_file(arrow_stream(table), "csv").splitlines()[3] == b'"00:00:00","[""00:00:00""]"'

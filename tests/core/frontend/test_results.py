"""Values at the limits of their types, in an answer of JSON."""

import msgspec
import pyarrow as pa

from metasrv_frontend.core.results import records


def test_a_date_that_python_has_not_is_in_an_answer() -> None:
    """A column takes the year 0, and every query that found it ended the engine."""
    days = pa.array(["0000-01-01", "2024-02-29", None]).cast(pa.date32())
    found = msgspec.json.decode(records(pa.table({"day": days})))
    assert found["records"]["rows"] == [["0000-01-01"], ["2024-02-29"], [None]]

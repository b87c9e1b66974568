"""The settings before a statement of Flight SQL are found on the loop, before the size of the text is checked."""

import tracemalloc

from metasrv_frontend.core.flight_values import settings_apart
from metasrv_frontend.core.sql.text import SQL_BYTES_MAX


def test_a_long_setting_takes_no_more_memory_than_its_text() -> None:
    """Each byte took 130, so one call of somebody who may only read took 4 GB."""
    text = "SET " + "a" * (SQL_BYTES_MAX // 2)
    tracemalloc.start()
    try:
        assert settings_apart(text) == ("", text)
        assert tracemalloc.get_traced_memory()[1] < 2 * len(text)
    finally:
        tracemalloc.stop()


def test_no_more_is_read_than_a_statement_may_have() -> None:
    """All other clients wait meanwhile."""
    assert len(settings_apart("USE a;" * SQL_BYTES_MAX)[0]) <= SQL_BYTES_MAX

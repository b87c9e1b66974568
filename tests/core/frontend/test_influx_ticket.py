"""What a client of InfluxDB 3 may put into its ticket."""

import pytest

from groundwork.core.errors import BadInput
from metasrv_frontend.core.influx_ticket import read_influx_ticket
from metasrv_frontend.core.sql.errors import Unsupported


@pytest.mark.parametrize("more", [b'"query_type": "sql"', b'"params": { }', b'"params": null', b'"other": [[1]]'])
def test_a_ticket_names_a_database_and_a_query(more: bytes) -> None:
    assert read_influx_ticket(b'{"database": "d", "sql_query": "SELECT 1", %b}' % more) == ("d", "SELECT 1")


@pytest.mark.parametrize("more", [b'"query_type": "influxql"', b'"params": {"a": 1}'])
def test_what_would_change_the_query_is_not_passed_over(more: bytes) -> None:
    with pytest.raises(Unsupported):
        read_influx_ticket(b'{"database": "d", "sql_query": "SELECT 1", %b}' % more)


@pytest.mark.parametrize("database", [b"[[[]]]", b"null", b'"\xff"', b'"d'])
def test_the_database_is_a_text(database: bytes) -> None:
    """To make a text of lists within lists stopped the frontend for seconds."""
    with pytest.raises(BadInput, match="it needs sql_query and database as texts"):
        read_influx_ticket(b'{"sql_query": "SELECT 1", "database": %b}' % database)

"""No part of a statement that changes something is read and then left out."""

import pytest

from groundwork.core.errors import BadInput
from metasrv_frontend.core.sql.text import parse, statements

TABLE = "CREATE TABLE t (host STRING, ts TIMESTAMP TIME INDEX, PRIMARY KEY (host)"


@pytest.mark.parametrize(
    ("sql", "why"),
    [
        (f"{TABLE} WITH (ttl = '1d', merge_mode = 'last_non_null'))", "close the list of columns"),
        (f"{TABLE} PARTITION BY HASH (host))", "close the list of columns"),
        (f"{TABLE}) WITH (ttl = '1y') WITH (ttl = '1d')", "twice"),
        ("ALTER TABLE t SET ttl = '1y', ttl = '1s'", "twice"),
        ("COPY t FROM STDIN (FORMAT csv, HEADER false, HEADER true)", "twice"),
        ("ALTER TABLE t ADD COLUMN v INT ARRAY", "ARRAY is not supported"),
        ("CREATE DATABASE kept CLONE prod", "CLONE or COPY"),
        ("CREATE DATABASE kept COPY prod", "CLONE or COPY"),
        ("CREATE TABLE kept LIKE t CLONE t", "CLONE or COPY"),
        ("CREATE DATABASE kept AS SELECT * FROM t", "AS is not supported"),
    ],
)
def test_a_clause_that_would_change_nothing_is_refused(sql: str, why: str) -> None:
    """Its writer would believe that it holds."""
    with pytest.raises(BadInput, match=why):
        parse(statements(sql)[0])

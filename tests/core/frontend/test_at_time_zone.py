"""AT TIME ZONE in sessions of several zones. What is expected here, PostgreSQL 15 answers."""

from typing import Any

import pytest
from msgspec.structs import replace

from metasrv_frontend.core.session import Session
from metasrv_frontend.core.sql.spellings import with_engine_names
from metasrv_frontend.core.sql.text import statements
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.rewriting import for_the_engine
from metasrv_frontend.query_engine.wire import Query
from tests.core.frontend.test_query_engine import need_of_cpu, query

TOKYO = "AT TIME ZONE 'Asia/Tokyo'"
NOON, NOON_NS = "'2024-01-01 12:00:00Z'", 1_704_110_400 * 10**9
ZONES = pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin"])


def answer(sql: str, zone: str) -> Any:
    """The first value, at that noon."""
    asked = Query(with_engine_names(statements(sql)[0]), (), Session(zone=zone))
    return QueryEngine(1 << 26).run(replace(for_the_engine(asked), present_ns=NOON_NS), {})[0][0].as_py()


@ZONES
@pytest.mark.parametrize(
    "moment", ["now()", "current_timestamp", "(now() + INTERVAL '1 minute')", f"TIMESTAMPTZ {NOON}", NOON]
)
def test_a_moment_becomes_the_time_of_day_there(zone: str, moment: str) -> None:
    """Also where the session is in UTC, whose moments have no zone in the engine."""
    assert answer(f"SELECT extract(hour FROM {moment} {TOKYO})", zone) == 21
    assert answer(f"SELECT extract(hour FROM {moment} at time zone 'utc')", zone) == 12


@ZONES
@pytest.mark.parametrize("midnight", ["TIMESTAMP '2024-01-01'", f"date_trunc('day', now() {TOKYO})"])
def test_a_time_of_day_there_is_compared_as_a_moment(zone: str, midnight: str) -> None:
    """The engine would read the other side as a time of day there, too, and a DELETE would take other rows."""
    assert answer(f"SELECT now() - INTERVAL '21 hours' = {midnight} {TOKYO}", zone) is True
    assert answer(f"SELECT now() - INTERVAL '21 hours' = t FROM (SELECT {midnight} {TOKYO} AS t) AS s", zone) is True


@pytest.mark.parametrize("bound", [f"TIMESTAMP '2024-01-01 21:00:00' {TOKYO}", f"{NOON}::timestamp AT TIME ZONE 'UTC'"])
def test_it_bounds_what_is_read(bound: str) -> None:
    """The engine would cast the column instead, and all files would be read."""
    assert need_of_cpu(for_the_engine(query(f"SELECT n FROM cpu WHERE ts >= {bound}")).sql).from_ns == NOON_NS

"""Plans are kept for those who ask the same again, unless they hold for one moment alone."""

import contextlib
from collections.abc import Iterator

import pytest
from datafusion import SessionContext
from msgspec.structs import replace

from groundwork.runtime.workers import ThreadWorkers
from metasrv_frontend.query_engine.processes import TIME_OF_DAY, Engines
from tests.core.frontend.test_query_engine import CPU, query


@pytest.fixture
def engines() -> Iterator[Engines]:
    """Of a frontend."""
    workers = ThreadWorkers("queries", 1)
    made = Engines(64 << 20, 1_000, workers)
    yield made
    made.close()
    workers.close()


async def test_a_question_is_planned_once(engines: Engines) -> None:
    """As long as it and its tables are the same, and the plan is small."""
    asked = query("SELECT host, max(v) FROM cpu GROUP BY host")
    planned = await engines.plan(asked)
    assert await engines.plan(asked) is planned
    wider = replace(CPU, schema=replace(CPU.schema, version=2))
    assert await engines.plan(replace(asked, tables=(wider,))) is not planned
    grows = query("SELECT v FROM cpu WHERE host = repeat('x', 200000)")
    assert await engines.plan(grows) is not await engines.plan(grows)


async def test_now_is_now(engines: Engines) -> None:
    """Whoever asks for the last minute again gets the minute before that."""
    asked = query("SELECT count(*) FROM cpu WHERE ts > now() - INTERVAL '1 minute'")
    first, second = (await engines.plan(asked)).needs, (await engines.plan(asked)).needs
    assert first[CPU.table_id].from_ns < second[CPU.table_id].from_ns


def test_all_functions_that_tell_the_time_are_known() -> None:
    """The engine works them out when it plans: there is a time in the plan."""
    session, found = SessionContext(), set()
    for name in session.udfs():
        with contextlib.suppress(Exception):  # it needs arguments
            plan = session.sql(f'SELECT "{name}"()').optimized_logical_plan().display_indent()
            if plan.startswith(("Projection: Date", "Projection: Time")):
                found.add(name)
    assert found >= {"now", "today"}
    assert not [name for name in found if not TIME_OF_DAY.search(f"SELECT {name}()".encode())]

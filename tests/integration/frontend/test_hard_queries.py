"""Queries that do not end, go too deep or take all memory: they cost whoever asked, and nobody else."""

import asyncio
import os

import psutil
import pytest

from groundwork.runtime.clock import SystemClock
from groundwork.runtime.handles import open_handle, wait_for_end
from metasrv_frontend.core.results import Code
from metasrv_frontend.query_engine.processes import PROGRAMS
from metasrv_frontend.query_engine.wire import Question
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import world

MANY = "generate_series(1, 2000000000000)"
ENDLESS = f"SELECT sum(value) FROM {MANY}"
WORST = (
    ENDLESS,
    f"SELECT count(*) FROM {MANY} a, generate_series(1, 1000000) b WHERE a.value + b.value = 3",
    f"SELECT count(*) FROM {MANY} WHERE regexp_like(repeat('ab', 5000) || value::text, '(a|b)*c$')",
)


async def test_queries_that_do_not_end_free_their_places_at_their_deadline() -> None:
    """Four of them ended SQL on a frontend until it was started again."""
    async with world(in_flight_queries_max=len(WORST), query_bytes_max=64 << 20) as w:

        async def all_answered() -> bool:
            return await asyncio.gather(*(w.rows("SELECT 1") for _ in WORST)) == [[[1]]] * len(WORST)

        assert await all_answered()
        asked = (w.http.post("/v1/sql", data={"sql": sql}, headers={"x-deadline-ms": "400"}) for sql in WORST)
        answers = await asyncio.gather(*asked)
        assert {answer.status_code for answer in answers} == {400}, [answer.text for answer in answers]
        assert answers[0].json()["error"] == "the deadline of the request is over"
        assert await all_answered()


async def test_a_query_ends_with_its_client() -> None:
    """Dashboards give up and ask again: what nobody waits for took the place of what somebody did."""
    async with world() as w:
        asking = asyncio.create_task(w.sql(ENDLESS))
        await until(lambda: len(w.frontend._queries._running) == 1, SystemClock(), "the query runs")
        asking.cancel()
        await until(lambda: not w.frontend._queries._running, SystemClock(), "the query is over")
        assert 'frontend_requests_total{face="sql",status="499"} 1.0' in (await w.http.get("/metrics")).text


async def test_what_is_no_query_waits_for_none(monkeypatch: pytest.MonkeyPatch) -> None:
    """While as many run as may: a big body is parsed, the catalog is shown, and another query is told to come again."""
    monkeypatch.setattr("metasrv_frontend.places.WAIT_MS_MAX", 10)
    async with world(in_flight_queries_max=2) as w:
        long = [asyncio.create_task(w.sql(ENDLESS)) for _ in range(2)]
        await until(lambda: len(w.frontend._queries._running) == 2, SystemClock(), "they run")
        big = await w.write(b"cpu v=1 1\n" * 4_000 + b"cpu v=oops", params={"accept_partial": "false"})
        assert (big.status_code, big.json()["data"][0]["line_number"]) == (400, 4_001)
        assert await w.rows("SHOW DATABASES") == [["public"]]
        assert (await w.sql("SELECT 1")).status_code == 503
        for task in long:
            task.cancel()


@pytest.mark.slow
async def test_a_query_that_ends_the_engine_ends_nothing_else() -> None:
    """The engine walks a query recursively, and aborts where memory ends: that took the frontend with it."""
    chain = "SELECT 1" + " + 1" * 20_000
    async with world(query_bytes_max=1 << 20) as w:
        for refused in await asyncio.gather(w.sql(chain), w.sql("SELECT length(repeat('x', 2000000000))")):
            assert (refused.status_code, refused.json()["code"]) == (400, 6000), refused.text[:500]
            assert "far more memory than query_bytes_max" in refused.json()["error"]
        assert await w.rows("SELECT 1") == [[1]]


@pytest.mark.slow
async def test_engines_that_were_killed_while_they_waited() -> None:
    """The kernel does so where memory is short: nobody's query failed for it."""
    async with world() as w:
        assert await w.rows("SELECT 1") == [[1]]
        [template] = [p for p in psutil.Process().children() if "metasrv_frontend.query_engine.engine" in p.cmdline()]
        engine = template.children()[-1]
        handle = open_handle(engine.pid)  # readable when its last thread has ended
        engine.kill()
        await asyncio.to_thread(wait_for_end, handle)
        os.close(handle)
        assert await w.rows("SELECT 2") == [[2]]
        engine = template.children()[-1]
        template.kill()
        await until(lambda: not engine.is_running(), SystemClock(), "the next one ends with its template")
        assert await w.rows("SELECT 3") == [[3]]


@pytest.mark.slow
async def test_long_conditions_are_answered() -> None:
    """What is long and not deep is no reason to refuse."""
    async with world() as w:
        conditions = " OR ".join(f"(a = {n} AND b = 2)" for n in range(500))
        assert await w.rows(f"SELECT a FROM (VALUES (1, 2)) t(a, b) WHERE {conditions}") == [[1]]
        assert await w.rows(f"SELECT 5 IN ({', '.join(map(str, range(10_000)))})") == [[True]]


@pytest.mark.parametrize(
    ("program", "codes", "why"),
    [
        ("metasrv_frontend.query_engine.nothing", (500, Code.INTERNAL), "ModuleNotFoundError: No module named"),
        ("tests.integration.frontend.old_processor", (500, Code.INTERNAL), "Illegal instruction"),
        ("tests.integration.frontend.full_machine", (400, Code.RESOURCES_EXHAUSTED), "lacks memory"),
    ],
)
async def test_an_engine_that_cannot_begin_says_so(
    monkeypatch: pytest.MonkeyPatch, program: str, codes: tuple[int, Code], why: str
) -> None:
    """Whether it does not load, or the machine has no room for one more: then those that there are go on."""
    monkeypatch.setitem(PROGRAMS, Question, program)
    async with world() as w:
        for _ in range(2):
            refused = await w.sql("SELECT 1")
            assert (refused.status_code, refused.json()["code"]) == codes, refused.text
            assert why in refused.json()["error"]
        templates = [p for p in psutil.Process().children() if program in p.cmdline()]
        assert len(templates) == program.endswith("full_machine")


async def test_an_engine_that_hangs_while_it_loads_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each query that needed a new process waited for it for ever, and kept its thread."""
    program = "tests.integration.frontend.silent_template"
    monkeypatch.setitem(PROGRAMS, Question, program)
    monkeypatch.setattr("metasrv_frontend.query_engine.processes.TEMPLATE_S", 0.1)
    async with world() as w:
        refused = await w.sql("SELECT 1")
        assert (refused.status_code, refused.json()["code"]) == (500, Code.INTERNAL), refused.text
        assert "did not answer within 0.1 s" in refused.json()["error"]
        assert not [p for p in psutil.Process().children() if program in p.cmdline()]


@pytest.mark.slow
async def test_an_engine_that_gets_no_thread_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    """It had blamed the query, and told to change its ORDER BY."""
    monkeypatch.setitem(PROGRAMS, Question, "tests.integration.frontend.no_threads")
    async with world() as w:
        refused = (await w.sql("SELECT 1")).json()
        assert (refused["code"], "may have no more" in refused["error"]) == (6000, True), refused

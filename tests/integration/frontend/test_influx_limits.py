"""InfluxQL stays within the memory of a frontend, and says what to do where it takes too long."""

from pathlib import Path

import pytest

from metasrv_frontend.protocols.influx_query import TAGS_IN_QUERY_MAX
from tests.integration.frontend.harness import cluster
from tests.integration.frontend.test_influx_query import ask

FILLED = "SELECT last(s) FROM one WHERE time >= 0 AND time < {}ms GROUP BY time(1ms) fill(previous)"
ONE = f'one,host={"h" * 1_000} s="{"x" * 1_000}" 1'


async def test_a_filled_answer_has_a_limit_in_bytes(tmp_path: Path) -> None:
    """One row with a text of 1,000 bytes was filled to an answer of a gigabyte."""
    async with cluster(tmp_path, query_bytes_max=16 << 20) as (w, _):
        assert (await w.write(ONE, "/write")).status_code == 204
        assert len((await ask(w, FILLED.format(1_000)))[0]["values"]) == 1_000
        assert "(query_bytes_max)" in str(await ask(w, FILLED.format(20_000)))[:200]


@pytest.mark.slow
@pytest.mark.parametrize("q", [FILLED.format(200), "SHOW TAG VALUES WITH KEY = host;" * 200], ids=["SELECT", "SHOW"])
async def test_answers_count_with_what_other_queries_hold(tmp_path: Path, q: str) -> None:
    """They were counted nowhere until they were sent. Here little is read, and the answer has 200 kB."""
    async with cluster(tmp_path, queries_bytes_max=1 << 20) as (w, _):
        assert (await w.write(ONE, "/write")).status_code == 204
        memory = w.frontend._queries.memory
        with memory.share() as others:
            others.hold((1 << 20) - 50_000)
            refused = (await w.http.post("/query", data={"q": q})).text
        assert refused.count("(queries_bytes_max); ask again") == 1
        assert (await w.http.post("/query", data={"q": q})).text.count('"error"') == 0
        assert memory.held == 0


@pytest.mark.slow
async def test_a_request_does_not_wait_for_itself(tmp_path: Path) -> None:
    """Its first answer counted as that of others. So it was told to ask again, for ever, by an idle frontend."""
    async with cluster(tmp_path, queries_bytes_max=1 << 20) as (w, _):
        lines = [f'long,host=h{number} s="{number}{"x" * 1_000}" 1' for number in range(900)]
        assert (await w.write("\n".join([ONE, *lines]), "/write")).status_code == 204
        q = f"{FILLED.format(200)}; SELECT last(s) FROM long GROUP BY host LIMIT 1 OFFSET 1"
        results = (await w.http.post("/query", data={"q": q})).json()["results"]
        assert [one.get("error") for one in results] == [None, None]
        assert w.frontend._queries.memory.held == 0


async def test_one_answer_takes_no_more_than_all_queries_may(tmp_path: Path) -> None:
    """A request may have thousands of statements, and each may list all tables."""
    async with cluster(tmp_path, queries_bytes_max=20_000) as (w, _):
        assert (await w.write(ONE, "/write")).status_code == 204
        answer = await w.http.post("/query", data={"q": "SHOW FIELD KEYS;" * 1_000})
        assert answer.text.count("(queries_bytes_max): add a LIMIT") == 1


@pytest.mark.slow
async def test_many_measurements(tmp_path: Path) -> None:
    """Those that lack a column of the condition are not read. Who misses his deadline is told to name one."""
    async with cluster(tmp_path) as c:
        w, scans = c.world, c.nodes["dn-1"].wire.scans
        lines = [f"m{number},host=a v=1 1" for number in range(TAGS_IN_QUERY_MAX + 1)]
        assert (await w.write("\n".join([*lines, "n,host=b,dc=x v=1,w=2 1"]), "/write")).status_code == 204
        for where in ("dc = 'x'", "dc =~ /^(x|y)$/", "w > 1", "dc = 'x' AND time > 0"):
            scans.clear()
            assert [one["name"] for one in await ask(w, f"SHOW TAG VALUES WITH KEY = host WHERE {where}")] == ["n"]
            assert len(scans) == 1, where
        await c.nodes["dn-1"].wire.stop()
        for source, told in (("", True), ("FROM n", False)):
            asked = {"q": f"SHOW TAG VALUES {source} WITH KEY = host WHERE v > 0"}
            answer = await w.http.get("/query", params=asked, headers={"x-deadline-ms": "300"})
            error = answer.json()["results"][0]["error"]
            assert ("34 measurements" in error and "name one" in error) is told, error


@pytest.mark.slow
async def test_all_fields_of_a_wide_measurement_can_be_asked_for(tmp_path: Path) -> None:
    """Telegraf makes hundreds of them for MySQL. Their condition was too deep to be read."""
    async with cluster(tmp_path) as (w, _):
        fields = ",".join(f"f{number:03}=1" for number in range(900))
        assert (await w.write(f"wide {fields} 1", "/write")).status_code == 204
        for asked in ("*", "count(*)", "last(*)"):
            (found,) = await ask(w, f"SELECT {asked} FROM wide")
            assert [row[1:] for row in found["values"]] == [[1] * 900], asked


@pytest.mark.slow
async def test_pages_have_each_row_once(tmp_path: Path) -> None:
    """Telegraf gives all its series one time. Such rows had another order in each page, so some were in none."""
    async with cluster(tmp_path) as (w, _):
        lines = [f"m,host=h{n % 20:02} n={n}i {n // 20}" for n in range(100)]
        assert (await w.write("\n".join(lines), "/write")).status_code == 204
        for asked, wanted in [
            ("n FROM m", range(100)),
            ("n, host FROM m ORDER BY time DESC", range(99, -1, -1)),
            ("n AS host FROM m", range(100)),
        ]:
            pages = [await ask(w, f"SELECT {asked} LIMIT 15 OFFSET {offset}") for offset in range(0, 100, 15)]
            assert [row[1] for (page,) in pages for row in page["values"]] == [*wanted], asked
        pages = [await ask(w, f"SELECT n FROM m GROUP BY dc LIMIT 15 OFFSET {offset}") for offset in range(0, 100, 15)]
        assert sorted(row[1] for (page,) in pages for row in page["values"]) == [*range(100)]


async def test_a_long_number_is_not_repeated(tmp_path: Path) -> None:
    """200 kB of digits, once for each of a thousand functions, took over a gigabyte."""
    async with cluster(tmp_path) as (w, _):
        assert (await w.write("m v=1 1", "/write")).status_code == 204
        assert "at most 400 digits" in await ask(w, f"SELECT max(v) FROM m GROUP BY time(1h) fill({'1' * 401})")

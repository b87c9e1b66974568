"""The HTTP API of the frontend over real HTTP, before a real metasrv; most tests can reach no datanode."""

import asyncio
import gzip
import io
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from groundwork.runtime.clock import SystemClock
from metasrv.core.commands import Close
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import ENOUGH, World, cluster, world

WRITE_PATHS = ("/v1/influxdb/write", "/v1/influxdb/api/v2/write", "/api/v2/write", "/write", "/api/v3/write_lp")
CPU = "CREATE TABLE cpu (host STRING PRIMARY KEY, greptime_timestamp TIMESTAMP(9) TIME INDEX, v DOUBLE)"


@pytest.fixture(scope="module")
def shared() -> Iterator[tuple[asyncio.Runner, World]]:
    """One frontend for most of the tests, and the loop that it runs on."""
    with asyncio.Runner() as runner:
        made = world()
        yield runner, runner.run(made.__aenter__())
        runner.run(made.__aexit__(None, None, None))


@pytest.fixture
def run_async(shared: tuple[asyncio.Runner, World]) -> Callable[[Coroutine[Any, Any, None]], None]:
    """On that loop."""
    return shared[0].run


@pytest.fixture
def w(shared: tuple[asyncio.Runner, World]) -> World:
    """That frontend, for tests that make no table."""
    return shared[1]


@pytest.fixture
def own(shared: tuple[asyncio.Runner, World]) -> Iterator[World]:
    """A frontend of a test's own."""
    runner, made = shared[0], world()
    yield runner.run(made.__aenter__())
    runner.run(made.__aexit__(None, None, None))


async def test_all_or_nothing_on_request(own: World) -> None:
    """With accept_partial=false a bad line refuses the body: 400 with the line and the reason, and no table is made."""
    await own.sql(CPU)
    for path in ("/api/v3/write_lp", "/write"):
        for lines, number, words in [
            ("mem,host=a v=1 1\ncpu,host=a v=oops 2\n", 2, "'oops'"),
            ('mem,host=a v=1 1\nmem,host=a v=2 2\ncpu,host=a v="x" 3', 3, "field type conflict"),
        ]:
            answer = await own.write(lines, path, params={"accept_partial": "false"})
            assert answer.status_code == 400
            body = answer.json()
            assert body["error"].startswith(f"parsing failed for write_lp endpoint: line {number}: ")
            assert body["code"] == "invalid"
            assert "nothing of this request was written" in body["message"]
            [told] = body["data"]
            assert (told["line_number"], told["original_line"]) == (number, lines.split("\n")[number - 1])
            assert words in told["error_message"]
    assert await own.rows("SHOW TABLES") == [["cpu"]]


async def test_every_path_makes_tables(own: World) -> None:
    """All write paths lead to one place. With no datanode to be reached, 503 names the regions without the rows."""

    async def write(table: str, path: str) -> None:
        answer = await own.write(
            f"{table},host=a v=1,n=2i 1", path, params={"db": "public", "bucket": "b"}, headers=ENOUGH
        )
        assert answer.status_code == 503
        assert answer.headers["retry-after"] == "1"
        body = answer.json()
        assert body["regions_undone"] == 1
        assert body["regions"][0]["table"] == table
        assert body["regions"][0]["reason"] == "UNREACHABLE"
        assert "can be sent again" in body["error"]

    await asyncio.gather(*(write(f"t{n}", path) for n, path in enumerate(WRITE_PATHS)))
    assert await own.rows("SHOW TABLES") == [[f"t{n}"] for n in range(len(WRITE_PATHS))]


async def test_gzip_and_limits() -> None:
    """Unpacked within the limit; over it 413, packed or not; what is not gzip is 415 or named."""
    async with world(request_bytes_max=10_000) as w:
        packed = {"content-encoding": "gzip"}
        bad = b"cpu v=oops"
        assert (await w.write(gzip.compress(bad), headers=packed)).json()["data"][0]["line_number"] == 1
        assert (await w.write(gzip.compress(b"#\n") + gzip.compress(bad), headers=packed)).json()["data"][0][
            "line_number"
        ] == 2
        assert (await w.write(gzip.compress(b" " * 10_001), headers=packed)).status_code == 413
        assert (await w.write(b" " * 10_001)).status_code == 413
        assert (await w.write(_chunks(101), headers={})).status_code == 413
        assert (await w.write(b"not gzip", headers=packed)).status_code == 415
        assert (await w.write(gzip.compress(bad)[:-9], headers=packed)).status_code == 415
        assert (await w.write(bad, headers={"content-encoding": "br"})).status_code == 415
        assert (await w.write(b"")).status_code == 204


async def test_an_oversized_batch_is_413_and_nothing_of_it_is_kept() -> None:
    """HTTP 413 for a batch over request_bytes_max, by either write path, before any row of it is looked at."""
    async with world(request_bytes_max=1_000) as w:
        batch = "\n".join(f"cpu,host=h{n} v={n}" for n in range(200))
        for path in ("/v1/influxdb/write", "/v1/influxdb/api/v2/write"):
            answer = await w.write(batch, path)
            assert answer.status_code == 413 and "1000" in answer.json()["error"]
        assert await w.rows("SHOW TABLES") == []


async def _chunks(count: int) -> Any:
    for _ in range(count):
        yield b" " * 100


async def test_in_flight_limit() -> None:
    """Bodies together over the limit are turned away with 503 and a time to come back; one alone never is."""
    async with world(in_flight_bytes_max=1_000) as w:
        slow = asyncio.create_task(w.write("cpu,host=a v=1 1" + " " * 2_500))
        while b"frontend_in_flight_bytes 2516" not in (await w.http.get("/metrics")).content:
            assert not slow.done()
        answer = await w.write("cpu,host=a v=1 1")
        assert answer.status_code == 503
        assert answer.headers["retry-after"] == "1"
        assert "(in_flight_bytes_max); ask again" in answer.json()["error"]
        await w.replica.proposer.commit(Close(closed=True))  # nobody waits for an owner any more
        assert (await slow).status_code == 503
        assert b"frontend_in_flight_bytes 0" in (await w.http.get("/metrics")).content


async def test_wrong_requests_are_named(w: World) -> None:
    """Precision and deadlines that are none."""
    answer = await w.write("m f=1", params={"precision": "day"})
    assert (answer.status_code, "precision" in answer.json()["error"]) == (400, True)
    answer = await w.write("m f=1", headers={"x-deadline-ms": "soon"})
    assert (answer.status_code, "x-deadline-ms" in answer.json()["error"]) == (400, True)
    answer = await w.write("m f=1", headers={"x-greptime-timeout": "soon"})
    assert (answer.status_code, "x-greptime-timeout" in answer.json()["error"]) == (400, True)


async def test_what_clients_ask_before_they_write(w: World) -> None:
    """Ping, health, readiness and metrics."""
    for path in ("/ping", "/v1/influxdb/ping"):
        answer = await w.http.get(path)
        assert answer.status_code == 204
        assert "x-influxdb-version" in answer.headers
    verbose = await w.http.get("/ping?verbose=true")  # the client for Arduino takes nothing but 200
    assert (verbose.status_code, verbose.json()) == (200, {"version": verbose.headers["x-influxdb-version"]})
    assert (await w.http.get("/ping?verbose=false")).status_code == 204
    assert (await w.http.get("/v1/influxdb/health")).json()["status"] == "pass"
    assert (await w.http.get("/health")).json()["status"] == "pass"
    assert (await w.http.get("/ready")).json()["ready"] is True
    assert b"frontend_requests_total" in (await w.http.get("/metrics")).content


async def test_a_query_in_flux_is_told_what_to_do(w: World) -> None:
    """The sensor of Home Assistant begins so. After a 404 it blamed the bucket and the token."""
    answer = await w.http.post("/api/v2/query?org=any", json={"query": "buckets()"})
    assert answer.status_code == 400
    assert "ask in InfluxQL" in answer.json()["message"]


@pytest.mark.parametrize("path", ["/api/v2/delete", "/v1/influxdb/api/v2/delete"])
async def test_a_delete_of_influxdb_2_is_told_what_to_do(w: World, path: str) -> None:
    """It got a 404 without a reason."""
    answer = await w.http.post(f"{path}?org=any&bucket=public", json={"predicate": '_measurement="cpu"'})
    assert answer.status_code == 400
    assert "nothing was deleted: send SQL" in answer.json()["message"]


async def test_schema_conflicts(tmp_path: Path) -> None:
    """A changed type and a tag used as a field are refused by name; new tags and fields widen the table."""
    async with cluster(tmp_path) as (own, _):
        await own.sql(CPU)
        for line, words in [
            ("cpu,host=a v=t 1", "table 'cpu': field type conflict: 'v' is float64, and this line has bool"),
            ("cpu,v=a x=1 1", "table 'cpu': 'v' is a field of type float64, not a tag"),
            ("cpu host=1 1", "table 'cpu': 'host' is a tag, not a field"),
            ("cpu,host=a greptime_timestamp=1 1", "table 'cpu': 'greptime_timestamp' is the time column"),
        ]:
            answer = await own.write(line)
            assert answer.status_code == 400, line
            assert words in answer.json()["error"]
        assert (await own.write('cpu,host=a,dc=b v=2,note="x",n=3u 2')).status_code == 204
        assert [row[:2] for row in await own.rows("DESC TABLE cpu")] == [
            ["host", "String"], ["greptime_timestamp", "TimestampNanosecond"], ["v", "Float64"],
            ["dc", "String"], ["note", "String"], ["n", "UInt64"],
        ]  # fmt: skip


@pytest.mark.slow
async def test_many_first_writes_at_once(own: World) -> None:
    """Concurrent first writes of one table, with different fields, make one table that has them all."""
    lines = [f"cpu,host=a f{i % 5}=1 {i}" for i in range(30)]
    answers = await asyncio.gather(*(own.write(line, headers=ENOUGH) for line in lines))
    assert {a.status_code for a in answers} == {503}
    assert {row[0] for row in await own.rows("DESC TABLE cpu")} == {
        "host", "greptime_timestamp", *(f"f{i}" for i in range(5)),
    }  # fmt: skip


async def test_the_new_tables_of_a_body_are_made_side_by_side() -> None:
    """Each commit waits for seven others here. The tables are spread over the datanodes, as if made one by one."""
    async with world() as w:
        for name in ("dn-2", "dn-3", "dn-4"):
            await w.replica.register(name)
        assert (await w.sql("CREATE DATABASE new")).status_code == 200  # that is one commit, which has no others
        w.replica.consensus.together = asyncio.Barrier(8)
        lines = "\n".join(f"t{n} v=1 1" for n in range(8))
        writing, routes = asyncio.create_task(w.write(lines, params={"db": "new"})), w.frontend.routes
        await until(lambda: len(list(routes.tables())) == 8, SystemClock(), "all tables are made")
        owners = [routes.route(region) for table in routes.tables() for region in table.region_ids]
        assert Counter(route.node_id for route in owners if route) == {f"dn-{n}": 2 for n in range(1, 5)}
        w.replica.consensus.together = None
        await w.replica.proposer.commit(Close(closed=True))
        assert (await writing).status_code == 503  # no datanode can be reached here


CREATE = (
    "CREATE TABLE IF NOT EXISTS t (host STRING, ts TIMESTAMP(9) TIME INDEX, v DOUBLE, PRIMARY KEY(host)) "
    "PARTITION BY HASH (host) PARTITIONS 3"
)


async def test_catalog_statements(own: World) -> None:
    """The shapes of answers, exactly, for statements that need no datanode."""
    created = (await own.sql(CREATE)).json()
    assert created["output"] == [{"affectedrows": 0}]
    assert isinstance(created["execution_time_ms"], int)
    assert (await own.sql(CREATE)).status_code == 200
    again = await own.sql(CREATE.replace("IF NOT EXISTS", ""))
    assert (again.status_code, again.json()["code"]) == (400, 4000)
    shown = (await own.sql("SHOW TABLES LIKE 't%'; DESCRIBE TABLE t")).json()["output"]
    assert shown[0] == {
        "records": {
            "schema": {"column_schemas": [{"name": "Tables", "data_type": "String"}]},
            "rows": [["t"]],
            "total_rows": 1,
        }
    }
    assert shown[1]["records"]["rows"] == [
        ["host", "String", "PRI", "NO", "", "TAG"],
        ["ts", "TimestampNanosecond", "PRI", "NO", "", "TIMESTAMP"],
        ["v", "Float64", "", "YES", "", "FIELD"],
    ]
    table = own.frontend.routes.table("t")
    assert table is not None
    assert (len(table.region_ids), table.partition_columns) == (3, ("host",))
    assert (await own.sql("DROP TABLE t")).json()["output"] == [{"affectedrows": 0}]
    gone = await own.sql("DESC TABLE t")
    assert (gone.status_code, gone.json()["code"]) == (400, 4001)
    assert (await own.sql("DROP TABLE t")).json()["code"] == 4001
    assert (await own.sql("DROP TABLE IF EXISTS t")).status_code == 200


async def test_get_changes_nothing(own: World) -> None:
    """By GET there are reads only, whatever stands before them in the text; a refusal says to use POST."""
    await own.sql(CREATE)
    for text in (
        "DROP TABLE t",
        "SELECT 1; drop table t",
        "INSERT INTO t VALUES ('a', 1, 1)",
        "CREATE TABLE u ()",
    ):
        for method in ("GET", "HEAD"):
            refused = await own.http.request(method, "/v1/sql", params={"sql": text})
            assert (refused.status_code, refused.headers["x-greptime-err-code"]) == (400, "1001")
        assert "with POST" in (await own.http.get("/v1/sql", params={"sql": text})).json()["error"]
    for text in ("SHOW TABLES", "DESC t", "DESCRIBE TABLE t", "WITH x AS (SELECT 1) SELECT * FROM x"):
        assert (await own.http.get("/v1/sql", params={"sql": text})).status_code == 200
    assert await own.rows("SHOW TABLES") == [["t"]]


async def test_queries_without_tables(w: World) -> None:
    """As form, as query string, as Arrow; several statements in one text."""
    answer = await w.sql("SELECT 1 AS one, 'x' AS x")
    assert answer.json()["output"][0]["records"] == {
        "schema": {"column_schemas": [{"name": "one", "data_type": "Int64"}, {"name": "x", "data_type": "String"}]},
        "rows": [[1, "x"]],
        "total_rows": 1,
    }
    assert (await w.http.get("/v1/sql", params={"sql": "SELECT 2"})).json()["output"][0]["records"]["rows"] == [[2]]
    arrow = await w.sql("SELECT 3 AS three", format="arrow")
    assert arrow.headers["content-type"] == "application/vnd.apache.arrow.stream"
    with pa.ipc.open_stream(io.BytesIO(arrow.content)) as stream:
        assert stream.read_all().to_pydict() == {"three": [3]}
    csv = await w.sql("SELECT 3 AS three, 'a,b' AS x", format="csv")
    assert (csv.text, csv.headers["content-type"]) == ('"three","x"\n3,"a,b"\n', "text/csv; charset=utf-8")
    parquet = await w.sql("SELECT 3 AS three", format="parquet")
    assert pq.read_table(io.BytesIO(parquet.content)).to_pydict() == {"three": [3]}
    assert len((await w.sql("SELECT 1; SELECT 2;")).json()["output"]) == 2


@pytest.mark.parametrize(
    ("sql", "status", "code", "words"),
    [
        ("SELECT * FROM nope", 400, 4001, "Table not found: nope"),
        ("SELEC 1", 400, 2000, "SELEC is not supported"),
        ("SELECT 1 +", 400, 2000, "ParserError"),
        ("SELECT 1/0", 400, 3001, "Divide by zero"),
        ("SELECT CAST('x' AS BIGINT)", 400, 3001, "Cannot cast string 'x'"),
        ("UPDATE t SET v = 1", 400, 1001, "UPDATE is not supported"),
        ("DELETE FROM nope", 400, 4001, "Table not found: nope"),
        ("CREATE TABLE nowhere.t (ts TIMESTAMP TIME INDEX)", 400, 4004, "no database 'nowhere'"),
        ("DROP DATABASE nowhere", 400, 4004, "no database 'nowhere'"),
        ("CREATE TABLE t (ts TIMESTAMP TIME INDEX, v UUID)", 400, 1001, "type UUID is not supported"),
        ("CREATE TABLE t (ts TIMESTAMP TIME INDEX, PRIMARY KEY (a))", 400, 4002, "there is no column 'a'"),
        (
            "CREATE TABLE t (a STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX) PARTITION BY HASH (a) PARTITIONS 0",
            400,
            1004,
            "PARTITIONS 0: not 1 to",
        ),
        ("", 400, 1004, "form field"),
        ("CREATE TABLE t (a STRING)", 400, 2000, "TIME INDEX"),
        ("INSERT INTO nope VALUES (1)", 400, 4001, "Table not found: nope"),
    ],
)
async def test_sql_refusals(w: World, sql: str, status: int, code: int, words: str) -> None:
    """A code, the words, and the time it took."""
    answer = await w.sql(sql)
    body = answer.json()
    assert (answer.status_code, body["code"]) == (status, code)
    assert words in body["error"]
    assert "\n" not in body["error"]
    assert "execution_time_ms" in body
    assert answer.headers["x-greptime-err-code"] == str(code)


async def test_wrong_sql_requests_are_named(w: World) -> None:
    """Formats, consistency and bodies that are none."""
    assert "format" in (await w.sql("SELECT 1", format="xml")).json()["error"]
    assert "consistency" in (await w.sql("SELECT 1", consistency="maybe")).json()["error"]
    answer = await w.http.post("/v1/sql", json={"sql": "SELECT 1"})
    assert (answer.status_code, "content-type" in answer.json()["error"]) == (400, True)


@pytest.mark.slow
async def test_a_region_that_cannot_be_read(own: World) -> None:
    """After the deadline: 503, the region and why."""
    await own.sql(CREATE)
    # A query over an empty time range asks no region; it starts the engine, too, which takes a moment.
    assert await own.rows("SELECT count(*) FROM t WHERE ts > '2024-01-01' AND ts < '2023-01-01'") == [[0]]
    answer = await own.http.post(
        "/v1/sql", data={"sql": "SELECT * FROM t WHERE host = 'a'"}, headers={"x-greptime-timeout": "8000ms"}
    )
    assert (answer.status_code, answer.json()["code"]) == (503, 5000)
    assert "UNREACHABLE" in answer.json()["error"]

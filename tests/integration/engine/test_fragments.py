"""Parts of a query that a datanode computes over a region: as the frontend cuts them, and others that it refuses."""

import json

import numpy as np
import pyarrow as pa
import pytest
from datafusion.substrait import Plan, Serde

from groundwork.core.fragments import FRAGMENT_BYTES_MAX, Json
from groundwork.core.table import Table
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metasrv_frontend.core.session import Session
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.wire import Query
from tests.integration.engine.cluster import V1, Node, Row
from tests.integration.engine.test_scans import ROWS, WIDE, put
from tests.sim.objects import Bucket

TABLE = Table(7, "cpu", WIDE)
HOUR_NS = 3_600 * 10**9


def asked(sql: str, table: Table = TABLE) -> tuple[list[str], bytes]:
    """The columns and the fragment of a query over one table."""
    [part] = QueryEngine(1 << 20).plan(Query(sql, (table,), Session())).split.parts
    return list(part.columns), part.plan


async def compute(node: Node, sql: str, table: Table = TABLE) -> list[tuple[object, ...]]:
    """What the region sends for it."""
    columns, fragment = asked(sql, table)
    found = await node.scan(10, columns=columns, fragment=fragment)
    assert isinstance(found, pa.Table), found
    return list(zip(*(column.to_pylist() for column in found.columns), strict=True))


@pytest.mark.slow
async def test_results_travel_and_not_rows(bucket: Bucket) -> None:
    """Rows of a file are counted without a look at it; its footer is fetched once, and only the columns needed."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10, schema=WIDE)
    await put(a, np.arange(6 * ROWS), 1)
    bucket.got_bytes = 0
    assert await compute(a, "SELECT count(*) FROM cpu") == [(6 * ROWS,)]
    assert bucket.got_bytes == 0
    by_host = "SELECT host, max(a), count(a) FROM cpu WHERE a > 0.5 GROUP BY host"
    expected = [(f"host-{n}", 1.0, 6 * ROWS // 10) for n in range(10)]
    assert sorted(await compute(a, by_host)) == expected
    first, bucket.got_bytes = bucket.got_bytes, 0
    assert sorted(await compute(a, by_host)) == expected
    assert bucket.got_bytes < first < a.info().sst_bytes / 5
    await a.kill()


async def test_p1_a_fragment_sees_each_row_once(bucket: Bucket) -> None:
    """P1: what was replaced, deleted or is in memory still counts as a scan tells it."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    table = Table(7, "cpu", V1)
    counted, summed = "SELECT count(*) FROM cpu", "SELECT sum(value) FROM cpu"
    await a.put(10, [("h", n, 1.0) for n in range(10)])
    await a.engine.flush([])
    await a.put(10, [("h", n, 2.0) for n in range(5, 15)])
    assert (await compute(a, counted, table), await compute(a, summed, table)) == ([(15,)], [(25.0,)])
    await a.engine.flush([])
    assert (await compute(a, counted, table), await compute(a, summed, table)) == ([(15,)], [(25.0,)])
    await a.put(10, [("h", 3, None), ("h", 14, None)], deletes=True)
    assert (await compute(a, counted, table), await compute(a, summed, table)) == ([(13,)], [(22.0,)])
    await a.engine.flush([])
    assert (await compute(a, counted, table), await compute(a, summed, table)) == ([(13,)], [(22.0,)])
    await a.kill()


@pytest.mark.parametrize(
    ("files", "in_memory", "told"),
    [
        ([[("h1", 0, 1.0)], [("h1", HOUR_NS, 2.0)]], [], {"h1": 2.0}),
        ([[("h1", 0, 1.0), ("h2", 0, 3.0)], [("h1", HOUR_NS, 2.0)]], [], {"h1": 2.0, "h2": 3.0}),
        ([[("h1", 0, 1.0), ("h1", 2_000, 2.0)]], [("h1", 1_000, 4.0)], {"h1": 2.0}),
    ],
    ids=["it is in the newest file", "a series is in the older file alone", "rows in memory are older"],
)
async def test_the_last_value_is_that_of_the_newest_row(
    bucket: Bucket, files: list[list[Row]], in_memory: list[Row], told: dict[str, float]
) -> None:
    """Wherever it is, and although not every file is read for it."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    for rows in files:
        await a.put(10, rows)
        await a.engine.flush([])
    if in_memory:
        await a.put(10, in_memory)
    columns, fragment = asked("SELECT host, last_value(value ORDER BY ts) FROM cpu GROUP BY host", Table(7, "cpu", V1))
    found = await a.rows(10, columns=columns, fragment=fragment)
    assert {host: value for _, host, value in sorted((ts, host, value) for host, value, _, ts in found)} == told
    await a.kill()


async def test_what_is_remembered_of_a_file_holds_for_the_next_question(bucket: Bucket) -> None:
    """A file is skipped for one question, and has the answer to another. So may a row that is not the newest."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    for rows in ([("h1", 1, 1.0), ("h2", 1, 2.0)], [("h1", 5, 3.0), ("h1", 6, 9.0), ("h2", 5, 9.0)]):
        await a.put(10, rows)
        await a.engine.flush([])

    async def last(where: str) -> dict[str, float]:
        sql = f"SELECT host, last_value(value ORDER BY ts) FROM cpu {where} GROUP BY host"
        columns, fragment = asked(sql, Table(7, "cpu", V1))
        found = await a.rows(10, columns=columns, fragment=fragment)
        return {host: value for _, host, value in sorted((ts, host, value) for host, value, _, ts in found)}

    assert await last("") == {"h1": 9.0, "h2": 9.0}
    read = bucket.got_bytes
    assert await last("") == {"h1": 9.0, "h2": 9.0}
    assert bucket.got_bytes - read < a.info().sst_bytes, "the older file is not read again"
    assert await last("WHERE value < 5") == {"h1": 3.0, "h2": 2.0}
    await a.kill()


def changed(old: str, new: str) -> bytes:
    """A fragment in which a word is another one."""
    plan: Json = json.loads(Serde.deserialize_bytes(asked("SELECT abs(a) FROM cpu")[1]).to_json())
    text = json.dumps(plan)
    assert old in text
    return Plan.from_json(text.replace(old, new)).encode()


@pytest.mark.parametrize(
    ("fragment", "words"),
    [
        (changed('"abs"', '"repeat"'), "a function that datanodes do not compute"),
        (changed('"rows_56"', '"rows"'), "another table than 'rows_56'"),
        (b"no plan", "cannot run it"),
        (bytes(FRAGMENT_BYTES_MAX + 1), f"at most {FRAGMENT_BYTES_MAX:,}"),
    ],
)
async def test_other_plans_are_refused(bucket: Bucket, fragment: bytes, words: str) -> None:
    """A datanode runs nothing that may take any time or memory."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10, schema=WIDE)
    refused = await a.scan(10, columns=["a"], fragment=fragment)
    assert isinstance(refused, pb.RegionOutcome) and refused.outcome == pb.BAD_REQUEST
    assert words in refused.message
    await a.kill()

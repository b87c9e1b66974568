"""A file has a long tag once for many rows. Spelled out they are many times what a scan may hold."""

import pyarrow as pa
import pytest
from msgspec.structs import replace

from datanode_agent.engine import answers, computing, reading, skipping, sst
from datanode_agent.engine.merge import plain, plain_bytes, stored_schema
from datanode_agent.engine.reading import Footers, RowGroups, Wanted
from groundwork.core.table import TIME_MAX, TIME_MIN, ColumnType, Table
from tests.integration.engine.cluster import V1, V2, Node
from tests.integration.engine.test_fragments import compute
from tests.sim.objects import Bucket

LONG, BOUND = "x" * 2_000, 100_000


@pytest.mark.parametrize("limit", [0, 290])
async def test_few_are_spelled_out_at_once(bucket: Bucket, monkeypatch: pytest.MonkeyPatch, limit: int) -> None:
    """All rows come, in messages that are no larger than a portion."""
    monkeypatch.setattr(answers, "SPELLED_BYTES", BOUND)
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    await a.put(10, [(LONG, n, 1.0) for n in range(300)])
    await a.engine.flush([])
    found = await a.scan(10, limit=limit)
    assert isinstance(found, pa.Table)
    assert found.column("ts").cast(pa.int64()).to_pylist() == [*range(limit or 300)]
    assert max(batch.nbytes for batch in found.to_batches()) <= BOUND
    await a.kill()


async def test_long_keys_are_not_compared(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    """For the last value of each series they are not kept, and not spelled out: the older file is read."""
    sizes: list[int] = []

    def spelled(rows: pa.Table) -> pa.Table:
        sizes.append(plain_bytes(rows))
        return plain(rows)

    for module in (skipping, computing):
        monkeypatch.setattr(module, "SPELLED_BYTES", BOUND)
    monkeypatch.setattr(skipping, "plain", spelled)
    a = await Node(bucket, "a", 1).start()
    await a.open(10, schema=V2)
    for time in (1_000, 2_000):
        await a.put(10, [(LONG, time, 1.0, None, f"rack-{n}") for n in range(300)], schema=V2)
        await a.engine.flush([])
    found = await compute(a, "SELECT host, rack, max(ts) FROM cpu GROUP BY host, rack", Table(7, "cpu", V2))
    assert len(found) == 600
    assert max(sizes, default=0) <= BOUND
    await a.kill()


@pytest.mark.parametrize("kind", ["binary", "json"])
async def test_tags_that_are_read_without_a_dictionary(kind: ColumnType, monkeypatch: pytest.MonkeyPatch) -> None:
    """Of these one row group is decoded at a time, for a scan as for a merge."""
    for module in (sst, reading):
        monkeypatch.setattr(module, "GROUP_BYTES", BOUND)
    schema = replace(V1, columns=(replace(V1.columns[0], type=kind), *V1.columns[1:]))
    stored = stored_schema(schema)
    values = {name: [LONG] * 300 if name == "host" else [0] * 300 for name in stored.names}
    body, file = sst.write_sst(pa.table(values, schema=stored), schema, "a file", 1, 0)

    async def get_part(_: str, start: int, end: int) -> bytes:
        return body[start:end]

    wanted = Wanted(schema, ["host", "ts"], TIME_MIN, TIME_MAX, {}, BOUND)
    fetched = await RowGroups(file, get_part, Footers(0), wanted).next()
    assert fetched is not None
    assert fetched.decode().nbytes <= BOUND

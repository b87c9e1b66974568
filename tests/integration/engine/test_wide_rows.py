"""Tables with very many columns, or values of tags: what a flush or a scan holds grows as their rows do."""

import asyncio
import random

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from datanode_agent.engine import new_files
from datanode_agent.engine.memtable import Live, stack
from datanode_agent.engine.merge import OP, ORDER, Op, Source, coded, conform, take_final
from datanode_agent.engine.new_files import Target
from datanode_agent.engine.reading import Footers, RowGroups, Wanted
from datanode_agent.engine.sst import cut
from groundwork.core.arrow import arrow_schema
from groundwork.core.manifest import in_order
from groundwork.core.table import TIME_MAX, TIME_MIN, Column, ColumnRole, Schema
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, V1, Node, R
from tests.integration.engine.test_wrong_clocks import files
from tests.sim.objects import Bucket

NARROW = Schema(1, (Column("host", "string", ColumnRole.TAG), Column("ts", "timestamp_ms", ColumnRole.TIME)))
MORE = [Column(f"f{n}", "float64", ColumnRole.FIELD, since_version=2, number=10 + n) for n in range(200)]
WIDE = Schema(2, (*V1.columns, *MORE))


def _batch(hosts: list[str]) -> pa.RecordBatch:
    return pa.record_batch([hosts, [0] * len(hosts)], schema=arrow_schema(NARROW))


@pytest.mark.parametrize("shuffled", [False, True])
def test_p1_a_flush_in_turns_keeps_the_order_of_writes(monkeypatch: pytest.MonkeyPatch, shuffled: bool) -> None:
    """P1: the later file has the later write, and its deletions stay for the rows of the earlier ones."""
    monkeypatch.setattr(new_files, "FLUSH_VALUES", 50)
    chance = random.Random(1)
    parts = [Live(_batch([f"h{chance.randrange(20)}"]), 1, n, 1, deletes=chance.random() < 0.4) for n in range(100)]
    wanted = {part.batch["host"][0].as_py(): part.deletes for part in parts}
    if shuffled:
        chance.shuffle(parts)
    made = {sst: body for body, sst in Target(NARROW, R, "n", 1, 0, True, TIME_MIN).write(stack(parts, NARROW))}
    read = [row for sst in in_order(made) for row in pq.read_table(pa.BufferReader(made[sst])).to_pylist()]
    found = {row["host"]: row[OP] == Op.DELETE for row in read}
    assert len(made) == 10
    assert {host for host, gone in found.items() if not gone} == {host for host, gone in wanted.items() if not gone}


def test_p1_a_turn_of_a_flush_writes_only_the_columns_that_it_has_values_in(monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: one value keeps its column. The nulls of all others took minutes, and other flushes waited."""
    monkeypatch.setattr(new_files, "FLUSH_VALUES", 10 * (len(WIDE.columns) + len(ORDER)))
    old = pa.record_batch([["h"] * 25, range(25), [1.0] * 25], schema=arrow_schema(V1))
    new = pa.RecordBatch.from_pylist([{"host": "h", "ts": 25, "f7": 7.0}], schema=arrow_schema(WIDE))
    rows = stack([Live(old, 1, 1, 1), Live(new, 1, 26, 2)], WIDE)
    made = [pq.read_table(pa.BufferReader(body)) for body, _ in Target(WIDE, R, "n", 1, 0, True, TIME_MIN).write(rows)]
    assert [file.column_names[3 : -len(ORDER)] for file in made] == [[], [], ["f7"]]
    assert pa.concat_tables(conform(file, WIDE) for file in made).equals(rows)


@pytest.mark.parametrize("replayed", [False, True])
async def test_a_scan_has_rows_flushed_that_new_columns_make_too_large(bucket: Bucket, replayed: bool) -> None:
    """One line with hundreds of new fields made `SELECT *` take gigabytes, on one datanode after the other."""
    config = msgspec.structs.replace(QUIET, scan_budget_bytes=16 << 20, tick_ms=100)
    node, epoch = await Node(bucket, "a", 1, config).start(), 10
    await node.open(epoch)
    await node.put(epoch, [("h", ts, 1.0) for ts in range(5_000)])
    if replayed:
        await node.kill()
        over, node, epoch = [node.lane], await Node(bucket, "b", 2, config).start(), 20
        await node.open(epoch, over=over)
    node.tell(schema=WIDE)
    refused = await node.scan(epoch)
    assert isinstance(refused, pb.RegionOutcome) and refused.outcome == pb.OVERLOADED
    await asyncio.sleep(1)
    found = await node.scan(epoch)
    assert files(node) and isinstance(found, pa.Table) and found.shape == (5_000, len(WIDE.columns))
    await node.kill()


@pytest.mark.parametrize(("start", "tags", "count"), [(1, {}, 19_999), (TIME_MIN, {"host": ["a"]}, 10_000)])
async def test_new_columns_take_no_memory_where_a_part_of_an_old_file_is_read(
    start: int, tags: dict[str, list[str]], count: int
) -> None:
    """One `SELECT *` with a range of time took gigabytes, and was asked of one datanode after the other."""
    batch = pa.record_batch([["a", "b"] * 10_000, range(20_000)], schema=arrow_schema(NARROW))
    ((body, sst),) = Target(NARROW, R, "n", 1, 0, True, TIME_MIN).write(stack([Live(batch, 1, 1, 1)], NARROW))

    async def get_part(_key: str, start: int, end: int) -> bytes:
        return body[start:end]

    wide = Schema(2, (*NARROW.columns, *MORE))
    wanted = Wanted(wide, [column.name for column in wide.columns], start, TIME_MAX, tags)
    fetched = await RowGroups(sst, get_part, Footers(0), wanted).next()
    assert fetched is not None
    rows = fetched.decode()
    assert rows.shape == (count, len(wide.columns))
    assert rows.get_total_buffer_size() < 1 << 20


def test_columns_of_nulls_count_with_all_their_bytes() -> None:
    """They share one buffer. Old rows of a table with many new columns became one message of hundreds of megabytes."""
    rows = conform(pa.table([_batch(["h"] * 10_000).column(0)], ["host"]), WIDE)
    assert max(piece.nbytes for piece in cut(rows, 1 << 20)) < 1.1 * (1 << 20)


def test_a_step_sorts_only_the_tags_of_its_own_rows() -> None:
    """It sorted those of whole row groups, so the time of a scan grew with the square of the files that overlap."""
    batches = [_batch([f"{n:06}" for n in range(file, 20_000, 4)]) for file in range(4)]
    sources = [Source(coded(stack([Live(batch, 1, 0, 1)], NARROW), NARROW), ended=True) for batch in batches]
    hosts, sorted_values = list[str | None](), 0
    while any(source.rows.num_rows for source in sources):
        column = take_final(sources, NARROW, 20_000)["host"]
        sorted_values += sum(len(chunk.dictionary) for chunk in column.chunks if len(column) > 1)  # one is not sorted
        hosts += column.to_pylist()
    assert hosts == [f"{n:06}" for n in range(20_000)]
    assert sorted_values < 2 * len(hosts)


async def test_no_memory_stays_for_each_choice_of_columns(bucket: Bucket) -> None:
    """Each flush and merge of other columns left a schema in a cache: 700 MB in the end, with 1,000 columns."""
    fields = [Column(f"f{n}", "float64", ColumnRole.FIELD, number=10 + n) for n in range(6)]
    schema = Schema(1, (*V1.columns, *fields))
    node = await Node(bucket, "a", 1, QUIET).start()
    await node.open(10, schema=schema)
    misses = set[int]()
    for ts, used in enumerate(fields):
        await node.put(10, [("h", ts, 1.0, *(2.0 if field is used else None for field in fields))], schema=schema)
        await node.engine.flush([R], merge=True)
        misses.add(arrow_schema.cache_info().misses)
    assert len(misses) == 1 and node.info().sst_files == 1
    await node.kill()

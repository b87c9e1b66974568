"""A file in which a bit has flipped gives the rows that were written, or an error. It never gives other rows."""

import io
import random
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from datanode_agent.engine.merge import ORDER
from datanode_agent.engine.reading import FOOTER_BYTES, WHOLE_BYTES, Footers, RowGroups, Wanted
from datanode_agent.engine.sst import Undecodable, is_damaged
from groundwork.core.manifest import Sst
from groundwork.objects.checksums import BLOCK_BYTES, Checksums, SummedSink, checksums_in, seems_whole
from tests.effort import LONG
from tests.integration.engine.cluster import V1, Node
from tests.sim.objects import Bucket

WANTED = Wanted(V1, [*(column.name for column in V1.columns), *ORDER], 0, 1 << 20, {"host": ["h0", "h1", "h2"]})


async def flushed_file(bucket: Bucket, rows: int = 40) -> bytes:
    node, chance = await Node(bucket, "a", 1).start(), random.Random(1)
    await node.open(10)
    await node.put(10, [(f"h{n % 3}", n, chance.random() if n % 7 else None) for n in range(rows)])
    await node.engine.flush([])
    await node.kill()
    [body] = (body for key, body in bucket.objects.items() if key.endswith(".parquet"))
    return body


async def read(body: bytes, wanted: Wanted = WANTED) -> list[pa.Table] | None:
    """As scans and merges do it. None where the file is refused."""

    async def get_part(_: str, start: int, end: int) -> bytes:
        return body[start:end]

    groups = RowGroups(Sst("file", 0, len(body), 0, 0, (0, 0), (0, 0)), get_part, Footers(), wanted)
    rows = []
    try:
        while fetched := await groups.next():
            while fetched.left:
                rows.append(fetched.decode())
    except Undecodable:
        return None
    finally:
        groups.close()
    return rows


def summed(rows: pa.Table, note: str = "") -> bytes:
    """A file that grows byte by byte with its rows, and with the note in its footer."""
    sink: Any = SummedSink(file := io.BytesIO())
    writer = pq.ParquetWriter(sink, rows.schema, compression="none", use_dictionary=False, write_statistics=False)
    writer.write_table(rows)
    writer.add_key_value_metadata({"note": note})
    assert sink.finish(writer.close) == file.tell()
    return file.getvalue()


def flipped(body: bytes, bit: int) -> bytes:
    changed = bytearray(body)
    changed[bit // 8] ^= 1 << bit % 8
    return bytes(changed)


@pytest.mark.more
async def test_no_flipped_bit_changes_a_row(bucket: Bucket) -> None:
    """What a scan refuses must count as damage, too: else there would be no loss to accept."""
    body = await flushed_file(bucket)
    rows = await read(body)
    assert rows is not None and sum(map(len, rows)) == 40 and not is_damaged(body)
    wrong = []
    for bit in range(0, 8 * len(body), 1 if LONG else 7):
        found = await read(changed := flipped(body, bit))
        if not (is_damaged(changed) if found is None else found == rows):
            wrong.append(bit)
    assert not wrong


async def test_a_large_file_is_checked_in_the_parts_that_are_read(bucket: Bucket) -> None:
    """Random floats are stored as they are, so only a checksum tells. Damage elsewhere fails no scan."""
    body = await flushed_file(bucket, 200_000)
    assert len(body) > WHOLE_BYTES and await read(body)
    group = pq.read_metadata(pa.BufferReader(body)).row_group(0)
    values = group.column(list(WANTED.columns).index("value"))
    first, size = values.data_page_offset, values.total_compressed_size
    for at in (
        first,
        first + size // 2,
        first + size - 1,
        checksums_in(body, len(body)).pages_end,
        body.rindex(b"value"),
    ):
        assert await read(flipped(body, 8 * at)) is None
    keys = WANTED._replace(columns=["host", "ts"])
    assert (rows := await read(body, keys)) and await read(flipped(body, 8 * (first + size // 2)), keys) == rows


async def test_checksums_that_begin_before_the_first_read_of_the_end(bucket: Bucket) -> None:
    """The first read begins within the checksums, within their mark, or within the footer."""
    rows = pq.ParquetFile(pa.BufferReader(await flushed_file(bucket, 200_000))).read().select(["host", "ts", "value"])
    bare = pq.read_metadata(pa.BufferReader(summed(rows))).serialized_size
    wanted = WANTED._replace(columns=["ts", "value"], tags={})
    for left in (500, 20, 0):
        body = summed(rows, note="x" * (FOOTER_BYTES - bare - left))
        found = await read(body, wanted)
        assert found and sum(map(len, found)) == len(rows)
        assert await read(flipped(body, 8 * checksums_in(body, len(body)).pages_end), wanted) is None


def test_pages_may_end_anywhere_in_a_block() -> None:
    """The number of sums is not stored. It follows from the size of the file."""
    ends = set()
    for length in range(2 * BLOCK_BYTES - 60, 2 * BLOCK_BYTES):
        body = summed(pa.table({"text": ["x" * length]}))
        end = checksums_in(body, len(body)).pages_end
        assert not is_damaged(body) and is_damaged(flipped(body, 8 * end - 1))
        ends.add(end - 2 * BLOCK_BYTES)
    assert {-1, 0, 1} <= ends


async def test_files_with_and_without_checksums_are_plain_parquet(bucket: Bucket, tmp_path: Path) -> None:
    """Other programs and release 0.5 read ours. We read those of 0.5, which lack only the checksums."""
    body = await flushed_file(bucket)
    footer = body[-8 - pq.read_metadata(pa.BufferReader(body)).serialized_size :]
    older = body[: checksums_in(body, len(body)).pages_end] + footer
    assert checksums_in(older, len(older)) == Checksums() and not is_damaged(older)
    assert seems_whole(older, len(older)) and not seems_whole(older[:-4] + bytes(4), len(older))
    assert (rows := await read(body)) and await read(older) == rows
    assert pq.ParquetFile(pa.BufferReader(body)).read() == pq.ParquetFile(pa.BufferReader(older)).read()
    (path := tmp_path / "file.parquet").write_bytes(body)
    with duckdb.connect() as duck:
        assert duck.execute("SELECT count(value), max(host) FROM read_parquet(?)", [str(path)]).fetchall() == [
            (34, "h2")
        ]

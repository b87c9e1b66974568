"""Requests that no good client sends, and one that keeps others waiting: each is answered, and holds nobody up."""

import asyncio
import gzip
import threading
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import pytest

from groundwork.core.errors import BadInput
from groundwork.core.table import Column, ColumnRole
from groundwork.runtime.workers import ThreadWorkers
from metasrv_frontend.bodies import MEMBERS_MAX, TooLarge, UnknownEncoding, unzip
from metasrv_frontend.core.line_protocol import TABLES_MAX
from metasrv_frontend.ingest import IN_PLACE_BYTES_MAX, LONG_BYTES
from metasrv_frontend.service import WORKER_THREADS
from tests.integration.frontend.harness import cluster, world

T = TypeVar("T")


async def test_p1_no_client_of_metasrv_can_make_a_column_that_rows_keep_their_order_in() -> None:
    """P1: neither by creating a table nor by widening one; the same through a line is 400 with the line."""
    async with world() as w:
        time = Column("ts", "timestamp_ns", ColumnRole.TIME)
        own = Column("_metasrv_epoch", "int64", ColumnRole.FIELD)
        with pytest.raises(BadInput, match="datanodes' own"):
            await w.frontend.routes.create_table("cpu", [time, own])
        await w.frontend.routes.create_table("cpu", [time, Column("v", "float64", ColumnRole.FIELD)])
        with pytest.raises(BadInput, match="datanodes' own"):
            await w.frontend.routes.widen_table("cpu", [own])
        whole = {"accept_partial": "False"}  # as Python writes it
        refused = await w.write("cpu v=1 1\ncpu v=1,_metasrv_epoch=1i 2", params=whole)
        assert (refused.status_code, refused.json()["data"][0]["line_number"]) == (400, 2)


async def test_the_answers_of_many_statements_are_bounded_together() -> None:
    """Each alone was small enough, and all were kept until the last: one request could fill the memory."""
    async with world(query_bytes_max=100_000, query_rows_max=15_000) as w:
        one = "SELECT value FROM generate_series(1, 5000)"
        assert (await w.sql(";".join([one] * 2))).status_code == 200
        much = await w.sql(";".join([one] * 3))
        assert (much.status_code, much.json()["code"]) == (400, 6000)
        assert "together bigger than 100000 bytes" in much.json()["error"]
        assert (await w.sql(";".join([one] * 3), format="arrow")).status_code == 200
        shown = await w.sql(";".join(["SHOW DATABASES"] * 1_000))
        assert (shown.status_code, shown.json()["code"]) == (400, 6000)
    async with world(query_rows_max=15_000) as w:
        many = await w.sql(";".join([one] * 4))
        assert (many.status_code, many.json()["code"]) == (400, 6000)
        assert "20000 rows, of at most 15000" in many.json()["error"]


async def test_numbers_that_are_none_are_refused_and_not_stumbled_over() -> None:
    """A header or a literal that only looks like a number was answered with 500, as if it were our fault."""
    async with world() as w:
        for header in ("²", "9" * 5_000):
            answer = await w.write("cpu v=1", headers={"x-deadline-ms": header.encode("latin-1")})
            assert answer.status_code == 400, answer.text
            assert "x-deadline-ms" in answer.json()["error"]
        await w.sql("CREATE TABLE cpu (ts TIMESTAMP(9) TIME INDEX, v DOUBLE)")
        for literal, code in (("1e", 2000), ("9" * 5_000, 1004), ("1e999", 1004), ("-1e999", 1004)):
            refused = await w.sql(f"INSERT INTO cpu VALUES (1, {literal})")
            assert (refused.status_code, refused.json()["code"]) == (400, code), refused.text
        last = await w.sql(f"INSERT INTO cpu VALUES ({(1 << 63) - 1}, 1.5)")
        assert (last.status_code, last.json()["code"]) == (400, 1004)
        assert "outside the years 1677 to 2262" in last.json()["error"]


def test_a_body_of_very_many_gzip_members_is_refused() -> None:
    """Each was copied with all that follows: 8 MB of empty members stopped the whole frontend for a minute."""
    empty = gzip.compress(b"")
    assert unzip(empty * MEMBERS_MAX, 10) == b""
    with pytest.raises(TooLarge, match="members"):
        unzip(empty * (MEMBERS_MAX + 1), 10)


def test_gzip_members_of_any_size_are_put_together() -> None:
    """Also across the parts in which they are unpacked; what is cut short or follows them is refused."""
    parts = [b"", b"x" * 200_000, bytes(range(256)) * 1_000, b"y"]
    packed = b"".join(gzip.compress(part, level) for part, level in zip(parts, (1, 0, 0, 9), strict=True))
    assert unzip(packed, 1 << 20) == b"".join(parts)
    with pytest.raises(TooLarge, match="more than"):
        unzip(packed, len(b"".join(parts)) - 1)
    for cut in (1, 10, 70_000):
        with pytest.raises(UnknownEncoding, match="cut short"):
            unzip(packed[:-cut], 1 << 20)
    with pytest.raises(UnknownEncoding, match="not gzip"):
        unzip(packed + zlib.compress(b"z"), 1 << 20)


@pytest.mark.parametrize(("path", "status"), [("/write", b"503"), ("/v1/sql", b"408")])
async def test_a_body_that_never_ends_holds_nothing_beyond_its_deadline(path: str, status: bytes) -> None:
    """A client that was cut off in the middle of its body held its bytes for ever; a few, and no write was taken.

    Telegraf drops what it sent when the answer is any 4xx, and these rows could still be written.
    """
    async with world() as w:
        url = w.http.base_url
        reader, writer = await asyncio.open_connection(url.host, url.port)
        head = f"POST {path} HTTP/1.1\r\nhost: x\r\ncontent-length: 100000\r\nx-deadline-ms: 100\r\n\r\n"
        writer.write(head.encode() + b"cpu v=1 1")
        async with asyncio.timeout(30):
            answer = await reader.read()  # to the end: it is closed, too
        assert answer.startswith(b"HTTP/1.1 " + status), answer
        writer.close()
        assert "frontend_in_flight_bytes 0.0" in (await w.http.get("/metrics")).text


async def test_long_bodies_leave_workers_to_others() -> None:
    """Four of them had all workers for seconds, and every body above 16 KiB waited for them."""
    held = threading.Event()
    async with world() as w:
        ingest = w.frontend._queries._ingest
        long = [asyncio.create_task(ingest.worked(LONG_BYTES + 1, held.wait)) for _ in range(WORKER_THREADS)]
        try:
            body = b"cpu v=1 1\n" * 4_000 + b"cpu v=oops"
            refused = await w.write(body, params={"accept_partial": "false"})
            assert (refused.status_code, refused.json()["data"][0]["line_number"]) == (400, 4_001)
        finally:
            held.set()
            await asyncio.gather(*long)


class CountedWorkers(ThreadWorkers):
    """Real ones, which count their turns."""

    turns = 0

    async def run(self, work: Callable[[], T]) -> T:
        self.turns += 1
        return await super().run(work)


async def test_small_tables_of_a_body_share_the_turn_of_a_worker(tmp_path: Path) -> None:
    """Prometheus sends hundreds in each request. With a turn for each, they waited behind all other requests."""
    async with cluster(tmp_path) as c:
        w = c.world
        body = "\n".join(f"t{n % 10},host={'h' * 200} v=1 {n}" for n in range(100))
        assert len(body) > IN_PLACE_BYTES_MAX
        assert (await w.write(body)).status_code == 204
        w.frontend._queries._ingest._workers = workers = CountedWorkers("counted", 1)
        try:
            assert (await w.write(body)).status_code == 204
        finally:
            workers.close()
        assert workers.turns == 2, "one reads the lines, and one makes the pieces"


async def test_a_body_of_too_many_tables_is_413_and_makes_none() -> None:
    """Clients that know 413 send the same lines in smaller bodies."""
    async with world() as w:
        refused = await w.write("\n".join(f"t{n} v=1" for n in range(TABLES_MAX + 1)))
        assert (refused.status_code, refused.json()["code"]) == (413, "request too large")
        assert "send smaller ones; nothing of it was applied" in refused.json()["message"]
        assert await w.rows("SHOW TABLES") == []

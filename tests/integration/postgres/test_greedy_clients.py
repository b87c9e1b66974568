"""One client takes neither the memory nor the descriptors of a frontend."""

import asyncio
import socket
import ssl
import struct
from pathlib import Path

import psycopg
import pyarrow as pa
import pytest

from groundwork.core.errors import BadInput
from metasrv_frontend.config import ServerTls
from metasrv_frontend.core.postgres.messages import Bind, Parse
from metasrv_frontend.core.postgres.parameters import numeric_text
from metasrv_frontend.protocols import postgres_kept
from tests.authority import Authority
from tests.integration.frontend.harness import world
from tests.integration.postgres.harness import connected, kinds, rows, said
from tests.ports import free_ports


async def test_a_stranger_who_never_says_goodbye_is_hung_up_on(tmp_path: Path) -> None:
    """TLS waited 30 s for it, and such a connection counted against no limit."""
    tls, port = Authority(tmp_path).issue("fe-1"), free_ports(1)[0]
    context = ssl.create_default_context(cafile=tls.authority)

    def stay() -> None:
        with socket.create_connection(("127.0.0.1", port), timeout=15) as plain:
            plain.sendall(struct.pack(">II", 8, 80_877_103))
            assert plain.recv(1) == b"S"
            with context.wrap_socket(plain.dup(), server_hostname="127.0.0.1") as secure:
                secure.sendall(b"\xff" * 4)
                assert secure.recv(1) == b"E"
                while plain.recv(4_096):  # below TLS, which would answer the goodbye
                    pass

    async with world(postgres_listen=f"127.0.0.1:{port}", client_tls=ServerTls(tls.certificate, tls.key)):
        await asyncio.to_thread(stay)


async def test_what_a_connection_keeps_is_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Settings of its own, and the types of statements that have no text."""
    monkeypatch.setattr(postgres_kept, "KEPT_BYTES_MAX", 1 << 20)
    async with connected(tmp_path) as (_, client, _):
        with pytest.raises(psycopg.Error, match="at most 200 settings"):
            await client.execute(f"SET a.b = '{'x' * 10_000}'")
        with pytest.raises(psycopg.Error, match="at most 200 settings"):
            await client.execute(";".join(f"SET a.b{n} = 1" for n in range(200)))
        reader, writer = await asyncio.open_connection("127.0.0.1", client.info.port)
        writer.write(said(b"", b"\0\3\0\0user\0ann\0\0"))
        await kinds(reader)
        types = (30_000).to_bytes(2) + (1_700).to_bytes(4) * 30_000
        writer.write(b"".join(said(b"P", b"s%d\0\0" % n + types) for n in range(20)) + said(b"S", b""))
        assert b"E" in await kinds(reader)
        writer.close()


@pytest.mark.parametrize(("name", "formats"), [("s" * 100_000, 0), ("s", 60_000)], ids=["name", "formats"])
def test_what_only_a_portal_keeps_is_counted(name: str, formats: int) -> None:
    """Its statement is closed. One connection could hold gigabytes."""
    kept = postgres_kept.Kept()
    with pytest.raises(BadInput, match="a connection keeps at most"):
        for number in range(200):
            kept.keep(Parse(name, "", ()))
            kept.bind(Bind(str(number), name, (), (), (1,) * formats), "")
            kept.forget("S", name)


def test_the_columns_that_were_told_are_shared_and_counted() -> None:
    """A thousand statements over a table of 900 columns took 180 MiB."""
    kept = postgres_kept.Kept()

    def prepare(name: str, last: str) -> None:
        kept.keep(Parse(name, "", ()))
        kept.bind(Bind("", name, (), (), ()), "")
        kept.note_columns(kept.portal(""), pa.schema([(f"f{n}", pa.float64()) for n in (*range(900), last)]))

    for number in range(200):
        prepare(f"same{number}", "last")
    assert kept.described["same0"].schema is kept.described["same199"].schema
    with pytest.raises(BadInput, match="a connection keeps at most"):
        for number in range(200):
            prepare(f"other{number}", f"last{number}")


def test_a_number_with_more_digits_than_any_column_takes() -> None:
    """Some hundred of them stopped the frontend for a minute."""
    with pytest.raises(ValueError, match="more digits"):
        numeric_text(struct.pack(">hhHH", 32_767, 0, 0, 0) + b"\0\1" * 32_767)


@pytest.mark.parametrize("kind", ["Utf8View", "Dictionary(Int32, Utf8)"])
async def test_rows_that_share_one_long_text_count_as_they_are_sent(tmp_path: Path, kind: str) -> None:
    """They are small in the engine, and took a GB in the frontend."""
    many = f"SELECT arrow_cast(repeat('x', 100000), '{kind}') FROM generate_series(1, {{}})"
    async with connected(tmp_path, query_bytes_max=32 << 20) as (found, client, _):
        assert await rows(client, many.format(30)) == [("x" * 100_000,)] * 30
        with pytest.raises(psycopg.Error, match="query_bytes_max"):
            await client.execute(many.format(1_000))
        answer = await found.world.http.post("/v1/sql", params={"format": "csv"}, data={"sql": many.format(1_000)})
        assert "query_bytes_max" in answer.text[:1_000]


@pytest.mark.slow
async def test_rows_that_share_nothing_count_once(tmp_path: Path) -> None:
    """Each batch of lists points at the values of all, and rows that flow may be as wide as they are."""
    async with connected(tmp_path, query_bytes_max=32 << 20) as (found, client, _):
        lists = "SELECT array_agg(value) FROM generate_series(1, 400000) GROUP BY value / 10"
        assert len(await found.world.rows(lists)) == 40_001
        assert len(await rows(client, "SELECT repeat('x', 40000) || value FROM generate_series(1, 1024)")) == 1_024


@pytest.mark.slow
async def test_a_crowd_is_told_that_there_are_too_many_connections() -> None:
    """Who gave way to others got an error in place of the answer about TLS, and libpq does not show its words."""
    port = free_ports(1)[0]
    async with world(postgres_listen=f"127.0.0.1:{port}", postgres_login_ms_max=60_000), asyncio.timeout(60):
        crowd = [await asyncio.open_connection("127.0.0.1", port) for _ in range(500)]
        for _, writer in crowd:
            writer.write(struct.pack(">II", 8, 80_877_103))
        assert {await reader.readexactly(1) for reader, _ in crowd} == {b"N"}
        for _, writer in crowd:
            writer.write(struct.pack(">II", 21, 3 << 16) + b"user\0public\0\0")
        ends = [await reader.read() for reader, _ in crowd if await reader.readexactly(1) == b"E"]
        assert [b"C53300\0" in end for end in ends] == [True] * 300
        for _, writer in crowd:
            writer.close()

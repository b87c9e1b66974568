"""PostgreSQL's own client library, as people use it, on a real frontend and a real datanode."""

import asyncio
import datetime
import random
import struct
from decimal import Decimal
from pathlib import Path

import asyncpg
import psycopg
import pytest

from groundwork.runtime.clock import SystemClock
from metasrv_frontend.protocols import postgres_kept
from tests.clients.frontends import frontend, ready, writes_held
from tests.clients.works import works
from tests.integration.agent.replica import until
from tests.integration.postgres.harness import Connection, connected, kinds, rows, said
from tests.ports import free_ports

TIME = datetime.datetime.fromisoformat("2023-11-14 22:13:20")


async def a_time_with_a_zone_is_that_moment(client: Connection) -> None:
    """Whatever the zone of the session is: where it is written, and where it is compared."""
    moment = TIME.replace(tzinfo=datetime.UTC)
    await client.execute("SET TimeZone = 'Asia/Shanghai'")
    for mark in ("%t", "%b"):
        await client.execute(f"INSERT INTO cpu (host, greptime_timestamp) VALUES ('z', {mark})", [moment])
        found = await rows(client, f"SELECT host FROM cpu WHERE greptime_timestamp = {mark} ORDER BY 1", moment)
        assert found == [("a",), ("c'",), ("z",)]
    assert await rows(client, "SELECT greptime_timestamp FROM cpu WHERE host = 'z'") == [(moment,)]
    for number, value in enumerate(("date_trunc('second', %s)", "coalesce(%s, now())", "%s - interval '0 days'")):
        for row in (f"VALUES ('v{number}', {value})", f"SELECT 's{number}', {value}"):
            for time in (moment, TIME + datetime.timedelta(hours=8)):  # the second is of the session's zone
                await client.execute(f"INSERT INTO cpu (host, greptime_timestamp) {row}", [time])
    assert await rows(client, "SELECT greptime_timestamp FROM cpu WHERE host ~ '^[vs][0-9]'") == [(moment,)] * 6
    await client.execute("DELETE FROM cpu WHERE host ~ '^[vs][0-9]'")
    await client.execute("CREATE TABLE days (ts TIMESTAMP TIME INDEX, d DATE)")
    await client.execute("INSERT INTO days VALUES (1, coalesce(%s, NULL)), (2, %s::DATE)", [datetime.date.max] * 2)
    assert await rows(client, "SELECT d FROM days") == [(datetime.date.max,)] * 2
    await client.execute("DROP TABLE days")


async def rows_are_as_they_were_described(address: str) -> None:
    """asyncpg asks for the columns once, before there are values, and reads all later rows by what it was told."""
    client = await asyncpg.connect(**psycopg.conninfo.conninfo_to_dict(address))
    await client.execute("CREATE TABLE n (ts TIMESTAMP TIME INDEX, i INT, r FLOAT, d DECIMAL(9, 2), v DOUBLE)")
    await client.execute("INSERT INTO n VALUES (1, 7, 1.5, 1.25, 2)")
    found = await client.fetchrow("SELECT i + $1, r * $2, d * $3 FROM n", 1, 2.0, Decimal("0.5"))
    assert tuple(found) == (8, 3.0, Decimal("0.625"))
    with pytest.raises(asyncpg.PostgresError, match="was described"):
        await client.fetch("SELECT i + $1 FROM n", 2**31 - 1)
    assert await client.fetchval("SELECT v FROM n") == 2.0
    for zone in ("Europe/Berlin", "UTC"):  # a time that it has read can be sent back
        await client.execute(f"SET TimeZone = '{zone}'")
        read = await client.fetchval(f"SELECT ts FROM n -- {zone}")
        assert await client.fetchval(f"SELECT count(*) FROM n WHERE ts = $1 -- {zone}", read) == 1
    await client.execute(
        "DROP TABLE n; CREATE TABLE n (ts TIMESTAMP TIME INDEX, v BIGINT); INSERT INTO n VALUES (1, 3)"
    )
    assert await client.fetchval("SELECT v FROM n") == 3
    await client.close()


async def rows_are_as_a_portal_was_described(address: str) -> None:
    """JDBC asks for the columns of one portal, and reads those of all later ones of that statement by them."""
    reader, writer = await asyncio.open_connection("127.0.0.1", int(address.split("port=")[1].split()[0]))
    writer.write(said(b"", b"\0\3\0\0user\0ann\0\0"))
    await kinds(reader)
    bind, describe = said(b"B", b"\0s\0" + bytes(6)), said(b"D", b"P\0")

    async def answered(first: bytes) -> bool:
        writer.write(first + said(b"E", bytes(5)) + said(b"S", b""))
        return b"D" in await kinds(reader)

    assert await answered(said(b"P", b"s\0SELECT * FROM n\0\0\0") + bind + describe)
    assert await answered(bind)
    writer.write(said(b"Q", b"ALTER TABLE n ADD COLUMN w DOUBLE\0"))
    await kinds(reader)
    assert not await answered(bind)
    assert await answered(bind + describe)
    for change in (b"DROP TABLE n", b"SET search_path = elsewhere", b"ADMIN flush_table('nowhere')"):
        writer.write(said(b"P", b"\0" + change + bytes(3)) + said(b"D", b"S\0") + said(b"B", bytes(8)) + describe)
        writer.write(said(b"S", b""))
        assert b"E" not in await kinds(reader), "what is only described does not run"
        assert await answered(bind)
    writer.close()


@pytest.mark.slow
async def test_queries_with_values(tmp_path: Path) -> None:
    """Text and binary results, values of each type, kept statements, and refusals with their SQLSTATE."""
    async with connected(tmp_path) as (_, client, address):
        assert await rows(client, "SELECT 1") == [(1,)]
        for binary in (False, True):
            assert await rows(
                client, "SELECT host, usage, cores, greptime_timestamp FROM cpu ORDER BY host", binary=binary
            ) == [("a", 1.5, 4, TIME), ("b", 2.5, None, TIME + datetime.timedelta(seconds=60))]
            where = "host = %s AND usage > %s AND greptime_timestamp <= %s AND cores = %s"
            for _ in range(2):  # kept by the client's order, and used again
                found = await rows(
                    client, f"SELECT host FROM cpu WHERE {where}", "a", 1.2, TIME, 4, binary=binary, prepare=True
                )
                assert found == [("a",)]
        async with client.cursor() as cursor:
            await cursor.executemany(
                "INSERT INTO cpu (host, greptime_timestamp, usage) VALUES (%s, %s, %s)",
                [("c'", TIME, 7.25), ("d", TIME, None)],
            )
            assert cursor.rowcount == 2
        assert await rows(client, "SELECT usage FROM cpu WHERE host = %s", "c'") == [(7.25,)]
        for wrong, sql in (
            (psycopg.errors.UndefinedTable, "SELECT * FROM nowhere"),
            (psycopg.errors.UndefinedColumn, "SELECT nothing FROM cpu WHERE host = %s"),
            (psycopg.errors.SyntaxError, "SELEC 1"),
            (psycopg.errors.FeatureNotSupported, "COPY cpu TO STDOUT (FORMAT json)"),
        ):
            with pytest.raises(wrong):
                await client.execute(sql, ["a"] if "%s" in sql else None)
        assert await rows(client, "SELECT 1; SELECT 2") == [(1,)]
        for binary in (False, True):
            where = "host = ANY(%s) AND greptime_timestamp > now() - %s"
            names, span = ["a", "c'"], datetime.timedelta(days=100_000)
            found = await rows(client, f"SELECT count(*) FROM cpu WHERE {where}", names, span, binary=binary)
            assert found == [(2,)]
        for condition, listed, count in (
            ("NOT (host = ANY(%s))", [], 4), ("host = ANY(%s)", [], 0), ("host = ANY(%s)", ["1", "2"], 0),
            ("cores = ANY(%s)", [4, 5], 1), ("host = ANY(%s)", "{a, b }", 2), ("host = ANY(%s)", ["a\xa0"], 0),
        ):  # fmt: skip
            assert await rows(client, f"SELECT count(*) FROM cpu WHERE {condition}", listed) == [(count,)]
        there = "SELECT EXISTS (SELECT FROM information_schema.tables WHERE table_name = %s)"
        assert [await rows(client, there, name) for name in ("cpu", "gpu")] == [[(True,)], [(False,)]]
        gone = await client.execute("DELETE FROM cpu WHERE host = %s", ["d"])
        assert (gone.rowcount, gone.statusmessage) == (1, "DELETE 1")
        await a_time_with_a_zone_is_that_moment(client)
        await rows_are_as_they_were_described(address)
        await rows_are_as_a_portal_was_described(address)
        assert await rows(client, "ADMIN flush_table(%s)", "cpu", binary=True) == [(1,)]
        counted = await client.execute("SELECT count(*), max(usage), 1 FROM cpu")
        assert [column.name for column in counted.description or ()] == ["count", "max", "?column?"]
        works("psycopg", "queries and inserts with values, as text and binary, prepared statements")


@pytest.mark.slow
async def test_the_next_address_where_a_site_is_lost(tmp_path: Path) -> None:
    """libpq takes several hosts. A statement whose frontend dies fails, and the next connection finds the other one."""
    insert = "INSERT INTO cpu (host, greptime_timestamp) VALUES (%s, 0)"
    async with connected(tmp_path) as (found, other, _):
        port, http_port = free_ports(2)
        http, both = f"127.0.0.1:{http_port}", f"host=127.0.0.1,127.0.0.1 port={port},{other.info.port} user=ann"
        with frontend(tmp_path, http, found.world.replica.address, postgres_listen=f"127.0.0.1:{port}") as lost:
            await ready(http)
            async with await psycopg.AsyncConnection.connect(both, autocommit=True) as client:
                assert client.info.port == port
                await client.execute(insert, ["c"])
                with writes_held(found) as one_waits:
                    under_way = asyncio.create_task(client.execute(insert, ["d"]))
                    await one_waits.wait()
                    lost.kill()
                    lost.wait()
                    with pytest.raises(psycopg.OperationalError):
                        await under_way
        async with await psycopg.AsyncConnection.connect(both, autocommit=True) as client:
            assert client.info.port == other.info.port
            await client.execute(insert, ["d"])
            assert await rows(client, "SELECT host FROM cpu ORDER BY 1") == [("a",), ("b",), ("c",), ("d",)]


@pytest.mark.slow
async def test_blocks_settings_and_cancelling(tmp_path: Path) -> None:
    """A connection keeps its settings, says what a ROLLBACK does not undo, and a query ends when its client wants."""
    async with connected(tmp_path, postgres_connections_max=2) as (found, client, address):
        notices: list[str | None] = []
        client.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        await client.set_autocommit(False)
        await client.execute("INSERT INTO cpu (host, greptime_timestamp, usage) VALUES ('e', 0, 1)")
        with pytest.raises(psycopg.errors.UndefinedTable):
            await client.execute("SELECT * FROM nowhere")
        with pytest.raises(psycopg.errors.InFailedSqlTransaction):
            await client.execute("SELECT 1")
        await client.rollback()
        assert notices == ["there are no transactions here: what was changed before this ROLLBACK stays"]
        assert await rows(client, "SELECT host FROM cpu WHERE host = 'e'") == [("e",)]
        with pytest.raises(psycopg.errors.UndefinedTable):
            await client.execute("INSERT INTO nowhere VALUES (1)")
        await client.rollback()
        assert len(notices) == 2, "a change that failed may be done in part"
        await client.execute("SET LOCAL search_path = elsewhere; SET LOCAL my.own = 1; SET my.own = 2")
        assert await rows(client, "SHOW search_path") == [("elsewhere",)]
        await client.commit()
        await client.set_autocommit(True)
        await client.execute("SET LOCAL my.own = 3")
        assert [await rows(client, f"SHOW {name}") for name in ("search_path", "my.own")] == [[("public",)], [("2",)]]
        await client.execute("SET application_name = 'report'")
        assert await rows(client, "SHOW application_name") == [("report",)]
        assert client.info.parameter_status("application_name") == "report"
        await client.execute("SET NAMES 'utf8'")
        for wrong in ("SET nonsense = 1", "SET TIME ZONE 'Nowhere/Town'"):
            with pytest.raises(psycopg.errors.InvalidParameterValue):
                await client.execute(wrong)
        await client.execute("SET TIME ZONE 'Asia/Kolkata'")
        for binary in (False, True):
            [(time,)] = await rows(client, "SELECT greptime_timestamp FROM cpu WHERE host = 'a'", binary=binary)
            assert (time, str(time)) == (TIME.replace(tzinfo=datetime.UTC), "2023-11-15 03:43:20+05:30")

        endless = "SELECT count(*) FROM generate_series(1, 1000000000000) AS a(n)"
        running = asyncio.create_task(client.execute(endless))
        await until(lambda: found.world.frontend.running_queries == 1, SystemClock(), "it runs")
        await client.cancel_safe()
        with pytest.raises(psycopg.errors.QueryCanceled):
            await running
        assert await rows(client, "SELECT 1") == [(1,)]

        options = r"-c work_mem=1MB -csearch_path=elsewhere,\ public --statement-timeout=5min -c TimeZone=Asia/Tokyo"
        other = await psycopg.AsyncConnection.connect(address, autocommit=True, options=options)
        shown = [await rows(other, f"SHOW {name}") for name in ("search_path", "statement_timeout", "TimeZone")]
        assert shown == [[("elsewhere, public",)], [("5min",)], [("Asia/Tokyo",)]]
        with pytest.raises(psycopg.OperationalError, match="postgres_connections_max"):
            await psycopg.AsyncConnection.connect(address)
        leaving = asyncio.create_task(other.execute(endless))
        await until(lambda: found.world.frontend.running_queries == 1, SystemClock(), "it runs")
        other.pgconn.finish()
        with pytest.raises(psycopg.OperationalError):
            await leaving
        await until(lambda: found.world.frontend.running_queries == 0, SystemClock(), "it is given up")


@pytest.mark.slow
async def test_connections_that_say_nothing_keep_nobody_out(tmp_path: Path) -> None:
    """Where too many have not logged in the first of them gives way; the others are ended when their time is up."""
    limits = {"postgres_logins_max": 2, "postgres_login_ms_max": 6_000}
    async with connected(tmp_path, **limits) as (_, client, address), asyncio.timeout(60):
        port = int(address.split("port=")[1].split()[0])
        silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(3)]
        async with await psycopg.AsyncConnection.connect(address, autocommit=True) as other:
            assert await rows(other, "SELECT 1") == [(1,)]
        ends = [await reader.read() for reader, _ in silent]
        assert [b"postgres_logins_max" in end for end in ends] == [True, True, False]
        assert b"postgres_login_ms_max" in ends[2]
        assert await rows(client, "SELECT 1") == [(1,)]
        for _, writer in silent:
            writer.close()


@pytest.mark.slow
async def test_a_pool_opens_all_its_connections_at_once(tmp_path: Path) -> None:
    """As many as may be connected are in the middle of their login together, and none has to give way."""
    async with connected(tmp_path) as (_, _, address), asyncio.timeout(60):
        port = int(address.split("port=")[1].split()[0])
        pool = [await asyncio.open_connection("127.0.0.1", port) for _ in range(199)]  # one is connected already
        for _, writer in pool:
            writer.write(struct.pack(">II", 8, 80877103))  # asks for TLS
        assert {await reader.readexactly(1) for reader, _ in pool} == {b"N"}
        for _, writer in pool:
            writer.write(struct.pack(">II", 21, 3 << 16) + b"user\0public\0\0")
        assert {await reader.readexactly(1) for reader, _ in pool} == {b"R"}
        for _, writer in pool:
            writer.close()


async def test_bytes_that_are_no_protocol(tmp_path: Path) -> None:
    """Whatever comes instead of messages, before and after a greeting: that connection ends, others are served."""
    greeting = struct.pack(">II", 17, 3 << 16) + b"user\0x\0\0\0"
    chance = random.Random(11)

    async def send(port: int, junk: bytes) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(junk)
        writer.write_eof()
        async with asyncio.timeout(30):
            while await reader.read(1 << 16):
                pass
        writer.close()

    async with connected(tmp_path) as (_, client, address):
        port = int(address.split("port=")[1].split()[0])
        for _ in range(20):
            junk = [chance.randbytes(chance.randrange(200)) for _ in range(10)]
            letters = [chance.choice(b"QPBDECSHXpd").to_bytes(1) for _ in range(10)]
            framed = [k + struct.pack(">I", len(b) + 4) + b for k, b in zip(letters, junk, strict=True)]
            await asyncio.gather(*(send(port, b) for b in junk), *(send(port, greeting + b) for b in framed))
        assert await rows(client, "SELECT 1") == [(1,)]


async def test_statements_that_a_client_never_closes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A connection keeps so many; one more is refused, and those that are there go on, until they are let go."""
    monkeypatch.setattr(postgres_kept, "KEPT_MAX", 3)
    monkeypatch.setattr(postgres_kept, "KEPT_BYTES_MAX", 1_000)
    async with connected(tmp_path) as (_, client, _):
        for number in range(3):
            assert await rows(client, f"SELECT {number}", prepare=True) == [(number,)]
        with pytest.raises(psycopg.Error, match="keeps at most 3 statements"):
            await rows(client, "SELECT 3", prepare=True)
        assert await rows(client, "SELECT 2", prepare=True) == [(2,)]
        await client.execute("DEALLOCATE PREPARE _PG3_0")
        assert await rows(client, "SELECT 3", prepare=True) == [(3,)]
        with pytest.raises(psycopg.errors.InvalidSqlStatementName):
            await client.execute('DEALLOCATE "_pg3_0"')
        # Behind a ROLLBACK, psycopg itself lets go of all.
        for forget in ("BEGIN; ROLLBACK", "DISCARD ALL"):
            await client.execute(forget)
            for number in range(3):
                assert await rows(client, f"SELECT {number}", prepare=True) == [(number,)]
        await client.execute("DISCARD ALL")
        with pytest.raises(psycopg.Error, match="of 1000 bytes"):  # values count, too
            await rows(client, "SELECT %s", "x" * 1_000)


@pytest.mark.long
async def test_a_day_as_jdbc_sends_it(tmp_path: Path) -> None:
    """Its setDate gives a text without a type, with a zone. Beside a time that is midnight there; a text stays one."""
    day = "2024-01-02 +05:30"
    async with connected(tmp_path) as (_, client, _):
        await client.execute("CREATE TABLE d (ts TIMESTAMP TIME INDEX, day DATE, s STRING)")
        await client.execute("INSERT INTO d VALUES (%s, %s, %s)", [day] * 3)
        assert await rows(client, "SELECT ts FROM d") == [(datetime.datetime.fromisoformat("2024-01-01 18:30"),)]
        for condition in ("day = %s", "day IN (%s)", "ts = %s", "day = %s::date", "s = %s AND day >= %s AND ts = %s"):
            found = await rows(client, "SELECT s FROM d WHERE " + condition, *[day] * condition.count("%s"))
            assert found == [(day,)], condition
        assert await rows(client, "SELECT lower(%s) FROM d WHERE ts > 1", day) == [(day,)]


@pytest.mark.slow
async def test_the_zone_is_set_as_django_sets_it(tmp_path: Path) -> None:
    """That answered as if it had worked, and changed nothing."""
    async with connected(tmp_path) as (_, client, _):
        other = await asyncpg.connect(host="127.0.0.1", port=client.info.port, user="ann")
        prepared = await other.prepare("SELECT set_config('TimeZone', 'Europe/Oslo', false) AS zone")
        assert await other.fetchval("SHOW TimeZone") == "UTC"
        assert (await prepared.fetchrow())["zone"] == await other.fetchval("SHOW TimeZone") == "Europe/Oslo"
        await other.close()
        assert await rows(client, "SELECT set_config('TimeZone', %s, false)", "Asia/Tokyo") == [("Asia/Tokyo",)]
        assert await rows(client, "SHOW TimeZone") == [("Asia/Tokyo",)]
        with pytest.raises(psycopg.errors.FeatureNotSupported, match="write SET"):
            await client.execute("SELECT 1, set_config('search_path', 'lab', false)")
        await client.execute("SELECT pg_catalog.set_config('search_path', '', false)")
        assert await rows(client, "SELECT count(*) FROM cpu") == [(2,)]

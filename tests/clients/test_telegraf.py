"""Telegraf with its stock inputs, by each of its outputs, while a frontend and a datanode are lost."""

import asyncio
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.clients.frontends import PATIENCE_S, frontend, ready, writes_held
from tests.clients.telegraf import DATABASES, RELEASE, Sent, command, sent_by
from tests.clients.works import works
from tests.integration.frontend.harness import World, cluster
from tests.ports import free_ports
from tests.programs import running
from tests.services import ASKED_FOR

pytestmark = [
    pytest.mark.skipif("telegraf" not in ASKED_FOR, reason="make test-clients builds Telegraf and runs this"),
    pytest.mark.timeout(300),
]


async def test_p1_every_field_of_every_line_is_read_back(tmp_path: Path) -> None:
    """P1: what Telegraf sent, by any of its three outputs, is there, though its frontend and a datanode were lost."""
    sent, said = tmp_path / "sent.json", tmp_path / "telegraf.log"
    async with cluster(tmp_path, ("dn-1", "dn-2")) as c:
        first, second = (f"127.0.0.1:{port}" for port in free_ports(2))
        with ExitStack() as ends:
            lost = ends.enter_context(frontend(tmp_path, first, c.world.replica.address))
            await ready(first)
            # It complains of the lost frontend all the time. Once that had filled a pipe, it would send nothing more.
            log = ends.enter_context(said.open("w")).fileno()
            telegraf = ends.enter_context(running(*command(tmp_path, second, 1, lost=first), stderr=log))
            # That table comes last, with its second look.
            while not sent.exists() or "cpu" not in {table.table for table in sent_by(tmp_path)}:
                assert telegraf.poll() is None, said.read_text()
                await asyncio.sleep(0.1)
            # An output picks its address by chance. The second frontend comes late, so each has used the first one.
            await _tables_are_made(c.world, tmp_path)
            await _all_so_far_arrives(c.world, tmp_path)
            with writes_held(c) as one_waits:
                await one_waits.wait()
                ends.enter_context(frontend(tmp_path, second, c.world.replica.address, node_id="fe-3"))
                await ready(second)
                lost.kill()
                lost.wait()
            await _all_so_far_arrives(c.world, tmp_path)

            async def never(*_: Any) -> None:
                await asyncio.Event().wait()

            c.nodes["dn-1"].wire.before_write = never  # it answers nobody any more
            await asyncio.sleep(1)
            await c.fail_over("dn-1", "dn-2")
            c.nodes["dn-1"].wire.before_write = None  # it has come back, and gets new tables
            await asyncio.sleep(5)
            assert {table.table for table in sent_by(tmp_path)} >= {"cpu", "mem", "system", "swap"}
            await _all_so_far_arrives(c.world, tmp_path)
            telegraf.terminate()
            await asyncio.to_thread(telegraf.wait)
        assert "will be dropped" not in said.read_text()
        works(
            "Telegraf",
            "its outputs influxdb, influxdb_v2 and influxdb_v3, through a failover and the loss of a frontend",
            RELEASE,
        )


async def _tables_are_made(world: World, folder: Path) -> None:
    """A database, its tables and their columns appear one after the other."""
    deadline = time.monotonic() + PATIENCE_S
    for table in sent_by(folder):
        for database in DATABASES:
            while (answer := await world.sql(table.question(database))).status_code != 200:
                assert time.monotonic() < deadline, answer.text
                await asyncio.sleep(0.1)


async def _all_so_far_arrives(world: World, folder: Path) -> None:
    for table in sent_by(folder):
        for database in DATABASES:
            await _all_arrive(world, database, table)


async def _all_arrive(world: World, database: str, table: Sent) -> None:
    """Telegraf sends what is missing with its next flush. Nothing would repeat the last one, when it ends."""
    deadline = time.monotonic() + 20
    # An output picks its address by chance, and may have met the lost one each time so far.
    while (answer := await world.sql(table.question(database))).status_code != 200:
        assert "there is no " in answer.text and time.monotonic() < deadline, answer.text
        await asyncio.sleep(0.5)
    while missing := list(table.missing(await world.rows(table.question(database)))):
        assert time.monotonic() < deadline, (database, missing)
        await asyncio.sleep(0.5)

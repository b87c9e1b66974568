"""Telegraf with the inputs of its stock configuration, by each of its outputs, while a datanode is lost."""

import asyncio
import time
from pathlib import Path
from typing import Any

import pytest

from tests.clients.telegraf import DATABASES, RELEASE, Sent, command, sent_by
from tests.clients.works import works
from tests.integration.frontend.harness import World, cluster
from tests.programs import running
from tests.services import ASKED_FOR

pytestmark = [
    pytest.mark.skipif("telegraf" not in ASKED_FOR, reason="make test-clients builds Telegraf and runs this"),
    pytest.mark.timeout(300),
]


async def test_p1_every_field_of_every_line_is_read_back(tmp_path: Path) -> None:
    """P1: what Telegraf sent, by any of its three outputs, is there, and the datanode was lost meanwhile."""
    sent = tmp_path / "sent.json"
    async with cluster(tmp_path, ("dn-1", "dn-2")) as c:
        address = f"127.0.0.1:{c.world.http.base_url.port}"
        with running(*command(tmp_path, address, 1)) as telegraf:
            while not sent.exists() or "system" not in sent.read_text():
                assert telegraf.poll() is None, telegraf.communicate()
                await asyncio.sleep(0.1)

            async def never(*_: Any) -> None:
                await asyncio.Event().wait()

            c.nodes["dn-1"].wire.before_write = never  # it answers nobody any more
            await asyncio.sleep(1)
            await c.fail_over("dn-1", "dn-2")
            c.nodes["dn-1"].wire.before_write = None  # it has come back, and gets new tables
            await asyncio.sleep(5)
            tables = sent_by(tmp_path)
            assert {table.table for table in tables} >= {"cpu", "mem", "system", "swap"}
            for database in DATABASES:
                for table in tables:
                    await _all_arrive(c.world, database, table)
            telegraf.terminate()
            _, said = await asyncio.to_thread(telegraf.communicate)
        assert "will be dropped" not in said, said
        works("Telegraf", "its outputs influxdb, influxdb_v2 and influxdb_v3, through a failover", RELEASE)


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

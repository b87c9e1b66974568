"""etcd gives out what its file holds. A replica applies what was written there, or says that it is damaged."""

import asyncio
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest

from groundwork.core.errors import Damaged
from groundwork.core.levels import FEATURE_LEVEL
from groundwork.etcd.client import Client, get, put
from groundwork.etcd.log import FIRST, LAST, EtcdLog, Tenure
from groundwork.runtime.config import EtcdConfig
from tests.flips import flips
from tests.integration.raft.cluster import Ledger
from tests.services import ASKED_FOR
from tests.services.etcd import etcd_server

pytestmark = pytest.mark.skipif("etcd" not in ASKED_FOR, reason="make test-services runs this, with etcd")
PREFIX = "damage/"


async def write(etcd: Client, level: int) -> Ledger:
    """One command in a snapshot, and one in a record behind it."""
    log = EtcdLog(PREFIX, ledger := Ledger(), lambda: level)
    tenure = Tenure(etcd, log, (await etcd.do(put(log.leader, b"metasrv-1"))).header.revision)
    for command in (b"one", b"two"):
        async with asyncio.TaskGroup() as tasks:
            appended = tasks.create_task(tenure.append([command]))
            while not appended.done():
                await log.catch_up(etcd)
        if command == b"one":
            await tenure.compact()
    return ledger


async def test_p1_no_flipped_bit_gives_another_state(tmp_path: Path) -> None:
    """P1: a table got another time to live, and its rows expired."""
    with etcd_server(tmp_path) as address:
        async with Client(EtcdConfig((address,)), address) as etcd:
            written, wrong = await write(etcd, FEATURE_LEVEL), list[tuple[str, bytes]]()
            for whole in (await etcd.do(get(f"{PREFIX}log", f"{PREFIX}~"))).responses[0].response_range.kvs:
                key = whole.key.decode()
                for bad in flips(whole.value):
                    await etcd.do(put(key, bad))
                    log = EtcdLog(PREFIX, ledger := Ledger())
                    with suppress(Damaged):
                        await log.catch_up(etcd)
                        if (ledger.entries, log.revision) != (written.entries, 2):
                            wrong.append((key, bad))
                await etcd.do(put(key, whole.value))
    assert not wrong


async def test_records_are_as_the_last_release_wrote_them_until_a_higher_level_is_active(tmp_path: Path) -> None:
    """A replica of that release may be the next to read them."""
    with etcd_server(tmp_path) as address:
        async with Client(EtcdConfig((address,)), address) as etcd:
            await write(etcd, 1)
            (record,) = (await etcd.do(get(f"{PREFIX}log/", f"{PREFIX}log0"))).responses[0].response_range.kvs
    assert record.value == bytes((1, FIRST | LAST)) + msgspec.msgpack.encode([b"two"])

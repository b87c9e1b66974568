"""An etcd that lets only root compact its history. `make test-services` runs it."""

import asyncio
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from groundwork.core.errors import StoreUnavailable
from groundwork.etcd import log as logs
from groundwork.etcd.client import Client, get
from groundwork.runtime.config import EtcdConfig
from tests.contracts.test_etcd import REPEATED, Replica
from tests.integration.raft.cluster import propose_somewhere
from tests.services import ASKED_FOR
from tests.services.etcd import PASSWORD, USER, ask_for_passwords, etcd_server

pytestmark = pytest.mark.skipif("etcd" not in ASKED_FOR, reason="make test-services runs this, with etcd")


async def test_a_leader_that_may_not_compact_says_what_to_do(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody else does it, and the next time it is refused as well: in the end the quota stops all changes."""
    monkeypatch.setattr(logs, "RECORDS_MAX", 5)
    with etcd_server(tmp_path) as address, capture_logs() as said:
        config = EtcdConfig((address,), user=USER, password=PASSWORD)
        await asyncio.to_thread(ask_for_passwords, address, config.prefix)
        node = Replica(config, "metasrv-1").node
        await node.start()
        for number in range(20):
            await propose_somewhere([node], b"%d" % number, REPEATED)
        await node.stop()
    assert any(line["log_level"] == "warning" and "--auto-compaction" in line.get("means", "") for line in said)


async def test_an_etcd_that_compacts_by_itself_disturbs_nobody(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """That is the cure. It takes even the history behind the last snapshot, which a leader leaves alone."""
    monkeypatch.setattr(logs, "RECORDS_MAX", 5)
    monkeypatch.setenv("ETCD_AUTO_COMPACTION_RETENTION", "1s")
    commands = [b"%d" % number for number in range(26)]
    with etcd_server(tmp_path) as address:
        config = EtcdConfig((address,), user=USER, password=PASSWORD)
        await asyncio.to_thread(ask_for_passwords, address, config.prefix)
        first, late = Replica(config, "metasrv-1"), Replica(config, "metasrv-2")
        await first.node.start()
        for command in commands[:13]:
            await propose_somewhere([first.node], command, REPEATED)
        await history_is_gone(config)
        await late.node.start()
        await first.node.stop()
        for command in commands[13:]:
            await propose_somewhere([late.node], command, REPEATED)
        await late.node.stop()
    assert late.ledger.commands == commands


async def history_is_gone(config: EtcdConfig) -> None:
    """Wait until etcd has nothing but the present."""
    async with Client(config, config.endpoints[0]) as etcd, asyncio.timeout(60):
        before = (await etcd.do(get(config.prefix))).header.revision - 1
        with pytest.raises(StoreUnavailable, match="compacted"):
            while True:
                await etcd.do(get(config.prefix, revision=before))
                await asyncio.sleep(0.1)

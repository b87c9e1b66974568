"""An etcd that lets only root compact its history. `make test-services` runs it."""

import asyncio
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from groundwork.etcd import log as logs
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

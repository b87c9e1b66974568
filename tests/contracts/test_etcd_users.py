"""An etcd that knows its clients by passwords, for longer than a token lasts. `make test-services` runs it."""

import asyncio
from pathlib import Path

import pytest

from groundwork.core.consensus import Leadership
from groundwork.runtime.config import EtcdConfig
from tests.contracts.test_etcd import Replica
from tests.integration.raft.cluster import until
from tests.services import ASKED_FOR
from tests.services.etcd import PASSWORD, USER, ask_for_passwords, etcd_server

pytestmark = pytest.mark.skipif("etcd" not in ASKED_FOR, reason="make test-services runs this, with etcd")
TOKEN_S = 3


async def test_a_leader_leads_on_when_its_token_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A signed token ends however much it is used, and those of all replicas at about the same time."""
    (tmp_path / "key").write_text("k" * 32)
    monkeypatch.setenv("ETCD_AUTH_TOKEN", f"jwt,priv-key={tmp_path / 'key'},sign-method=HS256,ttl={TOKEN_S}s")
    monkeypatch.setenv("ETCD_BCRYPT_COST", "4")
    with etcd_server(tmp_path) as address:
        config = EtcdConfig((address,), user=USER, password=PASSWORD)
        await asyncio.to_thread(ask_for_passwords, address, config.prefix)
        node, told = Replica(config, "metasrv-1").node, list[Leadership]()
        await node.start()
        await until(lambda: node.leadership().is_leader, "it leads")
        node.on_leadership(told.append)
        await asyncio.sleep(2 * TOKEN_S)
        changes = told.copy()
        await node.stop()
        assert not changes

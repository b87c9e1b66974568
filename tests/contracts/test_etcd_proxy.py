"""An etcd that is reached through its own grpc-proxy. `make test-services` runs it."""

import asyncio
from pathlib import Path

import pytest

from groundwork.core.consensus import Leadership
from groundwork.runtime.config import EtcdConfig
from tests.contracts.test_etcd import Replica
from tests.integration.raft.cluster import until
from tests.ports import free_ports
from tests.services import ASKED_FOR
from tests.services.etcd import etcd_server
from tests.services.provision import program
from tests.services.serving import serving

pytestmark = pytest.mark.skipif("etcd" not in ASKED_FOR, reason="make test-services runs this, with etcd")


async def test_a_leader_keeps_its_lease_through_the_proxy(tmp_path: Path) -> None:
    """The proxy drops a renewal whose stream is closed before it is answered."""
    port = free_ports(1)[0]
    address = f"127.0.0.1:{port}"
    proxy = (str(program("etcd")), "grpc-proxy", "start", f"--listen-addr={address}", f"--data-dir={tmp_path}/proxy")
    with (
        etcd_server(tmp_path) as member,
        serving("127.0.0.1", port, *proxy, f"--advertise-client-url={address}", f"--endpoints={member}"),
    ):
        node, told = Replica(EtcdConfig((address,)), "metasrv-1").node, list[Leadership]()
        await node.start()
        try:
            await until(lambda: node.leadership().is_leader, "it leads")
            node.on_leadership(told.append)
            await asyncio.sleep(3)
            assert not told
        finally:
            await node.stop()

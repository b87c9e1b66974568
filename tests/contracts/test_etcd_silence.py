"""Members of etcd from which no answer comes, and no refusal either. `make test-services` runs it."""

import asyncio
import contextlib
import gc
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from groundwork.core.errors import NotLeader
from groundwork.etcd.client import Client
from groundwork.runtime.config import EtcdConfig
from tests.contracts.test_etcd import REPEATED, Replica
from tests.integration.raft.cluster import NAMES, leader_of, propose_somewhere, until
from tests.services import ASKED_FOR
from tests.services.etcd import etcd_members, etcd_server
from tests.services.toxiproxy import proxies

pytestmark = pytest.mark.skipif("etcd" not in ASKED_FOR, reason="make test-services runs this, with etcd")
ESTABLISHED = "01"  # in /proc/net/tcp


async def test_p2_the_member_of_the_leader_falls_silent(tmp_path: Path) -> None:
    """P2: the leader is confirmed no more, and all go on by the two other members, with all that was committed."""
    with etcd_members(tmp_path) as members:
        addresses = tuple(members)
        replicas = [Replica(EtcdConfig((*addresses[at:], *addresses[:at])), name) for at, name in enumerate(NAMES)]
        nodes = [replica.node for replica in replicas]
        for node in nodes:
            await node.start()
        await propose_somewhere(nodes, b"one", REPEATED)
        leader = await leader_of(nodes)
        silent = members[leader._config.endpoints[leader._failed % len(addresses)]]
        silent.send_signal(signal.SIGSTOP)
        try:
            await asyncio.to_thread(os.waitpid, silent.pid, os.WUNTRACED)
            with pytest.raises(NotLeader):
                await leader.confirm()
            await propose_somewhere(nodes, b"two", REPEATED)
            for replica in replicas:
                await until(lambda replica=replica: replica.ledger.commands == [b"one", b"two"], "the same everywhere")
            for node in nodes:
                await node.stop()
        finally:
            silent.kill()


def connections_to(address: str) -> int:
    """How many are open on this machine."""
    port = f":{int(address.rpartition(':')[2]):04X}"
    lines = [line.split() for kind in ("tcp", "tcp6") for line in Path("/proc/net", kind).read_text().splitlines()]
    return sum(words[2].endswith(port) and words[3] == ESTABLISHED for words in lines)


@contextlib.contextmanager
def garbage_stays() -> Iterator[None]:
    """As in metasrv, which collects it seldom."""
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


@pytest.mark.parametrize("fault", ["silence", "no lease"])
async def test_a_session_that_failed_leaves_no_connection(tmp_path: Path, fault: str) -> None:
    """Where etcd fails again and again, they would take all descriptors."""
    with etcd_server(tmp_path) as address, proxies() as ways, garbage_stays():
        config = EtcdConfig((ways.add("etcd", address),))
        node = Replica(config, NAMES[0]).node
        await node.start()
        await until(lambda: node.leadership().is_leader, "it leads")
        if fault == "silence":
            ways.delay("etcd", 2_500)
        else:
            async with Client(config, address) as etcd:
                await etcd.revoke(node._lease)
        await until(lambda: node._failed > (fault == "silence"), "its session ends, and in silence the next one too")
        ways.heal()
        await until(lambda: node.leadership().is_leader, "it leads again")
        await until(lambda: connections_to(config.endpoints[0]) == 1, "it has one connection")
        await node.stop()

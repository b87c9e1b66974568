"""One metasrv replica in the test's own loop: the real API and state machine on a consensus of one replica."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from groundwork.core.levels import FEATURE_LEVEL
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import Access, ObjectStoreConfig, TlsConfig
from groundwork.runtime.rpc import listen
from groundwork.runtime.shared_port import SharedServer, shared_server
from metasrv.api.interceptor import Guard
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.api.services import Services
from metasrv.config import MetasrvConfig
from metasrv.core import commands
from metasrv.core.machine import Machine
from metasrv.core.replicated.records import Config
from tests.integration.agent.harness import CLUSTER_ID
from tests.ports import free_ports
from tests.sim.solo import SoloConsensus


class Replica:
    """A replica that leads unless told otherwise. It judges nobody by itself: tests propose what a leader would."""

    def __init__(self, lease_ms: int, beat_ms: int, cluster_id: str = CLUSTER_ID) -> None:
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        self.machine = Machine()
        self.consensus = SoloConsensus(self.machine)
        self.config = Config(lease_ms=lease_ms, beat_ms=beat_ms)
        self.cluster_id = cluster_id
        config = MetasrvConfig(
            cluster_id=cluster_id, node_id="metasrv-1", locality="site-1/zone-a", data_dir="", listen=self.address,
            http_listen="", peers={"metasrv-1": self.address}, object_store=ObjectStoreConfig(),
        )  # fmt: skip
        self.clock = SystemClock()
        self._parts = Parts(config, self.clock, self.machine, self.consensus, Metrics())
        self.book, self.proposer, self.metrics = self._parts.book, self._parts.proposer, self._parts.metrics
        self._server: SharedServer | None = None
        self._faces: Services | None = None

    async def start(self, tls: TlsConfig | None = None) -> None:
        """Bootstrap on the first start, then serve on the one address."""
        await self.consensus.start()
        if not self.machine.state.cluster_id:
            await self.proposer.commit(commands.Bootstrap(cluster_id=self.cluster_id, generation=1, config=self.config))
            await self.proposer.commit(commands.Activate(to=FEATURE_LEVEL))
        peers = {"metasrv-1": self.address}
        self._faces = Services(self._parts, lambda: "")
        guard = Guard(self.cluster_id, peers, lambda _: None, Access(), lambda: self.machine.state)
        self._server = server = shared_server([guard], tls)
        self._faces.add_to(server, guard)
        listen(server, self.address, tls)
        await server.start()

    async def stop(self) -> None:
        """Stop answering at once; the state stays, so start() may follow."""
        if self._server is not None and self._faces is not None:
            await self._server.stop(None)
            await self._parts.peers.close()
            self._server = None

    async def register(self, node_id: str, folder_id: str = "folder", takeover: bool = False) -> int:
        """Register a node as a leader that does not hear the old incarnation would; its token."""
        held = self.machine.state.nodes.get(node_id)
        outcome = await self.proposer.commit(
            commands.Register(
                node_id=node_id, folder_id=folder_id, locality="site-1/zone-a", address="127.0.0.1:9", lanes=2,
                capacity_regions=100, replaces=held.incarnation if held else 0, takeover=takeover, level=FEATURE_LEVEL,
            )
        )  # fmt: skip
        return outcome.value


@asynccontextmanager
async def replica(lease_ms: int = 1_000, beat_ms: int = 50, cluster_id: str = CLUSTER_ID) -> AsyncIterator[Replica]:
    """A started replica, stopped at the end."""
    one = Replica(lease_ms, beat_ms, cluster_id)
    await one.start()
    try:
        yield one
    finally:
        await one.stop()


async def until(holds: Callable[[], bool], clock: SystemClock, what: str, patience_ms: float = 20_000) -> None:
    """Wait until something holds; fails with its name when it never does."""
    end_ms = clock.now_ms() + patience_ms
    while not holds():
        assert clock.now_ms() < end_ms, f"waited {patience_ms:.0f} ms in vain for: {what}"
        await clock.sleep(5)

"""What the services of one replica share, put together once."""

import asyncio
from collections.abc import Callable

from groundwork.core.consensus import Consensus
from groundwork.core.errors import Unknown
from groundwork.core.ports import Clock
from metasrv.api.clocks import OtherClocks
from metasrv.api.forward import Forwarder, Peers
from metasrv.api.frontends import Frontends
from metasrv.api.metrics import Metrics
from metasrv.api.propose import Proposer
from metasrv.api.state_feeds import StateFeeds
from metasrv.config import MetasrvConfig
from metasrv.core.cures import NO_STATE
from metasrv.core.leases import LeaseBook
from metasrv.core.machine import Machine


class Parts:
    """See the module docstring."""

    def __init__(
        self, config: MetasrvConfig, clock: Clock, machine: Machine, consensus: Consensus, metrics: Metrics
    ) -> None:
        self.config, self.clock, self.machine, self.consensus, self.metrics = config, clock, machine, consensus, metrics
        self.book = LeaseBook(config.node_id, config.peers, config.timing.lease_ms)
        self.peers = Peers(config.node_id, config.peers, config.tls)
        self.clocks = OtherClocks(config.cluster_id, self.peers, clock)
        objects = config.object_store
        self.stores = Peers("", {address: address for address in objects.sites}, objects.tls or config.tls)
        self.proposer = Proposer(consensus, machine, clock, metrics)
        self.forwarder = Forwarder(consensus, self.peers)
        self.feeds = StateFeeds(machine)
        self.frontends = Frontends()
        self.store_is_foreign: Callable[[], None] = lambda: None  # ends this replica
        self.probes_missed = 0  # in a row, of those that most replicas found
        self.poke = asyncio.Event()  # wakes the leader's loop: there may be something to decide
        self.given_up = asyncio.Event()  # the metadata that were exported are in the object store

    def require_state(self) -> None:
        """Raise Unknown while the state is empty, as after a power cut. "There is no table" would be wrong (T22)."""
        if not self.machine.state.cluster_id:
            raise Unknown(NO_STATE)

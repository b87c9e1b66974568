"""What one replica is told by its operator. Addresses come from here only, never from a log or a snapshot."""

from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec

from groundwork.core.errors import BadInput
from groundwork.core.ids import check_node_id
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc import check_transport, is_loopback

COMMAND_BYTES_LIMIT = 16 << 20


class RaftLimits(msgspec.Struct, frozen=True):
    """Bounds of memory, messages and stalls."""

    command_bytes_max: int = 2 << 20
    journal_entries_max: int = 20_000
    """A snapshot is taken, and the journal cut, when it holds more entries than this (or more bytes than below)."""
    journal_bytes_max: int = 64 << 20
    journal_tail_entries: int = 1_000
    """Entries below the snapshot that are kept, so that a replica that lags a little needs no snapshot."""
    in_flight_max: int = 4_096
    """Proposals in the log and not yet committed; the others wait in front of it."""
    proposals_max: int = 20_000
    """Proposals that have no answer yet, in the log or in front of it; what is more is told to come again."""
    proposals_bytes_max: int = 64 << 20
    apply_turn_max: int = 1_000
    """Entries applied in one turn of the loop."""
    snapshot_turn_ms: float = 2.0
    """How long one turn may write at a snapshot."""
    chunk_bytes: int = 256 << 10
    chunks_in_flight_max: int = 4
    peer_window_bytes: int = 8 << 20
    """What may wait for one peer before it is sent no further entries for the moment."""
    peer_queue_bytes_max: int = 32 << 20
    """What may wait for one peer before its stream is cut and everything in it dropped."""


class RaftConfig(msgspec.Struct, frozen=True):
    """One replica. `peers` maps the id of every replica, this one included, to its host:port."""

    cluster_id: str
    node_id: str
    peers: dict[str, str]
    data_dir: Path
    election_ms_min: float = 400
    election_ms_max: float = 800
    append_period_ms: float = 50
    tells_commits: bool = True
    """Whether followers hear at once of what is committed, for those who read there. Else they hear of it with the next
    entry, with a heartbeat, and when confirm() is called anywhere."""
    wants_to_lead: Callable[[], bool] | None = None
    """Who does, stands for election before those who do not."""
    try_machine: Callable[[], str] = lambda: ""
    """Tries the disk of the state machine, and says why no snapshot can end now, or "". It is called once the journal
    is far above its limit. While it gives a reason the replica hears nobody, so it must get on without the others."""
    tls: TlsConfig | None = None
    rejoin: bool = False
    """Start over with an empty journal when it is missing or damaged, and vote only after having caught up."""
    limits: RaftLimits = RaftLimits()

    @property
    def heartbeat_ms(self) -> float:
        """How often an idle leader is heard: more than three times within the shortest wait for one.

        It is a half, a quarter, an eighth and so on of a second: then it falls together with what else wakes a program.
        """
        period_ms = 1_000.0
        while 3 * period_ms >= self.election_ms_min:
            period_ms /= 2
        return max(self.append_period_ms, period_ms)

    @property
    def others(self) -> tuple[str, ...]:
        """The other replicas' ids, sorted. A replica that lists itself is expected, not a mistake."""
        return tuple(sorted(peer for peer in self.peers if peer != self.node_id))

    @property
    def quorum(self) -> int:
        """How many replicas, this one included, make a majority."""
        return (len(self.others) + 1) // 2 + 1

    def staggered(self, step_bytes: int) -> int:
        """Return a step of at most this size, which differs from replica to replica.

        All replicas get the same entries. With equal steps, all their disks would have extra work at the same commit.
        """
        rank = sum(peer < self.node_id for peer in self.others)
        return step_bytes - step_bytes * rank // (4 * len(self.others) + 4)

    def check(self) -> "RaftConfig":
        """Return it, or raise BadInput naming the field."""
        check_node_id(self.node_id)
        for peer in self.peers:
            check_node_id(peer, "peers")
        if len(set(self.peers.values())) != len(self.peers):
            raise BadInput("peers", "two replicas have the same address")
        if self.append_period_ms * 3 >= self.election_ms_min:
            raise BadInput("election_ms_min", f"must be more than three append periods ({self.append_period_ms} ms)")
        if self.election_ms_min >= self.election_ms_max:
            raise BadInput("election_ms_max", "must be more than election_ms_min, or votes keep being split")
        if not 0 < self.limits.command_bytes_max <= COMMAND_BYTES_LIMIT:
            raise BadInput("command_bytes_max", f"must be 1 to {COMMAND_BYTES_LIMIT}")
        if self.rejoin and not self.others:
            raise BadInput("--rejoin", "a single replica has nobody to rejoin: restore a backup instead")
        return self


def check_peers(node_id: str, peers: Mapping[str, str], listen: str, advertise: str, tls: TlsConfig | None) -> None:
    """Raise BadInput where `peers` of a configuration file is not what its own replica says of itself."""
    mine = peers.get(node_id)
    if mine is None:
        raise BadInput("peers", f"all replicas must be listed, this one too: {node_id!r} is missing")
    for peer, address in peers.items():
        check_transport(address, tls, f"peers.{peer}")
    if len(set(peers.values())) < len(peers):
        raise BadInput("peers", "two replicas have the same address")
    told = advertise or listen
    if mine != told and not (is_loopback(mine) and not is_loopback(told)):
        raise BadInput("peers", f"{node_id} is {mine} there, but tells others {told} (advertise, else listen)")

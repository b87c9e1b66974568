"""The consensus port: a totally ordered, durable log of commands, with a leader.

groundwork/raft implements it on pysyncobj, for three replicas; groundwork/etcd on etcd; groundwork/owned on an object
store, for one; and tests/sim/solo.py in memory, for tests. One contract suite holds all:
tests/contracts/test_consensus.py.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple, Protocol

DISK_FULL = "its disk is full, or its quota is used up; it goes on when there is room in its data_dir"
REJOINS = "its disk was lost or is an older copy, so it has no vote: both others must be up and reach each other"
DISK_HANGS = "its disk hangs; it goes on when that disk answers again"
# It may only be busy. So this is told to operators, and no work is refused for it.
DISK_IS_LATE = "its disk hangs, or is very slow: a write of one byte has not ended"


class Applied(NamedTuple):
    """A command that a quorum holds durably and that is applied here. `outcome` is what the machine returned."""

    revision: int
    outcome: object


class Leadership(NamedTuple):
    """Who leads, as this replica knows. `is_leader` is true only once the leader's own first entry is applied here."""

    term: int
    leader_id: str | None
    is_leader: bool
    why_none: str = ""  # for people, where it knows more than that it hears nobody


class StateMachine(Protocol):
    """What consensus drives. Deterministic: `apply` raises for no bytes but those of a newer release (NewerFormat).

    That ends the replica: to skip what the others apply would make it another state.
    """

    def apply(self, revision: int, command: bytes) -> object:
        """Apply one committed command. Revisions grow by at least one from call to call, the same on every replica."""
        ...

    def snapshot(self) -> Iterator[bytes]:
        """The state as of this call, in slices; applies may go on between two slices without showing in them.

        An empty slice says that the next one is not there yet. The log is cut only after the last one.
        """
        ...

    def restore(self, slices: Iterable[bytes], dropped: Sequence[bytes] = ()) -> None:
        """Replace the state by a snapshot's, and the log with it.

        `dropped` are the commands of that log that were not applied here.
        """
        ...


class Consensus(Protocol):
    """See the module docstring."""

    async def start(self) -> None:
        """Recover from disk and join. Raises Damaged with what to do when the disk cannot be trusted."""
        ...

    async def stop(self) -> None:
        """Leave cleanly: hand leadership over where there is a follower to take it."""
        ...

    async def propose(self, command: bytes, deadline_ms: float = 5_000) -> Applied:
        """Commit one command. Raises NotLeader, Unknown (also at the deadline), BadInput when it is too large."""
        ...

    def leadership(self) -> Leadership:
        """Who leads, as known here now. Possibly stale: only propose() and confirm() prove it."""
        ...

    def counts(self) -> bool:
        """Whether this replica counts for a majority: not one that lost its disk, before it holds everything again."""
        ...

    async def home(self) -> str:
        """Where the log is, for people: the same for all who share it, and for nobody else. Raises StoreUnavailable."""
        ...

    def misses_a_follower(self) -> bool:
        """Whether this replica leads, and another one that holds the log does not answer it."""
        ...

    async def confirm(self) -> int:
        """The term, once a quorum has answered a round that began after this call. Raises NotLeader.

        Rounds are shared: any number of callers cost one round in flight and one waiting.
        """
        ...

    def led_ago_ms(self) -> dict[str, float]:
        """How long ago this replica last heard each other one as the leader, since this process began.

        A leader whose confirm() this replica helped to answer was heard here after that confirm() was called.
        """
        ...

    async def transfer(self, to: str) -> None:
        """Hand leadership to a follower. Raises NotLeader, BadInput for an unknown replica."""
        ...

    def on_leadership(self, callback: Callable[[Leadership], None]) -> None:
        """Call back on the loop at every change of leadership()."""
        ...

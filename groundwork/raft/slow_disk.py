"""Finds out that the leader's disk is much slower than that of a follower.

Such a leader still sends its heartbeats in time, so no election replaces it, and every commit waits for its disk.
It therefore hands over to a follower that synced the same entries far sooner. Where all disks are slow, it stays.
"""

from collections.abc import Sequence

from groundwork.protos.raft.v1 import raft_pb2 as pb

SLOW_S = 0.1
TIMES = 4  # how much sooner the follower had them, with the way there and back
IN_A_ROW = 8


class SlowDisk:
    """Compares the syncs of a leader with those of its followers, once one of them was slow."""

    def __init__(self) -> None:
        self._began_s, self._index, self._slow_syncs = 0.0, 0, 0
        self._has_new_entries = False
        self.last_s = 0.0  # what the last sync of new entries took, on a follower too
        self._first: tuple[str, float] | None = None  # who had them first, and after how long

    def begin(self, last_index: int, now_s: float) -> None:
        """A sync of the entries up to there begins, and they have left for the followers."""
        self._has_new_entries = last_index > self._index
        self._began_s, self._index, self._first = now_s, last_index, None

    @property
    def listens(self) -> bool:
        """Whether it wants to hear what comes during this sync."""
        return self._slow_syncs > 0 and self._first is None

    def heard(self, peer: str, messages: Sequence[pb.Message], now_s: float) -> None:
        """Note the first follower that acknowledges the entries while the leader still syncs them."""
        if any(one.next_index.success and one.next_index.next_index > self._index for one in messages):
            self._first = peer, now_s - self._began_s

    def end(self, now_s: float) -> str | None:
        """The sync has ended. Return the follower that should lead instead, or None."""
        took_s = now_s - self._began_s
        if not self._has_new_entries:  # a follower has nothing to sync before it answers
            return None
        self.last_s = took_s
        if took_s < SLOW_S or self._first is None or took_s < TIMES * self._first[1]:
            self._slow_syncs = int(took_s >= SLOW_S)
            return None
        self._slow_syncs = (self._slow_syncs + 1) % IN_A_ROW
        return None if self._slow_syncs else self._first[0]

"""Tells a disk that hangs from one that has much to write.

Clients give up their puts at a store that says that its disk hangs. If a slow disk said so, a large body might never
get through. So a wait has more time for its own bytes, and for those of each wait that shared the disk with it.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Lock

from groundwork.runtime.clock import boottime_ms

HANGS_MS = 2_000  # as for a sync of the log
READ_HANGS_MS = 5_000  # a read of one piece may wait behind much that is written
SYNCED_BYTES_A_SECOND_MIN = 1 << 20  # as slow as the deadline of a put allows


class DiskWatch:
    """Any thread may use it."""

    def __init__(self, now_ms: Callable[[], float] = boottime_ms, hangs_ms: float = HANGS_MS) -> None:
        self._now_ms, self._hangs_ms, self._lock = now_ms, hangs_ms, Lock()
        self._begun_bytes = self._ended_bytes = 0  # of all waits so far
        self._waits: list[tuple[float, int]] = []  # when each began, and how many bytes had ended by then

    @contextmanager
    def waiting(self, size: int = 0) -> Iterator[None]:
        """This block waits for the disk, which has to make `size` bytes durable."""
        with self._lock:
            self._waits.append(wait := (self._now_ms(), self._ended_bytes))
            self._begun_bytes += size
        try:
            yield
        finally:
            with self._lock:
                self._waits.remove(wait)
                self._ended_bytes += size

    @property
    def hangs(self) -> bool:
        """Whether any wait has used up its time."""
        with self._lock:
            return any(
                self._now_ms() - began_ms - self._hangs_ms
                > 1000 * (self._begun_bytes - before) / SYNCED_BYTES_A_SECOND_MIN
                for began_ms, before in self._waits
            )

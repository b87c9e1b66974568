"""How long a replay would take, by what this datanode has measured of the store."""

from collections import deque

from groundwork.core.backlog import Work

# The newest part of a lane is always in objects of its own, and no flush makes fewer of them.
READS_FREE = 64
AT_ONCE = 32  # reads that are under way together
READ_MS = 0.3  # of processor time
ENTRY_MS = 0.003  # benchmarks/replay.py prints it
LEARNS = 0.3  # how much the newest measurement counts
MEASURABLE_MS = 5.0  # a faster read says more of this moment than of the store
REQUESTS_KEPT = 60


class ReplayPace:
    """Measured all the time by the one that may be lost: others have the same store, and it can tell nobody then."""

    def __init__(self) -> None:
        self.request_ms = 20.0  # until measured
        self.bytes_per_ms = 200_000.0
        self._requests_ms = deque[float](maxlen=REQUESTS_KEPT)

    @property
    def distance_ms(self) -> float:
        """The quickest of the last requests. A busy processor makes the others slow."""
        return min(self._requests_ms, default=0.0)

    def asked(self, took_ms: float) -> None:
        """A request for next to nothing took so long."""
        self._requests_ms.append(took_ms)
        self.request_ms += LEARNS * (took_ms - self.request_ms)

    def fetched(self, size: int, took_ms: float) -> None:
        """An object of so many bytes was read."""
        if took_ms - self.request_ms >= MEASURABLE_MS:
            self.bytes_per_ms += LEARNS * (size / (took_ms - self.request_ms) - self.bytes_per_ms)

    def replay_ms(self, work: Work) -> float:
        """What a replay of so much would take."""
        reads = max(0, work.reads - READS_FREE)
        return reads * (READ_MS + self.request_ms / AT_ONCE) + work.entries * ENTRY_MS + work.bytes / self.bytes_per_ms

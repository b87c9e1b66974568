"""The time of day by which rows are deleted. One clock that is ahead must not make them seem old."""

import math

DOUBT_MS = 3_600_000


class CautiousTime:
    """The time of day by the slowest clock that was seen within the last one to two hours.

    `now_ms` comes from the monotonic clock. Each wall clock is remembered as its offset from that one.
    """

    def __init__(self) -> None:
        self._since_ms = -math.inf
        self._least = self._least_before = math.inf  # the least offsets of this hour, and of the one before

    def told(self, wall_ms: int, now_ms: float) -> None:
        """Note a reading of this datanode's wall clock, or of a replica's."""
        if now_ms - self._since_ms >= DOUBT_MS:
            self._since_ms, self._least_before, self._least = now_ms, self._least, math.inf
        self._least = min(self._least, wall_ms - now_ms)

    def wall_ms(self, own_ms: int, now_ms: float) -> int:
        """Never later than `own_ms`, the time of day of this datanode."""
        self.told(own_ms, now_ms)
        return round(now_ms + min(self._least, self._least_before))

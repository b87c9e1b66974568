"""The time of day by which rows are deleted. One clock that is ahead must not make them seem old."""

import math

DOUBT_MS = 3_600_000


class CautiousTime:
    """The earliest time that any clock has told within the last one or two hours, carried on to the present.

    `now_ms` is of a clock that nobody sets.
    """

    def __init__(self) -> None:
        self._since_ms = -math.inf
        self._least = self._least_before = math.inf  # of the time of day less now_ms: since then, and the hour before

    def told(self, wall_ms: int, now_ms: float) -> None:
        """This datanode's own clock says so, or that of a replica."""
        if now_ms - self._since_ms >= DOUBT_MS:
            self._since_ms, self._least_before, self._least = now_ms, self._least, math.inf
        self._least = min(self._least, wall_ms - now_ms)

    def wall_ms(self, own_ms: int, now_ms: float) -> int:
        """Never later than `own_ms`, the time of day of this datanode."""
        self.told(own_ms, now_ms)
        return round(now_ms + min(self._least, self._least_before))

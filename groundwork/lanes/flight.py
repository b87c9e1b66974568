"""How many bytes a lane may have under way: as many as have lately become durable within a short time.

Over a thin line, several large puts at once are all late. The lane would count as hung, though it works.
"""

from collections import deque

FIRST_BYTES, LEAST_BYTES = 512 << 10, 256 << 10
SMALL_BYTES, SMALL_KEPT = 16 << 10, 16
STRETCH_MAX = 3  # where small puts are slow, too, the time allowed grows up to this factor
SPARE = 1.25  # a put has time to spare where one that is so many times as large would have been in time, too
SLOWER = 2  # a put above the limit may be carried so many times more slowly than the limit suggests


class Flight:
    """Of one lane, or of one backup. `within_ms`: how long what is under way may take."""

    def __init__(self, within_ms: float) -> None:
        self._within_ms = within_ms
        self._bytes = 0
        self._small_ms = deque[float](maxlen=SMALL_KEPT)
        self._bytes_max = float(FIRST_BYTES)

    def room(self, bytes_max: int) -> int:
        """The bytes that the next put may have; 0 where it has to wait. A put that is alone never waits."""
        left = self._bytes_max - self._bytes
        return int(min(bytes_max, left)) if left >= LEAST_BYTES else 0

    def began(self, size: int) -> int:
        """Count a put that begins. Return the bytes that are under way, its own included."""
        self._bytes += size
        return self._bytes

    def excess_ms(self) -> float:
        """How much longer than usual it may take what is under way. One entry alone can be far above the limit."""
        return SLOWER * self._within_ms * max(0.0, self._bytes / self._bytes_max - 1)

    def landed(self, size: int, with_it: int, took_ms: float) -> None:
        """Count a put that is durable, and adjust the limit. `with_it` is what began() returned for it."""
        self._bytes -= size
        is_least = size == with_it <= LEAST_BYTES + SMALL_BYTES and self._bytes_max <= max(size, LEAST_BYTES)
        if with_it <= SMALL_BYTES or is_least:  # its time is the latency of the store, or a busy lane has none smaller
            self._small_ms.append(took_ms)
        within_ms = min(STRETCH_MAX * self._within_ms, max(self._within_ms, 2 * min(self._small_ms, default=0.0)))
        carried = with_it * within_ms / max(1.0, took_ms)
        if took_ms > within_ms:
            self._bytes_max = max(LEAST_BYTES, min(self._bytes_max, carried))
        else:
            # With time to spare there is room for one more put: else entries that fill the limit would never raise it.
            one_more = with_it + LEAST_BYTES if carried >= SPARE * with_it else 0
            self._bytes_max = max(self._bytes_max, min(2 * with_it, carried), one_more)

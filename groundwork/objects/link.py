"""How long a large body may be under way. By its size alone, all that share a slow link would be cut each time."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

BYTES_A_SECOND_MIN = 1 << 20  # of a link that large bodies get over at the first attempt
SLOWNESS_MAX = 4  # times slower than that it may be
SITES_SLOWNESS = 8  # a site's line carries two copies and the log
SITES_S_MAX = 570.0  # what takes longer may be swept before it has a name
LATE = 0.95  # what fails after such a share of its time has run out of it: the other side's clock may say so first


class Link:
    """The way to a store, in one direction. `slowness`: how many times slower than usual it may be at once."""

    def __init__(self, between_sites: bool = False, slowness: int = 1) -> None:
        self._between_sites = between_sites
        self._bytes = 0  # that are on their way
        self._slowness = self._slowness_min = slowness

    @contextmanager
    def time_for(self, size: int, least_s: float) -> Iterator[float]:
        """The seconds that it has: more than `least_s` for its size, and for all that were on their way, too.

        One that began alone may be cut when others follow, or when the link is slower than expected: the next has more.
        """
        self._bytes += size
        now_s, slowness = asyncio.get_running_loop().time, self._slowness
        began_s, more_s = now_s(), slowness * self._bytes / BYTES_A_SECOND_MIN if size else 0.0
        if self._between_sites:
            more_s = min(SITES_SLOWNESS * more_s, SITES_S_MAX)
        try:
            yield least_s + more_s
            if now_s() - began_s < more_s / 4:
                self._slowness = max(self._slowness_min, slowness // 2)
        except Exception:
            if size and now_s() - began_s >= LATE * (least_s + more_s):
                self._slowness = min(SLOWNESS_MAX * self._slowness_min, 2 * slowness)
            raise
        finally:
            self._bytes -= size

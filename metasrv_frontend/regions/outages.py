"""The regions that have not answered lately, so that requests for them do not take the room of all others.

A request waits for its region until its deadline, and holds memory or the place of a query meanwhile. That carries
clients through a failover. But a region may stay down for hours, while its clients ask again and again.
"""

from collections.abc import Callable

from groundwork.core.ports import Clock
from metasrv_frontend.core.outcomes import FailedAttempt, Then

LONG_MS = 10_000  # with the usual lease, a failover is over by then
FORGET_MS = 60_000  # a failure that comes this long after the last one begins a new outage
REGIONS_MAX = 100_000


class Outages:
    """A frontend keeps one of these for its writes, and one for its queries."""

    def __init__(self, clock: Clock) -> None:
        self.is_crowded: Callable[[], bool] = lambda: False  # whether more than half of their room is taken
        self._clock = clock
        self._failed_ms: dict[int, tuple[float, float]] = {}  # by region: the first time, and the last

    def __contains__(self, region_id: int) -> bool:
        return region_id in self._failed_ms

    def served(self, region_id: int) -> None:
        """The region has answered, so its outage is over."""
        self._failed_ms.pop(region_id, None)

    def failed(self, region_id: int, refusal: FailedAttempt) -> FailedAttempt:
        """Note a failed attempt. Return its refusal, or one that ends the request where others need its room."""
        if refusal.then is Then.GIVE_UP:  # that is an answer, and no outage
            return refusal
        now_ms = self._clock.now_ms()
        first_ms, last_ms = self._failed_ms.get(region_id, (now_ms, now_ms))
        if now_ms - last_ms > FORGET_MS:
            first_ms = now_ms
        if len(self._failed_ms) >= REGIONS_MAX and region_id not in self._failed_ms:
            self._failed_ms.clear()
        self._failed_ms[region_id] = first_ms, now_ms
        if now_ms - first_ms <= LONG_MS or not self.is_crowded():
            return refusal
        down = f"it has been so for {(now_ms - first_ms) / 1000:,.0f} s, and other requests need the room"
        return FailedAttempt(refusal.code, Then.GIVE_UP, f"{refusal.message}; {down}, so this one does not wait")

"""Rows without a time: the time that they get is theirs alone."""

from typing import Any

from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.ingest import Ingest
from tests.sim.workers import InlineWorkers


class _Noon:
    """Wall time stands still: everything happens in one millisecond."""

    ahead_ms = 0

    def now_ms(self) -> float:
        return 0.0

    def wall_ms(self) -> int:
        return 1_700_000_000_123 + self.ahead_ms

    async def sleep(self, ms: float) -> None:
        raise AssertionError("nobody waits here")


def _ingest(node_id: str, clock: _Noon | None = None) -> Ingest:
    config = FrontendConfig("0" * 32, node_id, "site-1/zone-a", "127.0.0.1:1", ["127.0.0.1:2"])
    nobody: Any = None  # no request is sent
    return Ingest(config, nobody, nobody, clock or _Noon(), InlineWorkers())


def test_p1_two_frontends_give_two_rows_of_one_millisecond_two_times() -> None:
    """P1: rows of one series that come in one millisecond through two frontends do not replace each other."""
    given = [frontend.now_ns() for frontend in (_ingest("fe-1"), _ingest("fe-2")) for _ in range(1_000)]
    assert len(set(given)) == 2_000
    assert {ns // 1_000_000 for ns in given} == {1_700_000_000_123}, "it is the time at which they came"


def test_p1_rows_get_the_right_time_once_a_clock_that_was_ahead_is_set_right() -> None:
    """P1: they went on from the wrong time by nanoseconds. In a TIMESTAMP(3), each row replaced the one before it."""
    clock = _Noon()
    frontend, noon_ms = _ingest("fe-1", clock), clock.wall_ms()
    given = []
    for ahead_ms in (0, 21 * 24 * 3_600_000, 60_000, 61_000, 60_999, 61_000, 0):
        clock.ahead_ms = ahead_ms
        given += [frontend.now_ns(), frontend.now_ns()]
        assert given[-1] // 1_000_000 == noon_ms + ahead_ms
    assert len(set(given)) == len(given), "also in a millisecond that comes twice"

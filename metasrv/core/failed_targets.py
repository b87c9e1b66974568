"""Datanodes to which moves have failed get no further moves for some time. That time doubles with each failure.

A datanode that refuses regions stays the emptiest one. Drains and rebalancing would otherwise choose it for ever.
A region that has failed before may itself be the cause. Its failure counts only for the moves of such regions.
"""

from typing import NamedTuple

from groundwork.core.ids import Lane
from metasrv.core.commands import StartMigration
from metasrv.core.replicated.state import ClusterState

BACKOFF_MS_MIN = 1_000
BACKOFF_MS_MAX = 60_000
FORGOTTEN_MS = 600_000  # after so long without a failure it begins with the shortest again
_Target = tuple[str, int]  # node id and incarnation
_Backoffs = dict[_Target, tuple[float, float]]  # until when, and for how long


class Without(NamedTuple):
    """What a plan of moves leaves out."""

    regions: dict[int, Lane]  # each with the lane that it failed to leave
    nodes: set[str]


class FailedTargets:
    """What one leader remembers of the moves that it began."""

    def __init__(self) -> None:
        self._moving: dict[int, tuple[Lane, Lane]] = {}  # by region: from where, and to where
        self._failed: dict[int, tuple[float, Lane]] = {}  # by region: when its last move failed, and from where
        self._for_all: _Backoffs = {}
        self._for_failed: _Backoffs = {}

    def began(self, command: StartMigration, state: ClusterState) -> None:
        """These moves are about to be proposed."""
        for move in command.moves:
            self._moving[move.region_id] = state.regions[move.region_id].lane, move.target

    def choices(self, now_ms: float, state: ClusterState) -> list[Without]:
        """What to plan without, the best first: regions that have failed to move come after all others."""
        failed, blamed, reached = set[_Target](), set[_Target](), set[_Target]()
        for region_id in self._moving.keys() - state.migrations.keys():
            source, lane = self._moving.pop(region_id)
            region, target = state.regions.get(region_id), (lane.node_id, lane.incarnation)
            failed_before = self._failed.pop(region_id, None)
            if region is not None and region.lane == source:
                self._failed[region_id] = now_ms, source
                failed.add(target)
                if not failed_before:
                    blamed.add(target)
            elif region is not None:
                reached.add(target)
        self._failed = {r: last for r, last in self._failed.items() if now_ms - last[0] <= FORGOTTEN_MS}
        regions = {r: source for r, (_, source) in self._failed.items()}
        for_all = _avoided(self._for_all, blamed, reached, now_ms, state)
        for_failed = _avoided(self._for_failed, failed, reached, now_ms, state)
        first = Without(regions, for_all)
        return [first, Without({}, for_all | for_failed)] if regions else [first]


def _avoided(
    backoffs: _Backoffs, failed: set[_Target], reached: set[_Target], now_ms: float, state: ClusterState
) -> set[str]:
    """Who is passed over now. That ends when it starts again, or when one region has reached it."""
    for target in failed:
        until_ms, for_ms = backoffs.get(target, (now_ms, 0.0))
        if until_ms <= now_ms:
            for_ms = min(max(BACKOFF_MS_MIN, 2 * for_ms), BACKOFF_MS_MAX)
            backoffs[target] = now_ms + for_ms, for_ms
    for target, (until_ms, _) in list(backoffs.items()):
        if target in reached or not state.is_alive(*target) or now_ms - until_ms > FORGOTTEN_MS:
            del backoffs[target]
    return {node_id for (node_id, _), (until_ms, _) in backoffs.items() if now_ms < until_ms}

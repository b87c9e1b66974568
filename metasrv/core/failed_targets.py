"""Datanodes to which moves have failed get no further moves for some time. That time doubles with each failure.

A datanode that refuses regions stays the emptiest one. Drains and rebalancing would otherwise choose it for ever.
"""

from groundwork.core.ids import Lane
from metasrv.core.commands import StartMigration
from metasrv.core.replicated.state import ClusterState

BACKOFF_MS_MIN = 1_000
BACKOFF_MS_MAX = 60_000
FORGOTTEN_MS = 600_000  # after so long without a failure it begins with the shortest again
_Target = tuple[str, int]  # node id and incarnation


class FailedTargets:
    """What one leader remembers of the moves that it began."""

    def __init__(self) -> None:
        self._moving: dict[int, tuple[Lane, Lane]] = {}  # by region: from where, and to where
        self._backoffs: dict[_Target, tuple[float, float]] = {}  # until when, and for how long

    def began(self, command: StartMigration, state: ClusterState) -> None:
        """These moves are about to be proposed."""
        for move in command.moves:
            self._moving[move.region_id] = state.regions[move.region_id].lane, move.target

    def avoided(self, now_ms: float, state: ClusterState) -> set[str]:
        """Who is given nothing now. That ends when it starts again, or when one region has reached it."""
        failed, reached = set[_Target](), set[_Target]()
        for region_id in self._moving.keys() - state.migrations.keys():
            source, lane = self._moving.pop(region_id)
            if (region := state.regions.get(region_id)) is not None:
                (failed if region.lane == source else reached).add((lane.node_id, lane.incarnation))
        for target in failed:
            until_ms, for_ms = self._backoffs.get(target, (now_ms, 0.0))
            if until_ms <= now_ms:
                for_ms = min(max(BACKOFF_MS_MIN, 2 * for_ms), BACKOFF_MS_MAX)
                self._backoffs[target] = now_ms + for_ms, for_ms
        for target, (until_ms, _) in list(self._backoffs.items()):
            if target in reached or not state.is_alive(*target) or now_ms - until_ms > FORGOTTEN_MS:
                del self._backoffs[target]
        return {node_id for (node_id, _), (until_ms, _) in self._backoffs.items() if now_ms < until_ms}

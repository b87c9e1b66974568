"""Commit trim points that the leader computed: what lies below them in a lane may be deleted."""

from msgspec import Struct

from groundwork.core.ids import Count, Lane
from metasrv.core.commands.command import Command
from metasrv.core.replicated.orders import trimmer_of
from metasrv.core.replicated.transaction import Transaction

LANES_KEPT = 1_000  # of those that are finished
BY_TRIM_LEVEL = 2  # from this feature level on those stay that were trimmed last, not those that began last


class TrimPoint(Struct, frozen=True, array_like=True):
    """Refused when a stay needs what lies below it."""

    lane: Lane
    below: Count


class Trim(Command, frozen=True, kw_only=True):
    """See the module docstring."""

    points: tuple[TrimPoint, ...]

    def apply(self, tx: Transaction) -> int:
        """One that some stay stands below is rejected: an assignment came between. The value is how many counted."""
        state = tx.state
        for at, point in enumerate(self.points):
            if point.lane not in state.lanes:
                tx.reject(at, f"lane {point.lane} is not known")
            elif point.below > state.trim_limit(point.lane):
                tx.reject(at, f"a stay needs lane {point.lane} below {point.below}")
            else:
                tx.set_trim(point.lane, point.below, trimmer_of(state, point.lane))
        forget_lanes(tx)
        return len(self.points) - len(tx.rejected)


def forget_lanes(tx: Transaction) -> None:
    """Keep the newest finished lanes only: over, owned by nobody, needed by no stay, trimmed to their end.

    Newest, since a last trim point is told from here: whoever carries it out has not heard of it yet.
    """
    state = tx.state
    if len(state.lanes) <= LANES_KEPT:
        return
    finished = [lane for lane in state.lanes if state.is_finished(lane)]
    excess = len(finished) - LANES_KEPT
    finished.sort(key=lambda lane: (lane.incarnation, lane.index))
    if state.feature_level >= BY_TRIM_LEVEL:
        finished.sort(key=lambda lane: max(state.lanes[lane].changed, state.lanes[lane].computed))
    for lane in finished[: max(0, excess)]:
        del state.lanes[lane]
        state.staying.pop(lane, None)
        state.census.pop(lane, None)
        state.lanes_of[lane.node_id].remove(lane)

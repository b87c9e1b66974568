"""A region that has reported a loss is to serve without what is lost (docs/decisions/0034).

The state keeps each report that an operator accepted, until the region serves. Whoever opens the region gets these
reports, and gives up only the losses that they name.
"""

from typing import ClassVar

from msgspec.structs import replace

from groundwork.core.errors import Refused
from groundwork.core.ids import Text, region_text
from groundwork.core.routes import Phase
from metasrv.core.commands.command import Caller, Command, Plan, PlanStep, RegionId, Request, operation
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.state import LOSSES_LEVEL, ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction

ACCEPTED_MAX = 64  # reports of one region; each of its lanes may have one


@operation("accept-loss")
class AcceptLossRequest(Request, frozen=True):
    """Give up what is damaged or gone of a region, for good: it serves without that. See `explain` first."""

    for_administrators = True
    only_as_shown = True
    region_id: RegionId

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """What serving without it means."""
        region, name = state.regions.get(self.region_id), region_text(self.region_id)
        if region is None:
            raise Refused("not_found", f"there is no region {name}")
        if why := _why_not(state, self.region_id):
            raise Refused("conflict", why)
        node_id, lost = region.lane.node_id, state.failures[self.region_id].message
        said = (
            f"Region {name} gives up what is still damaged or gone, for good, and serves on {node_id}."
            f" It looks again first. A file that was put back is kept, even if it is in this earlier report: {lost}"
        )
        steps = (PlanStep(self.region_id, node_id, node_id, "accept the loss"),)
        return Plan(said, AcceptReportedLoss(region_id=self.region_id, lost=lost), steps)


class AcceptReportedLoss(Command, frozen=True, kw_only=True):
    """See the module docstring. The value is the region's new epoch."""

    feature_level: ClassVar[int] = LOSSES_LEVEL
    region_id: RegionId
    lost: Text  # the report that the plan showed

    def apply(self, tx: Transaction) -> int:
        """Refused where another report has come since the plan."""
        state, region_id = tx.state, self.region_id
        if why := _why_not(state, region_id):
            raise CommandRefused(why)
        if state.failures[region_id].message != self.lost:
            raise CommandRefused(f"region {region_text(region_id)} reports another loss by now: look at the plan again")
        del state.failures[region_id]
        state.losses[region_id] = (*state.losses.get(region_id, ()), self.lost)[-ACCEPTED_MAX:]
        return _open_again(tx, self, region_id, self.lost)


class AcceptLoss(Command, frozen=True, kw_only=True):
    """What release 0.5 proposes. It is applied as there, but no order tells of it, since it names no loss."""

    region_id: RegionId

    def apply(self, tx: Transaction) -> int:
        """The region is opened again, and asks again."""
        state, name = tx.state, region_text(self.region_id)
        region, failure = state.regions.get(self.region_id), state.failures.get(self.region_id)
        if region is None or failure is None or not failure.read_only or failure.kind != "damaged":
            raise CommandRefused(f"region {name} is not read-only for damaged entries: there is no loss to accept")
        if failure.accepted or state.phase_of(region) not in (Phase.OPENING, Phase.SERVING):
            raise CommandRefused(f"region {name} is on its way to serve, or to another owner, already")
        state.failures[self.region_id] = replace(failure, accepted=True)
        return _open_again(tx, self, self.region_id, failure.message)


def _open_again(tx: Transaction, by: Command, region_id: int, lost: str) -> int:
    """In the same lane, under a new epoch."""
    lane = tx.state.regions[region_id].lane
    tx.assign([region_id], lane)
    said = f"{by.asker} accepts a loss in region {region_text(region_id)} on {lane.node_id}: {lost}"
    tx.event("accept_loss", said, (lane.node_id,), (region_id,), who=by.who, lost=lost)
    return tx.epoch()


def _why_not(state: ClusterState, region_id: int) -> str:
    """Why no loss can be accepted there; "" where it can."""
    failure, name = state.failures.get(region_id), region_text(region_id)
    has_loss = (failure.read_only or failure.kind == "trimmed") if failure else region_id in state.losses
    if not has_loss and failure and failure.kind == "damaged":
        return (
            f"region {name} cannot open at all, so there is no loss to accept. If what it lacks comes back, restart "
            f"{state.regions[region_id].lane.node_id}, which looks again. Else restore its table from a backup"
        )
    if not has_loss:
        return f"region {name} is neither read-only nor misses a part of its log: there is no loss to accept"
    stays = state.phase_of(state.regions[region_id]) in (Phase.OPENING, Phase.SERVING)
    if not stays or not state.is_undecided(region_id):
        return f"region {name} is on its way to serve, or to another owner, already"
    return ""

"""A region that its owner opened read-only, since acknowledged entries are damaged, is to serve without them.

One that is closed, since a part of its log is gone, is opened again by a Reopen whose sentence quotes that loss.
Replicas of every release apply that alike. It holds for one epoch, so after a failover the operator is asked again.
"""

from msgspec.structs import replace

from groundwork.core.errors import Refused
from groundwork.core.ids import region_text
from groundwork.core.routes import Phase
from metasrv.core.commands.command import Caller, Command, Plan, PlanStep, RegionId, Request, operation
from metasrv.core.commands.reopen import Reopen
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.orders import LOG_GIVEN_UP
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction


@operation("accept-loss")
class AcceptLossRequest(Request, frozen=True):
    """Give up what is damaged or gone of a region, for good: it serves without that. See `explain` first."""

    for_administrators = True
    region_id: RegionId

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """What serving without the damaged entries means."""
        region, name = state.regions.get(self.region_id), region_text(self.region_id)
        if region is None:
            raise Refused("not_found", f"there is no region {name}")
        failure = state.failures.get(self.region_id)
        if failure is not None and failure.kind == "trimmed":
            return _without_its_log(state, self.region_id)
        why = _why_not(state, self.region_id)
        if why:
            raise Refused("conflict", why)
        node_id, lost = region.lane.node_id, state.failures[self.region_id].message
        said = f"Region {name} gives up what is damaged, for good, and serves on {node_id}: {lost}"
        steps = (PlanStep(self.region_id, node_id, node_id, "accept the loss"),)
        return Plan(said, AcceptLoss(region_id=self.region_id), steps)


class AcceptLoss(Command, frozen=True, kw_only=True):
    """See the module docstring. The value is the region's new epoch."""

    region_id: RegionId

    def apply(self, tx: Transaction) -> int:
        """The same lane under a new epoch, to be claimed and served without the damaged entries."""
        why = _why_not(tx.state, self.region_id)
        if why:
            raise CommandRefused(why)
        region, failure = tx.state.regions[self.region_id], tx.state.failures[self.region_id]
        tx.state.failures[self.region_id] = replace(failure, accepted=True)
        tx.assign([self.region_id], region.lane)
        node_id = region.lane.node_id
        said = f"{self.asker} accepts a loss in region {region_text(self.region_id)} on {node_id}: {failure.message}"
        tx.event("accept_loss", said, (node_id,), (self.region_id,), who=self.who, lost=failure.message)
        return tx.epoch()


def _without_its_log(state: ClusterState, region_id: int) -> Plan:
    """The plan for a region that failed as `trimmed`. Raises Refused."""
    region, failure, name = state.regions[region_id], state.failures[region_id], region_text(region_id)
    if failure.epoch != region.epoch or state.phase_of(region) is not Phase.OPENING:
        raise Refused("conflict", f"region {name} is on its way to serve, or to another owner, already")
    node_id = region.lane.node_id
    said = f"Region {name} gives up what is gone of its log, for good, and serves on {node_id}: {failure.message}"
    command = Reopen(region_ids=(region_id,), sentence=f"{LOG_GIVEN_UP} {name}: {failure.message}")
    return Plan(said, command, (PlanStep(region_id, node_id, node_id, "accept the loss"),))


def _why_not(state: ClusterState, region_id: int) -> str:
    """Why no loss can be accepted there; "" where it can."""
    region, failure, name = state.regions.get(region_id), state.failures.get(region_id), region_text(region_id)
    if region is None or failure is None or not failure.read_only or failure.kind != "damaged":
        return f"region {name} is not read-only for damaged entries: there is no loss to accept"
    if failure.accepted or region.phase not in (Phase.OPENING, Phase.SERVING) or state.is_over(region.lane):
        return f"region {name} is on its way to serve, or to another owner, already"
    return ""

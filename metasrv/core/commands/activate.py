"""Use what a new release can do: from then on no program of an older one takes part (docs/decisions/0026).

The command is written under the level that it activates, so a replica that does not know that level stops at it.
"""

from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta

from groundwork.core.errors import Refused
from groundwork.core.ids import Text
from metasrv.core.commands.command import Caller, Command, Plan, Request, operation
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.audit import listed
from metasrv.core.replicated.records import NodeStatus
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction


@operation("activate")
class ActivateRequest(Request, frozen=True):
    """Use what the new release has new, once all hosts run it. There is no way back to an older one from then on."""

    for_administrators = True
    about_replicas = True
    without: Annotated[Text, Meta(description="A lost replica. It can come back only with the new release.")] = ""

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Refused while a replica is away, or a replica or datanode runs an older release."""
        if self.without and self.without not in by.replicas:
            raise Refused("not_found", f"there is no replica {self.without!r}: see `metactl status`")
        if self.without in by.levels:
            raise Refused("conflict", f"{self.without} answers, so it is not lost: leave out `--without`")
        needed = {name: 0 for name in by.replicas if name != self.without}
        active, levels = state.feature_level, {**needed, **by.levels, **_levels(state)}
        newest, common = max(levels.values()), min(levels.values())
        if newest <= active:
            return Plan(f"Feature level {active} is active, and nobody knows a higher one: there is nothing to do.")
        if common <= active:
            raise Refused("conflict", _why_not(levels, newest))
        left_out = self.without and f". {self.without} does not answer, and can come back only with the new release"
        return Plan(
            f"Feature level {common} is activated in place of {active}: the cluster may use what the new release has "
            f"new, and neither a replica nor a datanode of an older release can start any more{left_out}. "
            "A `metactl backup follow` of an older release may no longer be able to copy the log",
            Activate(to=common),
        )


class Activate(Command, frozen=True, kw_only=True):
    """See the module docstring."""

    to: Annotated[int, Meta(ge=1, le=255)]

    def apply(self, tx: Transaction) -> int:
        """It only grows. Refused where a datanode of an older release was registered meanwhile."""
        levels = _levels(tx.state)
        if min(levels.values(), default=self.to) < self.to:
            raise CommandRefused(_why_not(levels, self.to))
        tx.state.feature_level = max(tx.state.feature_level, self.to)
        if tx.state.cluster_id:  # else the cluster begins with this level, and that is no news
            tx.event("activate", f"{self.asker} activated feature level {tx.state.feature_level}")
        return 0


def _levels(state: ClusterState) -> dict[str, int]:
    """What each datanode knows that is not gone."""
    return {node_id: node.level for node_id, node in state.nodes.items() if node.status <= NodeStatus.SUSPECT}


def _why_not(levels: Mapping[str, int], wanted: int) -> str:
    behind = [
        f"{name} knows level {level}" if level else f"{name} does not answer"
        for name, level in sorted(levels.items())
        if level < wanted
    ]
    cure = "First run the new release there" + ("" if all(levels.values()) else ", or name a lost one with `--without`")
    return f"feature level {wanted} cannot be activated yet: {listed(behind)}. {cure}"

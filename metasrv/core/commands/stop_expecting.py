"""Work that was ended on purpose is forgotten. Else its last note would raise alerts and findings for ever."""

from typing import ClassVar, Literal

from groundwork.core.errors import Refused
from metasrv.core.commands.command import Caller, Command, Plan, Request, operation
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import Transaction

Kind = Literal["log", "sites"]
NOTES = {"log": "how far `backup follow` has copied the log", "sites": "the last proof that each site may be lost"}
COPYING_MS = 60_000  # a follower says how far it is every five seconds


@operation("stop-expecting")
class StopExpectingRequest(Request, frozen=True):
    """Forget work that you ended on purpose. KIND is `log` for `backup follow`, or `sites` for `proof --sites`."""

    kind: Kind

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Refused while a follower runs: the log is kept for it only as long as its note is there."""
        last = state.backups.get(self.kind)
        if last is None:
            return Plan(f"There is no note of {NOTES[self.kind]}: there is nothing to do.")
        if self.kind == "log" and 0 <= by.wall_ms - last.ended_ms < COPYING_MS:
            raise Refused("conflict", "the log was copied within the last minute: stop the follower, and wait a minute")
        said = f"metasrv forgets {NOTES[self.kind]}. No alert and no finding tells of it, until it is done again."
        return Plan(said, StopExpecting(kind=self.kind))


class StopExpecting(Command, frozen=True, kw_only=True):
    """See the module docstring."""

    feature_level: ClassVar[int] = 2
    kind: Kind

    def apply(self, tx: Transaction) -> int:
        """It is never refused."""
        tx.state.backups.pop(self.kind, None)
        tx.event("backup", f"{self.asker} had metasrv forget {NOTES[self.kind]}")
        return 0

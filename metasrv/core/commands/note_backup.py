"""When a backup was last taken, or proven, and up to when the log behind it is copied: status and metrics tell how long
that is ago.
"""

from typing import Literal

from groundwork.core.ids import Count
from metasrv.core.commands.command import Caller, Command, Plan, Request, operation
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.records import LastBackup
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import Transaction

Kind = Literal["backup", "log", "proof", "sites"]
EVENT_MS = 3_600_000  # of a row of them, each this soon after another, the first is told: else events were full of them


@operation("note-backup")
class NoteBackupRequest(Request, frozen=True):
    """Remember that a backup was taken, or proven."""

    by_hand = False
    is_act = False  # there may be one every ten seconds
    kind: Kind
    number: Count
    ended_ms: Count
    took_ms: Count
    incomplete: Count = 0  # regions of which it has only the beginning; of a proof, what it found wrong

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """It is never refused. A time in the future becomes the leader's time, or it would delay the alerts."""
        ended_ms = min(self.ended_ms, by.wall_ms)
        command = NoteBackup(
            kind=self.kind, number=self.number, ended_ms=ended_ms, took_ms=self.took_ms, incomplete=self.incomplete
        )
        return Plan(f"the {self.kind} of {self.number} is remembered", command)


class NoteBackup(Command, frozen=True, kw_only=True):
    """See the module docstring. Times are by the clock of whoever did it, for people."""

    kind: Kind
    number: Count
    ended_ms: Count
    took_ms: Count
    incomplete: Count = 0

    def apply(self, tx: Transaction) -> int:
        """The last one that is told counts."""
        before = tx.state.backups.get(self.kind)
        tx.state.backups[self.kind] = LastBackup(self.number, self.ended_ms, self.took_ms, self.incomplete)
        if self.kind != "log" and not (before is not None and self._repeats(before)):
            tx.event(self.kind, f"{self._said()} in {self.took_ms / 1000:,.1f} s")
        return 0

    def _repeats(self, before: LastBackup) -> bool:
        return (before.incomplete > 0) == (self.incomplete > 0) and 0 <= self.ended_ms - before.ended_ms < EVENT_MS

    def _said(self) -> str:
        if self.kind == "sites":
            failed, well = "the proof that each site may be lost failed", "the loss of each site was proven to be borne"
            return failed if self.incomplete else well
        if self.kind == "proof":
            return f"backup {self.number} {'failed its proof' if self.incomplete else 'was proven'}"
        return f"backup {self.number} was taken"

"""Maintenance: within a scope nothing is failed over and nothing moved away, for a time. A pause ends by itself."""

import re
from typing import Annotated

from msgspec import Meta

from groundwork.core.errors import BadInput, Refused
from groundwork.core.ids import Locality, Name, Text
from metasrv.core.commands.command import Caller, Command, Plan, Request, operation
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.audit import listed, regions_said
from metasrv.core.replicated.records import PauseRecord
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction

PAUSES_MAX = 1_000
PAUSE_MS_MAX = 7 * 24 * 3_600_000
SCOPES = "cluster, site/NAME, node/NAME or table/NAME"  # table/DATABASE/NAME outside of public
_SCOPE = re.compile("cluster|(site|node|table)/.+")
_FOR = Meta(description="It ends by itself after this: 90s, 10m, 2h.", extra_json_schema={"format": "duration"})


@operation("pause")
class PauseRequest(Request, frozen=True):
    """Maintenance: no failover in SCOPE (cluster, site/NAME, node/NAME, table/NAME) for a time."""

    scope: Name
    for_ms: Annotated[int, _FOR]
    reason: Annotated[Text, Meta(description="For those who come after you.")] = ""

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Whoever mistypes a name must not believe that it is paused."""
        scope = _in_full(self.scope, state)
        kind, _, name = scope.partition("/")
        known = {
            "site": {Locality.parse(node.locality).site for node in state.nodes.values()},
            "node": set(state.nodes),
            "table": {table.title for table in state.tables.values()},
        }
        if scope != "cluster" and name not in known.get(kind, ()):
            there = listed(sorted(known[kind])) if kind in known else SCOPES
            raise BadInput("scope", f"{self.scope!r} does not exist; there is {there or 'none'}")
        if not 0 < self.for_ms <= PAUSE_MS_MAX:
            raise BadInput("for", f"{self.for_ms:,} ms is not from 1 ms to a week: a pause must end")
        sentence = f"No rebalancing, and no failover or drain within {scope}, for {self.for_ms / 1000:.0f} s."
        if state.migrations:
            sentence += f" What is on the move still arrives: {regions_said(len(state.migrations))}."
        old = state.pauses.get(scope)
        if old and old.expires_wall_ms > by.wall_ms:
            whose = f"{old.who or 'somebody'} ({old.reason or 'no reason given'})"
            left_s = (old.expires_wall_ms - by.wall_ms) / 1000
            sentence += f" This replaces the pause by {whose}, which has {left_s:,.0f} s left."
        return Plan(sentence, Pause(scope=scope, for_ms=self.for_ms, reason=self.reason))


@operation("resume")
class ResumeRequest(Request, frozen=True):
    """End the maintenance of SCOPE now."""

    scope: Name

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Refused for what is not paused."""
        scope = self.scope if self.scope in state.pauses else _in_full(self.scope, state)
        if scope not in state.pauses:
            raise Refused("not_found", f"{self.scope} is not paused")
        return Plan(f"The pause of {scope} ends.", Resume(scope=scope))


def _in_full(scope: str, state: ClusterState) -> str:
    """A table's name with a slash gets `public/` before it. So both spellings mean the same pause."""
    kind, _, name = scope.partition("/")
    tables = state.tables_in_scope(name) if kind == "table" else []
    return f"table/{tables[0].title}" if len(tables) == 1 else scope


class Pause(Command, frozen=True, kw_only=True):
    """Begin or prolong maintenance of a scope."""

    scope: Name
    for_ms: Annotated[int, Meta(ge=1, le=PAUSE_MS_MAX)]
    reason: Text = ""

    def apply(self, tx: Transaction) -> int:
        """Remember it until its time has come."""
        if not _SCOPE.fullmatch(self.scope):
            raise CommandRefused(f"{self.scope!r} is no scope: {SCOPES}")
        if len(tx.state.pauses) >= PAUSES_MAX and self.scope not in tx.state.pauses:
            raise CommandRefused(f"{PAUSES_MAX} pauses run already: end some, or pause the cluster")
        tx.state.pauses[self.scope] = PauseRecord(self.scope, self.reason, self.who, self.wall_ms + self.for_ms)
        node = self.scope.removeprefix("node/")
        said = f"{self.asker} paused {self.scope} for {self.for_ms / 1000:.0f} s: {self.reason or 'no reason given'}"
        tx.event("pause", said, (node,) if node in tx.state.nodes else ())
        return 0


class Resume(Command, frozen=True, kw_only=True):
    """End maintenance of a scope."""

    scope: Name

    def apply(self, tx: Transaction) -> int:
        """Nothing is left to do where the pause ended by itself with this very command."""
        if self.scope in tx.expired:
            return 0
        if self.scope not in tx.state.pauses:
            raise CommandRefused(f"{self.scope} is not paused")
        del tx.state.pauses[self.scope]
        tx.event("resume", f"{self.asker} ended the pause of {self.scope}")
        return 0

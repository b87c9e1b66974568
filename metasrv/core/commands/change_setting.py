"""Change a setting of [policy] while the cluster runs: it counts at once, on all replicas, not that of metasrv.toml."""

import math
from typing import Annotated, get_type_hints

import msgspec
from msgspec import Meta

from groundwork.core.errors import BadInput, Refused
from groundwork.core.ids import Name
from metasrv.core.commands.command import Caller, Command, Plan, Request, operation
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.records import Config
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction

# What an operator may have to change in the night, and what each is, in words that follow its value.
SETTINGS = {
    "moves_max": "regions may be on the move at once for drains",
    "rebalance_moves_max": "regions may be on the move at once to even out the load",
    "settle_ms": "ms a datanode must be well before regions are moved back to it",
    "unwell_ms": "ms may the log or the object store of a datanode hang before it loses its regions",
    "breaker_fraction": "of all datanodes is the limit: where more are silent at once, the leader doubts itself first; "
    "where more are unwell, none of them is failed over",
}
UNWELL_MS_LOW = 2_000  # twice the usual time between two probes of the object store
OF_FILE = "default"
NUMBER_MAX = 2**53  # above it not every number is kept as it was given
_TYPES = get_type_hints(Config, include_extras=True)


@operation("set")
class SetRequest(Request, frozen=True):
    """Change a SETTING at once: VALUE counts on all replicas, until it is set to `default`, that of metasrv.toml."""

    setting: Name
    value: Annotated[str, Meta(max_length=32)]

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """From what to what. Raises BadInput that names the settings, or what the value may be."""
        if self.setting not in SETTINGS:
            there = ", ".join(f"{name} ({getattr(state.config, name):.10g})" for name in SETTINGS)
            raise BadInput("setting", f"{self.setting!r} cannot be changed like this; there is {there}")
        return plan_setting(state, self.setting, None if self.value == OF_FILE else _value(self.setting, self.value))


class ChangeSetting(Command, frozen=True, kw_only=True):
    """See the module docstring. Without a value the next look of the leader brings back that of its metasrv.toml."""

    setting: Name
    value: float | None = None

    def apply(self, tx: Transaction) -> int:
        """Others may have been changed since it was planned: they stay."""
        config = tx.state.config
        if self.setting not in SETTINGS:
            raise CommandRefused(f"{self.setting} cannot be changed by a command")
        by_hand = tuple(name for name in config.by_hand if name != self.setting)
        if self.value is None:
            tx.state.config = msgspec.structs.replace(config, by_hand=by_hand)
            tx.event("config", f"{self.asker} lets {self.setting} be what metasrv.toml says")
            return 0
        changed = {self.setting: _value(self.setting, self.value), "by_hand": (*by_hand, self.setting)}
        tx.state.config = msgspec.structs.replace(config, **changed)
        before = getattr(config, self.setting)
        tx.event("config", f"{self.asker} changed {self.setting} from {before:.10g} to {self.value:.10g}")
        return 0


def plan_setting(state: ClusterState, setting: str, value: float | None) -> Plan:
    """The difference that it would make."""
    before, by_hand = getattr(state.config, setting), setting in state.config.by_hand
    if value is None:
        if not by_hand:
            raise Refused("conflict", f"{setting} is what metasrv.toml says already: {before:.10g}")
        return Plan(f"{setting} from {before:.10g} to what metasrv.toml says", ChangeSetting(setting=setting))
    if by_hand and value == before:
        return Plan(f"{setting} is {before:.10g} already: there is nothing to do")
    means = SETTINGS[setting].replace("regions may", "region may") if value == 1 else SETTINGS[setting]
    said = f"{setting} from {before:.10g} to {value:.10g}: {value:.10g} {means}"
    if setting == "unwell_ms" and value < UNWELL_MS_LOW:
        said += ". That is so short that a healthy datanode may lose them, unless its engine.probe_ms is lowered, too"
    return Plan(said, ChangeSetting(setting=setting, value=value))


def _value(setting: str, value: float | str) -> float:
    """As the configuration may have it. Raises BadInput."""
    try:
        found: float = msgspec.convert(value, _TYPES[setting], strict=False)
    except msgspec.ValidationError as error:
        raise BadInput("value", f"{value!r} for {setting}: {error}") from None
    if math.isnan(found):  # which is above no bound
        raise BadInput("value", f"{value!r} for {setting} is no number")
    if found > NUMBER_MAX:
        raise BadInput("value", f"{value!r} for {setting} is too large; at most {NUMBER_MAX:,}")
    return found

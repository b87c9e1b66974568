"""What all commands have in common: the record that the log holds, a plan, and the request by which an operator asks.

A command changes the replicated state, so it does the same on every replica: it has no clock, no chance and no I/O. One
whose preconditions no longer hold is refused, with a reason. To add one, copy `forget.py`, and name what is in it in
`__init__.py`.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Annotated, ClassVar, TypeVar

import msgspec
from msgspec import Meta, Struct

from groundwork.core.errors import BadInput
from groundwork.core.ids import Count, Lane, Name, Text
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.audit import listed
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import Transaction


class Asked(Struct, frozen=True, array_like=True):
    """What an operator asked for, and the plan that he was told: it stays with what became of it."""

    name: Name
    body: Text  # the arguments, as JSON
    plan: Text


class Command(Struct, frozen=True, tag=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A record of the log. Its request id, where it has one, makes it apply once: a repeat gets the first answer."""

    feature_level: ClassVar[int] = 1  # what a replica must know to apply it: that of a new one is FEATURE_LEVEL
    request_id: Annotated[str, Meta(max_length=100)] = ""
    wall_ms: Count = 0  # when it was proposed: for people, and for pauses to end
    who: Name = ""
    asked: Asked | None = None

    def apply(self, tx: Transaction) -> int:
        """Change the state. The value is what it made, such as an id. Refuses only before its first write."""
        raise NotImplementedError

    @property
    def asker(self) -> str:
        """Who asked for it, for a sentence."""
        return self.who or "somebody"


class PlanStep(Struct, frozen=True):
    """One region that moves, or in a failover a number of them (region_id 0)."""

    region_id: int
    from_node: str
    to_node: str
    why: str = ""
    regions: int = 1


def targets_said(steps: Iterable[PlanStep]) -> str:
    """Which datanodes get regions, and how many each."""
    return listed([f"{node_id} ({count})" for node_id, count in sorted(Counter(s.to_node for s in steps).items())])


class Plan(Struct, frozen=True):
    """What would happen, in a sentence with figures, and the command that commits it. It leaves nothing to decide."""

    sentence: str
    command: Command | None = None  # None: nothing to do, or nothing that the log holds
    steps: tuple[PlanStep, ...] = ()
    unplaced: int = 0
    why_unplaced: str = ""
    transfer_to: str = ""  # the replica that is to lead
    held: int = 0  # of the unplaced: those that only wait for the end of a pause

    @property
    def relieved(self) -> set[str]:
        """The datanodes whose living lanes a failover may end: it moves regions of theirs, and lacks room for none."""
        return {step.from_node for step in self.steps} if self.unplaced == self.held else set()


class Caller(Struct, frozen=True):
    """Who asks, and the replicas of metasrv: the first is the one that was asked, and leads."""

    who: str = ""
    node_id: str = ""  # of a datanode that asks for itself
    replicas: tuple[str, ...] = ()
    wall_ms: int = 0  # when, since pauses end by themselves
    levels: Mapping[str, int] = {}  # of the replicas that answer: the highest feature level that each knows
    incarnation: int = 0  # of a datanode that asks for itself; release 0.5 does not say it
    in_store: bool = False  # the state is kept in the object store, as that of a standalone
    planned: Mapping[Lane, int] = {}  # the regions of tables that come back from a backup, and are not committed yet


class Request(Struct, frozen=True, forbid_unknown_fields=True):
    """What an operator asks for. `metactl` makes a command of it: its fields are the arguments, its text the help."""

    by_hand: ClassVar[bool] = True  # else only programs ask for it
    for_administrators: ClassVar[bool] = False  # it cannot be undone
    only_as_shown: ClassVar[bool] = False  # `metactl` has it refused unless its plan is still the one that was shown
    is_act: ClassVar[bool] = True  # and stays in the record of what operators did
    about_replicas: ClassVar[bool] = False  # its plan needs `levels` of who asks

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Say what would happen. Raises BadInput and Refused, with what to do instead."""
        raise NotImplementedError


R = TypeVar("R", bound=type[Request])
OPERATIONS: dict[str, type[Request]] = {}
# What people type in another form than programs: `format` says which.
RegionId = Annotated[Count, Meta(extra_json_schema={"format": "region"})]
ProcedureId = Annotated[Count, Meta(extra_json_schema={"format": "token"})]


def operation(name: str) -> Callable[[R], R]:
    """Offer a request to operators, under this name."""

    def offer(kind: R) -> R:
        OPERATIONS[name] = kind
        return kind

    return offer


def read_request(name: str, body: str) -> Request:
    """The request of that name from its JSON. Raises BadInput."""
    kind = OPERATIONS.get(name)
    if kind is None:
        raise BadInput("name", f"there is no operation {name!r}; there is {', '.join(sorted(OPERATIONS))}")
    try:
        return msgspec.json.decode(body, type=kind)
    except msgspec.MsgspecError as error:
        raise BadInput(name, str(error)) from None

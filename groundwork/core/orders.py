"""What metasrv wants of a datanode: at most one order for a region, which stands until the next one.

Orders say what is to be, not what to do next. So they may come late, twice, or not at all where a newer one came.
"""

import enum

from msgspec import Struct
from msgspec.structs import replace

from groundwork.core.ids import Count, Lane, Token
from groundwork.core.routes import Route
from groundwork.core.table import Table


class OrderKind(enum.IntEnum):
    """With the values of the wire, where each is explained."""

    UNKNOWN = 0  # only a newer release knows it: the region stays as it is
    OPEN = 1
    STOP = 2
    RESUME = 3
    PREPARE = 4
    CLOSE = 5
    DROP = 6


class StayEnd(Struct, frozen=True, array_like=True, gc=False):
    """The committed hand-over position of one stay, exclusive."""

    lane: Lane
    stay_epoch: Token
    position: Count


class Order(Struct, frozen=True):
    """One order. `over` are lanes committed as over that the claim may seal; `ends` committed hand-over positions."""

    region_id: int
    table_id: int
    kind: OrderKind
    epoch: int
    attempt: int = 0
    lane_index: int = 0
    ends: tuple[StayEnd, ...] = ()
    over: tuple[Lane, ...] = ()
    from_lane: Lane | None = None
    revision: int = 0  # of the state that it was read from
    had_loss: bool = False  # of an OPEN: a loss was reported, so all files and entries are checked first
    moved_to: Route | None = None  # of a CLOSE: who has the region now
    accepted: tuple[str, ...] = ()  # of an OPEN: the reports of losses that an operator has accepted
    flushed_epoch: int = 0  # of an OPEN: the newest stay of which a manifest has covered anything; 0 if none is known
    flushed_below: int = 0  # how far that manifest covered it

    def accepts(self, loss: str) -> bool:
        """Whether the loss of that name may be given up."""
        return any(loss in report for report in self.accepted)

    def repeats(self, other: "Order | None") -> bool:
        """Whether it wants the same as the other: an order may be told again, by who knows of more flushes."""
        return other is not None and other == replace(
            self, revision=other.revision, flushed_epoch=other.flushed_epoch, flushed_below=other.flushed_below
        )


class TrimOrder(Struct, frozen=True):
    """Positions of a lane that may be deleted. `finished`: nobody will append to the lane, seal or read it again."""

    lane: Lane
    below: int
    finished: bool = False


class Orders(Struct, frozen=True):
    """One message to a datanode. A snapshot names every region that it is to have; it closes all others."""

    revision: int = 0  # of the state that they were read from; 0 where only tables come, ahead of their orders
    orders: tuple[Order, ...] = ()
    trims: tuple[TrimOrder, ...] = ()
    tables: tuple[Table, ...] = ()
    snapshot: bool = False

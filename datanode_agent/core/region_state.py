"""The states of a region on one datanode, and which order makes it do what. All transitions are the table below.

Theory of operation. metasrv's orders are levels, not edges: at most one order a region says what the replicated state
wants of this node, and it stands until the next. `decide` compares it with the region and names the event, if any;
the table says which state follows. Whatever takes time (a claim, a replay, waiting for the last append) is a task of
the state; when it ends it is an event too, and the standing order is looked at again. So orders may be repeated,
skipped or late:

    CLOSED     this node has nothing of it and serves nothing
    PREPARING  tails another node's lane, read-only; a migration or standby may hand the region over
    OPENING    claims and replays; reads and writes wait
    REPLAYING  the replay takes long: takes writes meanwhile; reads wait
    SERVING    reads and writes, while the lease runs
    STOPPING   takes no new writes; waits for the outcome of those that it has
    STOPPED    reported its last position; neither reads nor writes until it is closed or resumed
    READ_ONLY  acknowledged entries are damaged: reads only, until an operator accepts the loss
    FAILED     could not open, or was fenced: reported, holds nothing
    DROPPING   writes its tombstone

An order with a lower epoch than the region's is always ignored. A STOP is ordered only for a region that reported
that it serves, so a higher epoch in one means a cancelled migration whose RESUME was skipped.
"""

import enum

from msgspec import Struct

from groundwork.core.orders import Order, OrderKind


class RegionState(enum.StrEnum):
    """See the module docstring."""

    CLOSED = "closed"
    PREPARING = "preparing"
    OPENING = "opening"
    REPLAYING = "replaying"
    SERVING = "serving"
    STOPPING = "stopping"
    STOPPED = "stopped"
    READ_ONLY = "read_only"
    FAILED = "failed"
    DROPPING = "dropping"


class Trigger(enum.StrEnum):
    """What can happen to a region: orders first, then how its own tasks end."""

    OPEN = "open"
    PREPARE = "prepare"
    STOP = "stop"
    RESUME = "resume"
    CLOSE = "close"
    DROP = "drop"
    CLAIMED = "claimed"  # and its replay takes long
    OPENED = "opened"
    DAMAGED = "damaged"
    FAIL = "fail"
    QUIET = "quiet"  # the outcome of the last append is known
    DROPPED = "dropped"


class RegionView(Struct, frozen=True):
    """What decides about an order."""

    state: RegionState
    epoch: int
    attempt: int  # of the last PREPARE or STOP that was taken
    failed_on: Order | None  # it tries again when anything but the revision is different


_S, _E = RegionState, Trigger
_HOLDING = (_S.SERVING, _S.STOPPING, _S.STOPPED, _S.READ_ONLY, _S.OPENING, _S.REPLAYING, _S.PREPARING, _S.FAILED)

TRANSITIONS: dict[tuple[RegionState, Trigger], RegionState] = {
    (_S.CLOSED, _E.OPEN): _S.OPENING,
    (_S.FAILED, _E.OPEN): _S.OPENING,
    (_S.PREPARING, _E.OPEN): _S.OPENING,
    (_S.OPENING, _E.OPEN): _S.OPENING,  # again, under a higher epoch or with more lanes that are over
    (_S.CLOSED, _E.PREPARE): _S.PREPARING,
    (_S.FAILED, _E.PREPARE): _S.PREPARING,
    (_S.PREPARING, _E.PREPARE): _S.PREPARING,  # another attempt
    (_S.OPENING, _E.CLAIMED): _S.REPLAYING,
    (_S.OPENING, _E.OPENED): _S.SERVING,
    (_S.REPLAYING, _E.OPENED): _S.SERVING,
    (_S.OPENING, _E.DAMAGED): _S.READ_ONLY,
    (_S.REPLAYING, _E.DAMAGED): _S.READ_ONLY,
    (_S.SERVING, _E.DAMAGED): _S.READ_ONLY,  # rows that cannot be flushed
    (_S.SERVING, _E.STOP): _S.STOPPING,
    (_S.STOPPING, _E.STOP): _S.STOPPING,  # another attempt
    (_S.STOPPED, _E.STOP): _S.STOPPING,
    (_S.STOPPING, _E.QUIET): _S.STOPPED,
    (_S.SERVING, _E.RESUME): _S.SERVING,  # the STOP never came here
    (_S.STOPPING, _E.RESUME): _S.SERVING,
    (_S.STOPPED, _E.RESUME): _S.SERVING,
    (_S.READ_ONLY, _E.RESUME): _S.READ_ONLY,  # damaged while it was to be moved: reads go on, under the new epoch
    (_S.DROPPING, _E.DROPPED): _S.CLOSED,
    (_S.DROPPING, _E.FAIL): _S.FAILED,
    (_S.DROPPING, _E.DROP): _S.DROPPING,
    (_S.CLOSED, _E.DROP): _S.DROPPING,
    **{(state, _E.CLOSE): _S.CLOSED for state in (*_HOLDING, _S.DROPPING)},
    **{(state, _E.DROP): _S.DROPPING for state in _HOLDING},
    **{(state, _E.FAIL): _S.FAILED for state in _HOLDING if state is not _S.FAILED},
}


def follow(state: RegionState, event: Trigger) -> RegionState | None:
    """The next state, or None where the event means nothing in this one."""
    return TRANSITIONS.get((state, event))


def decide(region: RegionView, order: Order) -> Trigger | None:
    """What the standing order asks of a region now; None where it is done already, or being done."""
    state, epoch = region.state, region.epoch
    if order.kind is OrderKind.PREPARE:
        if state is RegionState.CLOSED or (state is RegionState.FAILED and not order.repeats(region.failed_on)):
            return Trigger.PREPARE
        if state is RegionState.PREPARING:
            return Trigger.PREPARE if order.attempt > region.attempt else None
        # metasrv knows another owner: what is left here must go first
        return Trigger.CLOSE if order.epoch >= epoch and state is not RegionState.FAILED else None
    is_gone = order.kind is OrderKind.CLOSE and not order.epoch  # its table was dropped, and metasrv has forgotten it
    if order.epoch < epoch and not is_gone:
        return None
    if order.kind is OrderKind.CLOSE:
        return None if state is RegionState.CLOSED else Trigger.CLOSE
    if order.kind is OrderKind.DROP:
        if state is RegionState.DROPPING:
            return Trigger.DROP if order.epoch > epoch else None
        return None if state is RegionState.FAILED and order.repeats(region.failed_on) else Trigger.DROP
    if state in (RegionState.CLOSED, RegionState.PREPARING):
        return Trigger.OPEN if order.kind is not OrderKind.STOP else None
    if state is RegionState.FAILED:
        return Trigger.OPEN if order.kind is not OrderKind.STOP and not order.repeats(region.failed_on) else None
    if order.kind is OrderKind.OPEN:
        return _decide_open(region, order)
    if order.kind is OrderKind.STOP:
        fresh = order.attempt > region.attempt
        return (
            Trigger.STOP
            if fresh and state in (RegionState.SERVING, RegionState.STOPPING, RegionState.STOPPED)
            else None
        )
    held = (RegionState.SERVING, RegionState.STOPPING, RegionState.STOPPED, RegionState.READ_ONLY)
    return Trigger.RESUME if order.epoch > epoch and state in held else None


def _decide_open(region: RegionView, order: Order) -> Trigger | None:
    if region.state is RegionState.OPENING:
        return Trigger.OPEN if order.epoch > region.epoch else None
    if order.epoch == region.epoch or region.state is RegionState.DROPPING:
        return None
    # A higher epoch for what this node holds: it may have been elsewhere meanwhile, so it goes and opens anew.
    return Trigger.CLOSE

"""How the leader sees each datanode: heard, well, settled, and which of its lanes work.

A view holds until the node's record changes, a beat proves something else than the one before, or a limit of time
passes. So an idle cluster costs the leader a glance at the limits, whatever its size (LeaseBook.inventory).
"""

import math
from collections.abc import Callable

from msgspec import Struct

from groundwork.core.heartbeat import Heartbeat
from metasrv.core.replicated.records import Config, NodeRecord, NodeStatus
from metasrv.core.replicated.state import ClusterState

GRANTS_IN_VAIN = 2  # so many beats after which a datanode still has no lease hears nothing
RELAPSES_MAX = 6  # that double the time to settle
LASTED = 10  # times settle_ms: who stays well for so long after it has settled begins anew
FALSE_STARTS_MAX = 3  # after so many, a datanode gets its regions back only once it has opened a lane
OVERDUE = 1.5  # so many beats after the last one, the next is missing


class Memory(Struct):
    """What a replica remembers of one node, in its latest incarnation."""

    incarnation: int
    heard_at_ms: float  # by any replica that reported; meaningless while not known
    known: bool  # false: registered, and never heard
    first_ms: float
    well_since_ms: float | None = None
    beat: Heartbeat | None = None
    beat_at_ms: float = 0.0
    beat_number: int = 0
    relapses: int = 0  # how often it fell ill, or was lost, soon after it had settled
    false_starts: int = 0  # the incarnations right before this one that ended without an open lane
    in_vain_since_ms: float | None = None  # it says that it has no lease, however often the leader grants one

    @property
    def has_open_lanes(self) -> bool:
        """Whether the last beat of this incarnation had one."""
        return self.beat is not None and self.beat.incarnation == self.incarnation and bool(self.beat.open_lanes)


class NodeView(Struct, frozen=True):
    """A node as the leader sees it now. `open_lanes` are indices that beats call open and well."""

    known: bool  # some replica has heard this incarnation
    well: bool
    settled: bool  # well, heard and with open lanes for settle_ms without a break: work may be moved back to it
    open_lanes: tuple[int, ...]
    why_unwell: str = ""
    hung_lanes: tuple[int, ...] = ()  # open, and their appends hang while others of the node work
    doubtful: bool = False  # its proof of work is half as old as would condemn it: it may be the next (T17)
    opening: bool = False  # registered and heard, but not all of its lanes are open yet: it can acknowledge nothing
    late: bool = False  # a beat of it is missing
    dubious: bool = False  # not heard for a while: it may be the next to be lost, and is given nothing (T18)
    silent: bool = False  # not heard for a lease

    @property
    def ails(self) -> bool:
        """It does not do all of its work, or may soon not."""
        return bool(not self.well or self.doubtful or self.hung_lanes)

    @property
    def trouble(self) -> str:
        """Why it does not do all of its work; "" where it does."""
        hung = f"the appends to {len(self.hung_lanes)} of its lanes hang" if self.hung_lanes else ""
        return self.why_unwell or hung

    @property
    def calm(self) -> bool:
        """Heard, well, and nothing about it is in doubt."""
        return self.known and not (self.ails or self.opening or self.late or self.dubious or self.silent)


class Inventory(dict[str, NodeView]):
    """Every registered node, by node id. Only LeaseBook writes it."""

    def __init__(self, silent_ms: Callable[[str], float]) -> None:
        super().__init__()
        self.silent_ms = silent_ms  # for how long the node has not been heard, as far as it may be held against it
        self.odd: set[str] = set()  # alive and not calm: a supervisor thinks about them all the time
        self.changes = 0  # grows with each view, and each node's record, that changed
        self.looks = 0  # how many nodes were looked at in all
        self.now_ms = 0.0
        self.revision = -1
        self.config = Config()
        self.records: dict[str, NodeRecord] = {}
        self.until_ms: dict[str, float] = {}  # when time alone may change the view of a node

    def changed(self, state: ClusterState) -> set[str]:
        """Whose record changed since the last look; who is gone is forgotten."""
        if state.revision == self.revision:
            return set()
        self.revision = state.revision
        for node_id in self.records.keys() - state.nodes.keys():
            del self.records[node_id], self[node_id], self.until_ms[node_id]
            self.odd.discard(node_id)
            self.changes += 1
        return {n for n, node in state.nodes.items() if self.records.get(n) is not node}

    def put(self, node: NodeRecord, view: NodeView, until_ms: float) -> None:
        """A node was looked at."""
        node_id = node.node_id
        self.looks += 1
        self.changes += self.get(node_id) != view or self.records[node_id] is not node
        self[node_id], self.records[node_id] = view, node
        gone = node.status > NodeStatus.SUSPECT
        self.until_ms[node_id] = math.inf if gone else until_ms
        if gone or (node.status is NodeStatus.UP and view.calm):
            self.odd.discard(node_id)
        else:
            self.odd.add(node_id)


def view_of(state: ClusterState, node: NodeRecord, memory: Memory, silent_ms: float, now_ms: float) -> NodeView:
    """The node as it is seen now. Also keeps the time since when it has been well."""
    config = state.config
    why = _unwell(memory.beat, config.unwell_ms) or _deaf(memory, now_ms, config)
    doubtful = bool(_unwell(memory.beat, config.unwell_ms / 2)) or memory.in_vain_since_ms is not None
    beat = memory.beat if memory.beat and memory.beat.incarnation == node.incarnation else None
    up = node.status is NodeStatus.UP and silent_ms < config.lease_ms_max
    lanes = [lane.index for lane in state.open_lanes(node.node_id)]
    opened = beat.open_lanes if beat else frozenset()
    # Where no beat came here yet, regions in its lanes say that they are open.
    opening = up and not opened.issuperset(lanes) and (beat is not None or not state.node_region_count(node.node_id))
    if memory.false_starts >= FALSE_STARTS_MAX and not memory.has_open_lanes:
        opening, lanes = up, []  # each start would add a stay to each of its regions, and a lane to seal
    if not up or why or opening:
        # A datanode that stops in order has no regions left, and one under a pause is being worked on.
        has_fallen = not up and bool(state.node_region_count(node.node_id)) and not state.pauses
        count_relapse(config, memory, bool(why) or has_fallen, now_ms)
        memory.well_since_ms = None
    elif memory.well_since_ms is None:
        memory.well_since_ms = now_ms
    since = memory.well_since_ms
    settled = since is not None and now_ms - since >= _settle_ms(config, memory)
    if beat and beat.lanes:
        good = {h.index for h in beat.lanes if h.open and h.append_age_ms < config.unwell_ms}
        lanes = [i for i in lanes if i in good]
    hung = _hung(beat, config) if beat and not why else ()
    # One that nobody has heard yet may be off under a pause: what it was given would wait until that ends.
    dubious = _unheard_ms(memory, silent_ms, now_ms) >= config.dubious_ms or (not memory.known and bool(state.pauses))
    return NodeView(
        memory.known, not why, settled, tuple(lanes), why, hung, doubtful, opening,
        late=silent_ms >= config.late_ms, dubious=dubious, silent=silent_ms >= config.lease_ms_max,
    )  # fmt: skip


def _unheard_ms(memory: Memory, silent_ms: float, now_ms: float) -> float:
    """For how long no replica has heard it. That may be more than its silence, which a new leader counts anew."""
    return max(silent_ms, now_ms - memory.heard_at_ms) if memory.known else silent_ms


def count_relapse(config: Config, memory: Memory, is_ill: bool, now_ms: float) -> None:
    """Its time of being well ends. One that falls ill from each share would else get one every minute."""
    if memory.well_since_ms is None:
        return
    settled_for_ms = now_ms - memory.well_since_ms - _settle_ms(config, memory)
    if settled_for_ms >= LASTED * config.settle_ms:
        memory.relapses = 0
    elif is_ill and settled_for_ms >= 0:
        memory.relapses = min(RELAPSES_MAX, memory.relapses + 1)


def _settle_ms(config: Config, memory: Memory) -> int:
    return config.settle_ms << memory.relapses


def until_ms(config: Config, memory: Memory, view: NodeView, silent_ms: float, now_ms: float) -> float:
    """Until when the view of a node holds for sure, if nothing is heard of it any more; `now_ms` where that is open."""
    if memory.in_vain_since_ms is not None:
        return now_ms
    since = memory.well_since_ms
    settles_ms = math.inf if view.settled or since is None else since + _settle_ms(config, memory)
    means_more_ms = min(config.late_ms, config.lease_ms_max)
    if silent_ms >= means_more_ms:
        later = (config.dubious_ms, config.lease_ms_max)
        means_more_ms = min((ms for ms in later if ms > silent_ms), default=math.inf)
    if now_ms - memory.heard_at_ms > silent_ms and memory.known and not view.dubious:  # see _unheard_ms()
        return min(now_ms + means_more_ms - silent_ms, memory.heard_at_ms + config.dubious_ms, settles_ms)
    return min(now_ms + means_more_ms - silent_ms, settles_ms)


def proves_the_same(last: Heartbeat | None, beat: Heartbeat, config: Config) -> bool:
    """Whether a beat says of its node what the last one said: that every lane, and the store, work."""
    fresh_ms = config.unwell_ms / 2
    return (
        last is not None
        and (last.incarnation, len(last.lanes)) == (beat.incarnation, len(beat.lanes))
        and not beat.unleased_ms
        and beat.store_probe_age_ms < fresh_ms
        and all(h.open and h.append_age_ms < fresh_ms for h in beat.lanes)
    )


def _unwell(beat: Heartbeat | None, unwell_ms: float) -> str:
    """Why the node's own proof of work condemns it, or "" (T5, T6, T7). A lane without an OPEN yet proves nothing."""
    if beat is None:
        return ""
    if beat.store_probe_age_ms >= unwell_ms:
        if beat.lanes and not beat.open_lanes:  # a datanode that starts tells for how long it has tried
            return f"no lane of it is open, and its log or its object store is away for {beat.store_probe_age_ms:,} ms"
        return f"its last good object-store probe is {beat.store_probe_age_ms:,} ms old"
    opened = [h for h in beat.lanes if h.open]
    if opened and min(h.append_age_ms for h in opened) >= unwell_ms:
        return f"no append on any lane became durable for {min(h.append_age_ms for h in opened):,} ms"
    return ""


def _deaf(memory: Memory, now_ms: float, config: Config) -> str:
    """Why a node that is heard may serve nothing all the same, or "": the links to it may be cut one way (T21)."""
    if memory.in_vain_since_ms is None or now_ms - memory.in_vain_since_ms < GRANTS_IN_VAIN * config.beat_ms:
        return ""
    if now_ms - memory.beat_at_ms >= OVERDUE * config.beat_ms:
        return ""  # it says nothing more: silence has a time of its own
    return f"no lease reaches it, and it has had none for {memory.beat.unleased_ms if memory.beat else 0:,} ms"


def _hung(beat: Heartbeat, config: Config) -> tuple[int, ...]:
    return tuple(h.index for h in beat.lanes if h.open and h.append_age_ms >= config.unwell_ms)


def unwell_at_once(state: ClusterState, inventory: Inventory) -> tuple[int, int]:
    """How many datanodes are unwell or soon will be, and of how many. Beyond `breaker_fraction` nothing is moved."""
    views = [inventory[n.node_id] for n in state.nodes.values() if is_counted(n, state, inventory)]
    return sum(view.doubtful or (len(views) > 1 and bool(view.hung_lanes)) for view in views), len(views)


def is_counted(node: NodeRecord, state: ClusterState, inventory: Inventory) -> bool:
    """Whether its health says something about the store that all datanodes share.

    A silent one stays up under a pause, with its last heartbeat. A drained one that ails may be under repair.
    """
    view = inventory[node.node_id]
    is_under_repair = view.ails and node.node_id in state.drains and not state.node_region_count(node.node_id)
    return node.status is NodeStatus.UP and not view.dubious and not is_under_repair

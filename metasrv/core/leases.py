"""Who was heard when, and whether a beat may be granted a lease. In memory, on every replica; none of it is replicated.

A grant is sound only if the leader called `confirm()` AFTER it received the beat: the service does that, then asks
`decide`. Times are this replica's own clock, in ms; ages come from other replicas as durations, never as times.
"""

import math
from collections.abc import Iterable, Mapping

from msgspec import Struct

from groundwork.core.heartbeat import Expected, Grant, Heartbeat, LeaseRefusal
from metasrv.core.inventory import Inventory, Memory, count_relapse, proves_the_same, until_ms, view_of
from metasrv.core.replicated.records import Config, NodeRecord, NodeStatus
from metasrv.core.replicated.state import ClusterState


class HeardNode(Struct, frozen=True):
    """What a replica remembers of a node: metasrv.v1.HeardNode."""

    node_id: str
    incarnation: int
    age_ms: float


class Past(Struct, frozen=True):
    """What a replica knows of the leaders before: its term, and how long ago it last heard each of them lead.

    One that has listened for less than a lease (`listening_ms`) has forgotten what it heard and granted before.
    """

    term: int = 0
    led_ago_ms: Mapping[str, float] = {}
    listening_ms: float = math.inf


NO_PAST = Past()
DOUBTED_SOONER = 4  # times, than a datanode is unwell: above the age of a good store's last answer while it is in use


class LeaseBook:
    """The memory of one replica; see the module docstring."""

    def __init__(self, replica_id: str, replicas: Iterable[str] = (), lease_ms: int = Config().lease_ms) -> None:
        """`replica_id` is this replica's node id, one of `replicas`. The lease holds until a state says another."""
        self._id = replica_id
        self._replicas = frozenset(replicas) | {replica_id}
        self._nodes: dict[str, Memory] = {}
        self._elected_ms: float | None = None
        self._term = 0
        self._reported: dict[str, float] = {}  # who reported -> for how long it had been listening then, ms
        self._vouching: set[str] = set()  # they reported in the leader's term: no older leader gets an answer from them
        self._led_at_ms: dict[str, float] = {}  # replica -> when one that vouches last heard it as the leader
        self._own: dict[str, float] = {}  # node id -> last beat that came here, directly or relayed
        self._theirs: dict[str, set[str]] = {}  # replica -> nodes that it heard within a lease, as it last said
        self._ticked_ms: float | None = None
        self._credit_ms = 0.0  # given and not yet told
        self.expected: dict[str, tuple[Expected, ...]] = {}  # by datanode: what it may read ahead (foresight.py)
        self._doubted_ms = -math.inf  # when something hung at a datanode
        self._lease_ms = lease_ms
        self._inventory = Inventory(self._silent_ms)
        self._news: set[str] = set()  # nodes whose beats said something new since the last look
        self._anew = True  # and what changed may concern every node

    # --- every replica

    def heard(self, beat: Heartbeat, now_ms: float, age_ms: float = 0.0, number: int = 0) -> bool:
        """A beat arrived, here or (age_ms ago) at a replica that relays it. Older incarnations are ignored.

        Whether it says of its node what the beat before did not. Beats are ordered by `number`, because the age of a
        relayed one does not include its time in transit.
        """
        news = False
        memory = self._note(beat.node_id, beat.incarnation, now_ms, now_ms - age_ms)
        if memory:
            self._own[beat.node_id] = max(self._own.get(beat.node_id, 0.0), now_ms - age_ms)
        if memory and (number, now_ms - age_ms) >= (memory.beat_number, memory.beat_at_ms):
            news = not proves_the_same(memory.beat, beat, self._inventory.config)
            if news or beat.node_id in self._inventory.odd:
                self._news.add(beat.node_id)
            memory.beat, memory.beat_at_ms, memory.beat_number = beat, now_ms - age_ms, number
            if beat.waits_ms >= self._inventory.config.unwell_ms / DOUBTED_SOONER:
                self._doubted_ms = now_ms
        return news

    def registered(self, node_id: str, incarnation: int, now_ms: float) -> None:
        """This incarnation was registered through this leader: it is alive, and has proved nothing else yet.

        Its silence counts from here, not from the leader's election, long before it was known.
        """
        self._note(node_id, incarnation, now_ms, now_ms)

    def _note(self, node_id: str, incarnation: int, now_ms: float, at_ms: float) -> Memory | None:
        memory = self._nodes.get(node_id)
        if memory is None or memory.incarnation < incarnation:
            # What the last incarnation proved of this machine counts until the new one speaks for itself.
            last = memory.beat if memory else None
            if memory:
                count_relapse(self._inventory.config, memory, False, now_ms)
            relapses = memory.relapses if memory else 0
            false_starts = memory.false_starts + 1 if memory and not memory.has_open_lanes else 0
            memory = self._nodes[node_id] = Memory(
                incarnation, at_ms, True, now_ms, beat=last, relapses=relapses, false_starts=false_starts
            )
        elif memory.incarnation > incarnation:
            return None
        memory.heard_at_ms = max(memory.heard_at_ms, at_ms) if memory.known else at_ms
        memory.known = True
        return memory

    def awake(self, now_ms: float) -> None:
        """Note that this replica is awake; every node is credited with a gap over half a lease (T3).

        To be called all the time: by a leader that waits for a commit, which hears beats then and is not away, and by a
        follower: what it did not hear while it slept must not be held against anybody, whoever asks it or elects it.
        """
        before, self._ticked_ms = self._ticked_ms, now_ms
        if before is None or now_ms - before <= self._lease_ms / 2:
            return
        credit = now_ms - before
        self._credit_ms += credit
        self._anew = True
        for memory in self._nodes.values():
            memory.heard_at_ms = min(now_ms, memory.heard_at_ms + credit)
            memory.first_ms = min(now_ms, memory.first_ms + credit)
        if self._elected_ms is not None:
            self._elected_ms = min(now_ms, self._elected_ms + credit)
        self._led_at_ms = {leader: min(now_ms, at_ms + credit) for leader, at_ms in self._led_at_ms.items()}

    def memory(self, now_ms: float) -> list[HeardNode]:
        """What this replica heard: the answer to Replicas.Heard."""
        return [
            HeardNode(node_id, m.incarnation, max(0.0, now_ms - m.heard_at_ms))
            for node_id, m in sorted(self._nodes.items())
            if m.known
        ]

    def last_beat(self, node: NodeRecord) -> Heartbeat | None:
        """What the present incarnation of a node last said here."""
        memory = self._nodes.get(node.node_id)
        beat = memory.beat if memory else None
        return beat if beat and beat.incarnation == node.incarnation else None

    def led_by(self, leader_id: str | None) -> None:
        """Raft says who leads (call at each change)."""
        if leader_id != self._id:
            self._elected_ms = None

    # --- the leader

    def settle(self) -> None:
        """An operator says so: every node that is well now counts as settled until it is not well any more."""
        self._anew = True
        for memory in self._nodes.values():
            if memory.well_since_ms is not None:
                memory.well_since_ms = -math.inf

    def elected(self, now_ms: float, past: Past = NO_PAST) -> None:
        """This replica begins to lead. What it heard as a follower counts; who reported before does not."""
        self._elected_ms, self._anew, self.expected = now_ms, True, {}
        self._ticked_ms, self._credit_ms = None, 0.0
        self._term = past.term
        self._reported, self._vouching, self._led_at_ms = {}, set(), {}
        self._theirs = {}
        self._looks_back(self._id, past, now_ms)
        for memory in self._nodes.values():
            memory.well_since_ms = None
            memory.in_vain_since_ms = None

    @property
    def has_predecessor(self) -> bool:
        """Whether somebody may have led before, and seen what this leader has not."""
        return self._term > 1

    def reported(self, replica_id: str, nodes: Iterable[HeardNode], now_ms: float, past: Past = NO_PAST) -> None:
        """Another replica's answer to Replicas.Heard."""
        self._anew = True
        self._looks_back(replica_id, past, now_ms)
        theirs = list(nodes)
        self._theirs[replica_id] = {n.node_id for n in theirs if n.age_ms < self._lease_ms}
        for node in theirs:
            self._note(node.node_id, node.incarnation, now_ms, now_ms - node.age_ms)

    def _looks_back(self, replica_id: str, past: Past, now_ms: float) -> None:
        self._reported[replica_id] = past.listening_ms
        if past.term >= self._term:
            self._vouching.add(replica_id)
            for leader_id, ago_ms in past.led_ago_ms.items():
                at_ms = now_ms - ago_ms
                self._led_at_ms[leader_id] = max(at_ms, self._led_at_ms.get(leader_id, at_ms))

    def tick(self, now_ms: float, config: Config) -> float:
        """As awake(). The credit that was given since the last tick, 0 for none."""
        self._lease_ms = config.lease_ms_max
        self.awake(now_ms)
        credit, self._credit_ms = self._credit_ms, 0.0
        return credit

    def silence_ms(self, node_id: str, incarnation: int, now_ms: float) -> float:
        """For how long no reporting replica has heard this incarnation, as far as it may be held against the node.

        Counted from the last time any reporting replica heard it. Where none heard it, from the election (or its
        registration). Not from before the last grant that a replica which does not report may have given as a leader.
        """
        memory = self._nodes.get(node_id)
        if memory is None or memory.incarnation != incarnation:
            first = self._elected_ms if memory is None and self._elected_ms is not None else now_ms
            last = memory.beat if memory else None
            memory = self._nodes[node_id] = Memory(incarnation, first, False, first, beat=last)
        since = memory.heard_at_ms if memory.known else memory.first_ms
        if self._elected_ms is not None:
            since = max(since, self._unseen_grant_ms(self._elected_ms) if memory.known else self._elected_ms)
        return max(0.0, now_ms - since)

    def _unseen_grant_ms(self, elected_ms: float) -> float:
        """The latest time of a beat that a leader which does not report may have answered with a grant.

        Each grant waited for a quorum that answered after the beat. So it came no later than some member of the quorum
        last heard that leader, nor than the election, where members may be missing (docs/decisions/0007).
        """
        knowing = {replica for replica, ms in self._reported.items() if ms >= self._lease_ms}
        silent = self._replicas - knowing
        if not silent:
            return -math.inf
        unvouched = self._replicas - (self._vouching & knowing)
        if 2 * len(unvouched) > len(self._replicas):
            return elected_ms  # they could have been a quorum among themselves
        return min(elected_ms, max(self._led_at_ms.get(replica, -math.inf) for replica in silent))

    def hears_more(self, now_ms: float) -> tuple[str, int, int]:
        """The replica that hears more datanodes than this one, how many, and how many this one hears; "" for none."""
        mine = sum(now_ms - at < self._lease_ms for at in self._own.values())
        counts = sorted(((len(nodes), replica) for replica, nodes in self._theirs.items()), key=lambda c: (-c[0], c[1]))
        if counts and counts[0][0] > mine:
            return counts[0][1], counts[0][0], mine
        return "", 0, mine

    def was_heard(self, node_id: str, incarnation: int, now_ms: float) -> bool:
        """Some replica heard this incarnation within a lease."""
        return self.heard_ago_ms(node_id, incarnation, now_ms) < self._lease_ms

    def heard_ago_ms(self, node_id: str, incarnation: int, now_ms: float) -> float:
        """How long ago some replica heard it, which may be more than its silence. An election alone is not hearing."""
        memory = self._nodes.get(node_id)
        if memory is None or memory.incarnation != incarnation or not memory.known:
            return math.inf
        return now_ms - memory.heard_at_ms

    def may_judge(self, now_ms: float, config: Config, replicas: Iterable[str]) -> bool:
        """Whether enough is known after the election: all replicas reported, or two beats have passed."""
        if self._elected_ms is None:
            return False
        return self._reported.keys() >= set(replicas) or now_ms - self._elected_ms >= min(
            2 * config.beat_ms, config.lease_ms
        )

    def decide(self, state: ClusterState, beat: Heartbeat) -> Grant | LeaseRefusal:
        """Grant or refuse a beat that the leader received before its confirm() round began."""
        node = state.nodes.get(beat.node_id)
        if node is None:
            return LeaseRefusal.UNKNOWN_NODE
        if node.incarnation != beat.incarnation or node.status > NodeStatus.SUSPECT:
            return LeaseRefusal.SUPERSEDED
        if node.status is NodeStatus.SUSPECT:
            return LeaseRefusal.SUSPECTED
        memory, now_ms = self._nodes.get(beat.node_id), self._ticked_ms
        if memory is not None and now_ms is not None:
            since_ms = memory.in_vain_since_ms
            memory.in_vain_since_ms = (since_ms if since_ms is not None else now_ms) if beat.unleased_ms else None
        lanes = tuple(lane.index for lane in state.open_lanes(node.node_id))
        config, expected = state.config, self.expected.get(beat.node_id, ())
        # Who rests proves little. Whether one has trouble or all have is known only when all have proved themselves.
        prove = self._ticked_ms is not None and self._ticked_ms - self._doubted_ms < config.unwell_ms
        return Grant(config.lease_ms, config.beat_ms, node.orders_revision, lanes, expected, prove, state.feature_level)

    def may_register(self, state: ClusterState, node_id: str, now_ms: float) -> bool:
        """Whether the registered incarnation was heard within a lease: for Register.heard."""
        self._lease_ms = state.config.lease_ms_max
        node = state.nodes.get(node_id)
        return node is not None and self.was_heard(node_id, node.incarnation, now_ms)

    def inventory(self, state: ClusterState, now_ms: float) -> Inventory:
        """Every registered node, as seen now. Looks only at those that may have changed since the last call."""
        seen, config = self._inventory, state.config
        seen.now_ms = now_ms
        nodes = seen.changed(state) | (self._news & seen.keys())
        if self._anew or config is not seen.config:
            nodes = set(state.nodes)
        for node_id, until in seen.until_ms.items():
            if until <= now_ms and node_id not in nodes:
                if node_id not in seen.odd:  # it may have been heard since
                    memory = self._nodes[node_id]
                    seen.until_ms[node_id] = until = until_ms(config, memory, seen[node_id], 0, memory.heard_at_ms)
                if until <= now_ms:
                    nodes.add(node_id)
        self._anew, seen.config = False, config
        self._news.clear()
        for node_id in sorted(nodes):
            node = state.nodes[node_id]
            silent_ms = self.silence_ms(node_id, node.incarnation, now_ms)
            memory = self._nodes[node_id]
            view = view_of(state, node, memory, silent_ms, now_ms)
            seen.put(node, view, until_ms(config, memory, view, silent_ms, now_ms))
        return seen

    def quiet_until_ms(self, state: ClusterState) -> float:
        """Until when time alone gives the leader nothing to decide; 0 while anything is under way."""
        seen = self._inventory
        is_seen = state.revision == seen.revision and not (self._anew or self._news or seen.odd)
        return min(seen.until_ms.values(), default=math.inf) if is_seen and state.is_calm else 0.0

    def _silent_ms(self, node_id: str) -> float:
        """As silence_ms, at the time of the last inventory."""
        seen = self._inventory
        return self.silence_ms(node_id, seen.records[node_id].incarnation, seen.now_ms)

"""The leader's judgement of datanodes: silent, suspect, failed over; or not, and why not.

    up --silent for a lease--> Suspect committed --at once--> Failover committed     (heard again in between: Clear)
    released, superseded, unplaced --at once--> Failover committed

step() is pure in what it is given, but remembers (in memory, lost with the leader, rebuilt by the next) when it began
to doubt itself and what it said last, so that nothing is said twice. What must outlive a leader is replicated: a
suspect stays one, whoever leads, and gets no grant; so changing leaders cannot postpone its failover for ever (T2).
"""

import re
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from groundwork.core.ids import Lane, Locality, token_text
from metasrv.core.commands import Clear, Ended, Note, Reports, SetConfig, Suspect, plan_failover
from metasrv.core.decisions import Decision
from metasrv.core.foresight import Foresight
from metasrv.core.inventory import Inventory, is_counted, unwell_at_once
from metasrv.core.leases import LeaseBook
from metasrv.core.placement import Capacity, pause_of
from metasrv.core.replicated.audit import listed
from metasrv.core.replicated.records import Config, NodeRecord, NodeStatus
from metasrv.core.replicated.state import ClusterState

_FIGURE = re.compile(r"(?<![^ (])\d[\d,]*")  # not the digits within a name


class Supervisor:
    """One per term of leadership: make a new one when this replica is elected."""

    def __init__(self, replica_id: str, replicas: Sequence[str], standbys: bool = False) -> None:
        """All replicas' node ids, this one included. `standbys`: see Foresight."""
        self._id = replica_id
        self._replicas = tuple(replicas)
        self._asked = False
        self._doubted: frozenset[str] = frozenset()  # losses that were put to the other replicas, and stood
        self._asking: frozenset[str] = frozenset()
        self._said: dict[str, str] = {}
        self._keeping: set[tuple[str, str]] = set()  # unwell datanodes, each with a reason given to keep its regions
        self._waiting: set[str] = set()  # datanodes whose regions the last plan was about
        self._stuck: object = None  # what the last plan that changed nothing was made from
        self._leases_ms = (0, 0)  # the one that is granted, and the longer one of before
        self._leases_since_ms = float("inf")  # when this leader first saw them
        self._standbys = standbys
        self._foresight = Foresight(standbys)
        self._shared_down_ms = float("-inf")  # when something that datanodes share was last down
        self._none_ready_ms = float("-inf")  # when this leader last saw that no datanode could take regions

    def step(self, now_ms: float, wall_ms: int, state: ClusterState, book: LeaseBook) -> list[Decision]:
        """What to do now. Call every config.tick_ms while leading, and again at once after any proposal was applied."""
        if not state.cluster_id:
            return []
        out: list[Decision] = []
        credit = book.tick(now_ms, state.config)
        if credit:
            said = f"the leader {self._id} was away for {credit:,.0f} ms: every datanode is credited with it"
            out.append(Decision("credit", said, Note(kind="credit", sentence=said)))
        if not self._asked:
            self._asked = True
            if book.has_predecessor:  # what the datanodes share may have come back with the majority that elected it
                self._shared_down_ms = now_ms
            out.append(Decision("ask", "a new leader asks the other replicas what they heard", ask_replicas=True))
            return out
        out += self._run_out(now_ms, state.config)
        if not book.may_judge(now_ms, state.config, self._replicas):
            return out
        inventory = book.inventory(state, now_ms)
        out += self._judge(now_ms, wall_ms, state, book, inventory)
        if not any(decision.kind == "failover" for decision in out):  # else it is looked at once that is committed
            book.expected = self._foresight.look(state, inventory, wall_ms)
        return out

    def _judge(
        self, now_ms: float, wall_ms: int, state: ClusterState, book: LeaseBook, inventory: Inventory
    ) -> list[Decision]:
        out = [
            # Any command ends it. A Resume would also end a pause that an operator has renewed meanwhile.
            Decision("resume", f"the pause of {p.scope} expired", Reports(items=()))
            for p in state.pauses.values()
            if 0 < p.expires_wall_ms <= wall_ms
        ]
        silent = self._silent(state, inventory)
        out += self._clear(now_ms, silent, book)
        paused = self._paused(state, wall_ms, silent)
        out += [self._not("paused", n.node_id, said) for n, said in paused.items() if self._new(n.node_id, said)]
        silent = [n for n in silent if n not in paused]
        doubt = self._doubt(now_ms, state, book, inventory, silent)
        if doubt is not None:
            return out + doubt
        fresh = [n for n in silent if n.status is NodeStatus.UP]
        if fresh:
            return out + [self._suspect(n, inventory, state) for n in fresh]
        return out + self._fail_over(now_ms, wall_ms, state, book, inventory, silent)

    # --- silence

    def _run_out(self, now_ms: float, config: Config) -> list[Decision]:
        """A longer lease of before: nobody has granted it since this leader first saw a shorter one."""
        if (leases_ms := (config.lease_ms, config.lease_held_ms)) != self._leases_ms:
            self._leases_ms, self._leases_since_ms = leases_ms, now_ms
        if not config.lease_held_ms or now_ms - self._leases_since_ms < config.lease_held_ms:
            return []
        said = f"every lease of {config.lease_held_ms:,} ms has run out: silence is judged by {config.lease_ms:,} ms"
        command = SetConfig(config=replace(config, lease_held_ms=0), who=self._id)
        return [Decision("config", said, command)]

    def _silent(self, state: ClusterState, inventory: Inventory) -> list[NodeRecord]:
        """Silent for a lease, or suspect already: a suspect that another leader named needs no second lease (T2)."""
        found = []
        for node in (state.nodes[node_id] for node_id in sorted(inventory.odd)):
            long = inventory[node.node_id].silent
            if node.status is NodeStatus.SUSPECT or (node.status is NodeStatus.UP and long):
                found.append(node)
        names = {n.node_id for n in found}
        self._said = {key: said for key, said in self._said.items() if key in names or key not in state.nodes}
        return found

    def _clear(self, now_ms: float, silent: Iterable[NodeRecord], book: LeaseBook) -> list[Decision]:
        out = []
        for node in silent:
            if node.status is NodeStatus.SUSPECT and book.was_heard(node.node_id, node.incarnation, now_ms):
                ago_ms = book.heard_ago_ms(node.node_id, node.incarnation, now_ms)
                said = f"heard {ago_ms:,.0f} ms ago, before it was failed over"
                command = Clear(node_id=node.node_id, incarnation=node.incarnation, sentence=said)
                out.append(
                    Decision("clear", f"{node.node_id} is cleared: {said}", command, fields={"node_id": node.node_id})
                )
        return out

    def _paused(self, state: ClusterState, wall_ms: int, silent: Iterable[NodeRecord]) -> dict[NodeRecord, str]:
        found = {}
        for node in silent:
            pause = pause_of(state, wall_ms, node.node_id)
            if pause:
                left = max(0, pause.expires_wall_ms - wall_ms) / 1000
                reason = pause.reason or "no reason given"
                found[node] = (
                    f"{node.node_id} is silent and is not failed over: {pause.who or 'somebody'} paused {pause.scope} "
                    f"({reason}), for {left:.0f} s more"
                )
        return found

    def _suspect(self, node: NodeRecord, inventory: Inventory, state: ClusterState) -> Decision:
        silent_ms = int(inventory.silent_ms(node.node_id))
        said = f"silent for {silent_ms:,} ms, the lease is {state.config.lease_ms_max:,} ms"
        command = Suspect(node_id=node.node_id, incarnation=node.incarnation, silent_ms=silent_ms, sentence=said)
        return Decision("suspect", f"{node.node_id} is suspected: {said}", command, fields={"node_id": node.node_id})

    # --- the breaker

    def _doubt(
        self,
        now_ms: float,
        state: ClusterState,
        book: LeaseBook,
        inventory: Inventory,
        silent: list[NodeRecord],
    ) -> list[Decision] | None:
        """None: go on. A list: the leader doubts itself first, and does only that."""
        if self._asking:  # the answers are in
            self._doubted, self._asking = self._asking, frozenset()
            other, theirs, mine = book.hears_more(now_ms)
            if other:
                said = f"{other} hears {theirs} datanodes and {self._id} only {mine}: leadership goes to {other}"
                note = Note(kind="transfer", sentence=said)
                return [Decision("breaker", said, note), Decision("transfer", said, transfer_to=other)]
        if not silent:
            self._doubted = frozenset()
            return None
        alive = sum(n.status <= NodeStatus.SUSPECT for n in state.nodes.values())
        names = {n.node_id for n in silent}
        shaky = {node_id for node_id in inventory.odd if inventory[node_id].dubious} | names
        self._doubted &= shaky  # who was heard since, be it by the others, is asked about anew
        limit = state.config.breaker_fraction * alive
        if len(shaky) <= limit or self._is_one_domain(state, inventory, shaky) or names <= self._doubted:
            return None
        self._asking = frozenset(shaky)
        said = (
            f"{len(shaky)} of {alive} datanodes are silent at once, more than "
            f"{state.config.breaker_fraction:.0%} and not just one site or zone with room elsewhere: "
            f"the leader {self._id} doubts itself and asks the other replicas"
        )
        note = Note(kind="breaker", sentence=said)
        return [Decision("breaker", said, note), Decision("ask", "ask what the others hear", ask_replicas=True)]

    def _is_one_domain(self, state: ClusterState, inventory: Inventory, lost: set[str]) -> bool:
        """Exactly the datanodes of one site, or of one zone, with room for their regions elsewhere."""
        places = {n.node_id: Locality.parse(n.locality) for n in state.nodes.values() if n.status <= NodeStatus.SUSPECT}
        sites = {places[n].site for n in lost if n in places}
        zones = {places[n] for n in lost if n in places}
        whole = (len(sites) == 1 and lost == {n for n, p in places.items() if p.site in sites}) or (
            len(zones) == 1 and lost == {n for n, p in places.items() if p in zones}
        )
        if not whole:
            return False
        return Capacity(state, inventory, without_nodes=lost).free() >= sum(state.node_region_count(n) for n in lost)

    # --- failing over

    def _fail_over(
        self,
        now_ms: float,
        wall_ms: int,
        state: ClusterState,
        book: LeaseBook,
        inventory: Inventory,
        silent: list[NodeRecord],
    ) -> list[Decision]:
        ended = [
            Ended(n.node_id, n.incarnation)
            for n in silent
            if n.status is NodeStatus.SUSPECT and not book.was_heard(n.node_id, n.incarnation, now_ms)
        ]
        unwell, hung, out = self._unwell(now_ms, wall_ms, state, inventory)
        if not ended and not unwell and not hung and not state.lost_lanes():
            self._said.pop("", None)
            self._stuck = None
            return out
        awaited = self._awaited(now_ms, state, inventory)
        made_from = (inventory.changes, ended, unwell, hung, tuple(state.pauses), awaited)
        if made_from == self._stuck:
            return out
        why = _why(state, inventory, ended, unwell, hung)
        plan = plan_failover(state, inventory, [*ended, *unwell], hung, why, wall_ms, self._standbys, awaited)
        # These live: each keeps what nobody else would get.
        if keeping := ({end.node_id for end in unwell} | {lane.node_id for lane in hung}) - plan.relieved:
            out += self._kept(inventory, keeping, plan.why_unplaced)
            unwell = [end for end in unwell if end.node_id not in keeping]
            hung = [lane for lane in hung if lane.node_id not in keeping]
            only = _why(state, inventory, ended, unwell, hung)
            plan = plan_failover(state, inventory, [*ended, *unwell], hung, only, wall_ms, self._standbys, awaited)
        before, self._waiting = self._waiting, {e.node_id for e in ended} | {n.node_id for n in state.lost_lanes()}
        if self._waiting - before:  # the reason may be the same, but it was not said of these
            self._said.pop("", None)
        if ended and not plan.steps and any(state.node_region_count(e.node_id) for e in ended):
            self._stuck = made_from
            said = f"{why}: it is not failed over; {plan.why_unplaced}"
            return [*out, self._not("nowhere", "", said)] if self._new("", plan.why_unplaced) else out
        if plan.command is None:
            self._stuck = made_from  # a proposal may get lost, and is made again: only nothing is not repeated
        else:
            out.append(Decision("failover", plan.sentence, plan.command, fields={"unplaced": str(plan.unplaced)}))
        if plan.unplaced and self._new("", plan.why_unplaced):
            said = f"not every lost region has a new owner: {plan.why_unplaced}"
            out.append(self._not("nowhere", "", said))
        return out

    def _awaited(self, now_ms: float, state: ClusterState, inventory: Inventory) -> set[str]:
        """The datanodes that still open their lanes, up to a moment after the first one has become ready.

        After a power cut all wait for the same store. Without this, the first would get the regions of all (T23).
        An election begins no such wait, or changing leaders could put off a failover for ever (T2).
        """
        views = ((node_id, inventory[node_id]) for node_id in inventory.odd if node_id not in state.drains)
        opening = {node_id for node_id, view in views if view.opening and not view.dubious}
        if opening and not any(v.known and v.well and v.open_lanes and not v.dubious for v in inventory.values()):
            self._none_ready_ms = now_ms
        return opening if now_ms < self._none_ready_ms + state.config.unwell_ms / 2 else set()

    def _kept(self, inventory: Inventory, keeping: set[str], why: str) -> list[Decision]:
        """Why each of these datanodes keeps its regions, unless that was said. Without a reason its turn comes next."""
        gist = _FIGURE.sub("", why)
        names = sorted(name for name in keeping if (name, gist) not in self._keeping) if why else []
        self._keeping.update((name, gist) for name in names)
        said = f"it keeps its regions, since they would have no owner ({why})"
        return [self._not("kept", name, f"{name} is unwell: {inventory[name].trouble}; {said}") for name in names]

    def _unwell(
        self, now_ms: float, wall_ms: int, state: ClusterState, inventory: Inventory
    ) -> tuple[list[Ended], list[Lane], list[Decision]]:
        """Those that live and do no work (T5, T6, T7), unless so many that what they share must be down.

        They do not come to be unwell at one instant: those that are half-way there count among the many, and those with
        a lane that hangs (T17). Nor do they recover at one: for half of unwell_ms, within which the well prove their
        work, none is given up alone.
        """
        ailing = [state.nodes[node_id] for node_id in sorted(inventory.odd) if inventory[node_id].ails]
        ill = [n for n in ailing if is_counted(n, state, inventory)]
        busy = [n for n in ill if state.node_region_count(n.node_id)]
        sick = [n for n in busy if not inventory[n.node_id].well and not pause_of(state, wall_ms, n.node_id)]
        hung = [
            lane
            for n in busy
            for lane in state.open_lanes(n.node_id)
            if lane.index in inventory[n.node_id].hung_lanes and state.owned(lane)
        ]
        if not sick and not hung:
            self._said.pop("unwell", None)
        still = {n.node_id for n in sick} | {lane.node_id for lane in hung}
        self._keeping = {(name, gist) for name, gist in self._keeping if name in still}
        if not ill:
            return [], [], []
        all_sick, up = unwell_at_once(state, inventory)
        limit = state.config.breaker_fraction * up
        if all_sick > limit:
            self._shared_down_ms = now_ms
        if (sick or hung) and all_sick > limit:
            first = f"{sick[0].node_id} ({inventory[sick[0].node_id].why_unwell})" if sick else f"lane {hung[0]}"
            said = (
                f"{all_sick} of {up} datanodes are unwell at once, or soon will be, first {first}: "
                "what they share is down, so nothing is moved"
            )
            key = ",".join([n.node_id for n in sick] or ["lanes"])
            return [], [], [self._not("unwell", "", said)] if self._new("unwell", key) else []
        if now_ms < self._shared_down_ms + state.config.unwell_ms / 2:
            return [], [], []
        return [Ended(n.node_id, n.incarnation, "unwell") for n in sick], hung, []

    # --- saying things once

    def _new(self, key: str, said: str) -> bool:
        """Whether this has not been said of it yet, figures aside."""
        gist = _FIGURE.sub("", said)
        fresh = self._said.get(key) != gist
        self._said[key] = gist
        return fresh

    def _not(self, kind: str, node_id: str, said: str) -> Decision:
        note = Note(kind="not_failed_over", sentence=said, node_id=node_id)
        return Decision("not_failed_over", said, note, fields={"why": kind})


def _why(
    state: ClusterState, inventory: Inventory, ended: Sequence[Ended], unwell: Sequence[Ended], hung: Sequence[Lane]
) -> str:
    lease_ms = state.config.lease_ms_max
    parts = []
    for end in ended:
        node = state.nodes[end.node_id]
        silent_ms = max(inventory.silent_ms(end.node_id), node.silent_ms)
        parts.append(f"{end.node_id} ({node.locality}) silent for {silent_ms:,.0f} ms of a {lease_ms:,} ms lease")
    parts += [f"{e.node_id} is unwell: {inventory[e.node_id].why_unwell}" for e in unwell]
    parts += [f"appends on lane {lane.index} of {lane.node_id} hang" for lane in hung]
    told = {e.node_id for e in (*ended, *unwell)} | {lane.node_id for lane in hung}
    for node_id in sorted({lane.node_id for lane in state.lost_lanes()} - told):
        node_now = state.nodes.get(node_id)
        if node_now is None:
            parts.append(f"{node_id} is gone")
        elif node_now.status <= NodeStatus.SUSPECT:
            parts.append(f"{node_id} restarted as incarnation {token_text(node_now.incarnation)}")
        else:
            parts.append(f"{node_id} was {node_now.why or node_now.status.name.lower()}")
    return listed(parts)

"""Planned work: migrations, drains, drops, rebalancing, trims. What to propose next, from the state alone and the time.

    StartMigration -> target tails -> Prepared -> owner stops -> Stopped commits the hand-over -> target serves
                          \\-- deadline, or the target is not up any more: CancelMigration, the owner resumes --/

Nothing here is needed for safety: each step is a command that the machine judges. Deadlines count on the leader's clock
from when it first saw the step; a new leader counts anew.
"""

from collections import Counter, deque
from collections.abc import Container, Hashable, Mapping
from heapq import nsmallest

from msgspec import Struct

from groundwork.core.ids import Lane, region_text, table_of
from groundwork.core.routes import Phase
from groundwork.core.words import counted
from metasrv.core.commands import (
    GIVEN_UP,
    CancelMigration,
    Forget,
    Placement,
    Reopen,
    StartMigration,
    Trim,
    TrimPoint,
    plan_failover,
    plan_moves,
    plan_rebalance,
    why_kept,
)
from metasrv.core.commands.drain import stuck_said
from metasrv.core.decisions import Decision
from metasrv.core.failed_targets import FailedTargets, Without
from metasrv.core.inventory import Inventory
from metasrv.core.leases import LeaseBook
from metasrv.core.placement import Capacity, pause_of, paused_tables
from metasrv.core.replicated.audit import regions_said
from metasrv.core.replicated.records import Failure, NodeStatus, RegionRecord
from metasrv.core.replicated.state import HOPELESS, ClusterState

RETRY_MS = 1_000
RETRY_MS_MAX = 60_000
DOUBLINGS_MAX = 16  # a float overflows at 1,024 of them, and a region may fail more often
MOVE_AGAIN_MS = 5_000
MOVES_AGAIN_MAX = 16  # of regions that failed to move: a target that is short of memory refuses most of a large batch
TRIM_LANES_MAX = 64  # in trim_every_ms
TRIM_REGIONS_MAX = 500  # a step begins no further lane after so many regions, so that it stays short
TRIM_GRACE_MS = 5_000  # where backups copy the log, which they do each second
TIMES_BEFORE_LANE_ENDS = 3
LANE_ENDS_EVERY_MS = 60_000


class Procedures:
    """One per term of leadership, like the supervisor. `alone`: of a standalone. `standbys`: see Foresight."""

    def __init__(self, alone: bool = False, standbys: bool = False) -> None:
        self._standbys = standbys
        self._alone = alone
        self._first_seen: dict[Hashable, float] = {}
        self._trimmed_ms = 0.0
        self._trim_seen: dict[Lane, int] = {}
        self._trim_held: dict[Lane, tuple[int, float]] = {}  # a limit within its grace, and when it was found
        self._trim_next: deque[Lane] = deque()  # chosen, and not looked at yet
        self._trim_last: Lane | None = None  # looked at last: the next are those behind it
        self._lanes_ended_ms: dict[Hashable, float] = {}  # within the last minute, by each of its causes
        self._even = (-1, -1, 0.0)  # what there was when nothing had to be evened out, and when to look again
        self._told: dict[int, tuple[float, Lane]] = {}  # regions that were told to move lately: when, and from where
        self._targets = FailedTargets()

    def step(self, now_ms: float, wall_ms: int, state: ClusterState, book: LeaseBook) -> list[Decision]:
        """What to propose now. Call after Supervisor.step, under the same rules."""
        if not state.cluster_id:
            return []
        inventory = book.inventory(state, now_ms)
        seen, self._first_seen = self._first_seen, {}
        out = self._deadlines(now_ms, state, inventory, seen)
        out += self._failed(now_ms, wall_ms, state, inventory, seen)
        choices = self._targets.choices(now_ms, state)
        limits = state.config.moves_max, min(state.config.moves_max, MOVES_AGAIN_MAX)
        for without, moves_max in zip(choices, limits, strict=False):
            out = out or self._drains(now_ms, wall_ms, state, inventory, without, moves_max)
        if not out and not self._is_even(now_ms, state, inventory):
            tried = self._told_lately(now_ms)
            plans = (plan_rebalance(state, inventory, {*tried, *regions}, nodes) for regions, nodes in choices)
            if plan := next(filter(None, plans), None):
                out.append(Decision("migration", plan.sentence, plan.command))
            self._note_moves(now_ms, state, out)
            revision = -1 if tried or choices[-1].nodes else state.revision
            self._even = (-1 if out else inventory.changes, revision, now_ms + MOVE_AGAIN_MS)
        return out + self._trims(now_ms, state) + (_left_behind(state) if self._alone else [])

    def _since(self, seen: dict[Hashable, float], key: Hashable, now_ms: float) -> float:
        first = self._first_seen[key] = seen.get(key, now_ms)
        return now_ms - first

    # --- migrations

    def _deadlines(
        self, now_ms: float, state: ClusterState, inventory: Inventory, seen: dict[Hashable, float]
    ) -> list[Decision]:
        overdue: dict[tuple[int, str], list[int]] = {}
        left = Counter(migration.attempt for migration in state.migrations.values())
        for region_id, migration in state.migrations.items():
            deadline_ms = state.config.stop_deadline_ms if migration.stopping else state.config.prepare_deadline_ms
            # A target takes regions in rounds, so those that wait count their time anew whenever one has arrived.
            step = "stopping" if migration.stopping else left[migration.attempt]
            age_ms = self._since(seen, (region_id, migration.attempt, step), now_ms)
            target = state.nodes.get(migration.target.node_id)
            what = "stop and hand over" if migration.stopping else "let the target catch up"
            if target is None or target.status is not NodeStatus.UP:
                why = f"its target {migration.target.node_id} is not up any more"
            elif inventory[target.node_id].silent and pause_of(state, 0, target.node_id):  # so it is never suspected
                why = f"its target {target.node_id} is silent"
            elif not inventory[target.node_id].well:  # one without regions is never failed over
                why = f"its target {target.node_id} is unwell"
            elif age_ms >= deadline_ms:
                why = f"to {what} took longer than {deadline_ms:,} ms"
            else:
                continue
            overdue.setdefault((migration.attempt, why), []).append(region_id)
        return [
            Decision(
                "cancel",
                f"the move of {regions_said(len(regions))} is cancelled: {why}",
                CancelMigration(attempt=attempt, region_ids=tuple(sorted(regions)), why=why),
            )
            for (attempt, why), regions in sorted(overdue.items())
        ]

    def _is_even(self, now_ms: float, state: ClusterState, inventory: Inventory) -> bool:
        """Nothing had to be moved at the last look; no datanode has changed since, nor, for a while, anything else."""
        changes, revision, until_ms = self._even
        return inventory.changes == changes and (state.revision == revision or now_ms < until_ms)

    def _told_lately(self, now_ms: float) -> dict[int, Lane]:
        """Regions that were told to move, and from where. One that is still there failed to: it is not told at once."""
        self._told = {r: told for r, told in self._told.items() if now_ms - told[0] < MOVE_AGAIN_MS}
        return {r: source for r, (_, source) in self._told.items()}

    def _note_moves(self, now_ms: float, state: ClusterState, decisions: list[Decision]) -> None:
        for decision in decisions:
            if isinstance(decision.command, StartMigration):
                self._targets.began(decision.command, state)
                for move in decision.command.moves:
                    self._told[move.region_id] = now_ms, state.regions[move.region_id].lane

    def _drains(
        self, now_ms: float, wall_ms: int, state: ClusterState, inventory: Inventory, without: Without, moves_max: int
    ) -> list[Decision]:
        room = moves_max - len(state.migrations)
        out: list[Decision] = []
        if 2 * room < moves_max or not state.drains:  # each batch reads the owner's lanes anew
            return out
        pool: Capacity | None = None
        tried, paused = without.regions | self._told_lately(now_ms), paused_tables(state, wall_ms)
        avoided = tuple(without.nodes)
        # A datanode that stops cannot wait for an operator's drain.
        for node_id, drain in sorted(state.drains.items(), key=lambda one: (not one[1].by_node, one[0])):
            if room <= 0 or not state.node_region_count(node_id) or pause_of(state, wall_ms, node_id):
                continue
            moves: list[Placement] = []
            for region_id in self._movable(state, node_id, room, tried, paused):
                pool = pool or Capacity(state, inventory, without_nodes=avoided)
                target = pool.take(1)
                if target is None and drain.by_node and avoided:  # it stops, and has no time to wait for them
                    pool, avoided = Capacity(state, inventory, planned=Counter(move.target for move in moves)), ()
                    target = pool.take(1)
                if target is not None:
                    moves.append(Placement(region_id, target))
            if moves:
                room -= len(moves)
                why = f"drain of {node_id}, {regions_said(state.node_region_count(node_id))} to go"
                command = plan_moves(state, moves, why, drain.who)
                out.append(Decision("migration", f"{regions_said(len(moves))} to leave {node_id}: {why}", command))
        self._note_moves(now_ms, state, out)
        return out

    @staticmethod
    def _movable(
        state: ClusterState, node_id: str, limit: int, tried: Mapping[int, Lane], paused: Container[int]
    ) -> list[int]:
        found: list[int] = []
        for lane in state.open_lanes(node_id):
            for region_id in state.staying.get(lane, ()):
                region = state.regions[region_id]
                held = region_id in state.migrations or tried.get(region_id) == lane or table_of(region_id) in paused
                free = not held and not state.reads_only(region_id)
                if free and region.lane == lane and region.phase is Phase.SERVING:
                    found.append(region_id)
        return sorted(found)[:limit]

    # --- regions that failed to open

    def _failed(
        self, now_ms: float, wall_ms: int, state: ClusterState, inventory: Inventory, seen: dict[Hashable, float]
    ) -> list[Decision]:
        again: list[int] = []
        self._lanes_ended_ms = {key: ms for key, ms in self._lanes_ended_ms.items() if now_ms - ms < LANE_ENDS_EVERY_MS}
        for region_id, failure in state.failures.items():
            region = state.regions[region_id]
            waiting = region.phase is Phase.OPENING and not state.is_over(region.lane) and not failure.read_only
            if not waiting or failure.kind in HOPELESS or failure.epoch != region.epoch:
                continue
            age_ms = self._since(seen, (region_id, failure.epoch, failure.kind), now_ms)
            causes = _causes_of_lane_end(region_id, region, failure)
            if causes and self._lanes_ended_ms.keys().isdisjoint(causes):
                ended = self._end_lane(region_id, region, failure, wall_ms, state, inventory)
                if ended:
                    self._lanes_ended_ms |= dict.fromkeys(causes, now_ms)
                    return [ended]
            if age_ms >= wait_ms(region, failure):
                again.append(region_id)
        if not again:
            return []
        again = sorted(again)[: state.config.failover_regions_max]  # an apply stalls all else (0030)
        said = f"{regions_said(len(again))} that failed to open: again, under a new epoch"
        return [Decision("reopen", said, Reopen(region_ids=tuple(again), sentence=said))]

    def _end_lane(
        self,
        region_id: int,
        region: RegionRecord,
        failure: Failure,
        wall_ms: int,
        state: ClusterState,
        inventory: Inventory,
    ) -> Decision | None:
        """The region's last position in its lane is unknown, so only the lane's own end can free it."""
        said = f"({failure.kind}, {counted(failure.times, 'time')})"
        why = f"region {region_text(region_id)} cannot be opened in lane {region.lane} {said}"
        plan = plan_failover(state, inventory, (), [region.lane], why, wall_ms, self._standbys)
        if region.lane.node_id not in plan.relieved:
            return None
        return Decision("failover", plan.sentence, plan.command)

    # --- trims

    def _trims(self, now_ms: float, state: ClusterState) -> list[Decision]:
        points, regions = [], 0
        if not self._trim_next and now_ms - self._trimmed_ms >= state.config.trim_every_ms:
            self._trimmed_ms, self._trim_next = now_ms, deque(self._lanes_to_look_at(state))
            regions = len(state.lanes)  # to choose among so many lanes took as long as a look at so many regions
        while self._trim_next and regions < TRIM_REGIONS_MAX:  # the others are left to the next steps
            lane = self._trim_next.popleft()
            if lane not in state.lanes:
                continue
            self._trim_last, regions = lane, regions + len(state.staying.get(lane, ()))
            record, limit = state.lanes[lane], state.trim_limit(lane)
            if limit > record.trim:
                limit = self._after_grace(lane, limit, now_ms) if "log" in state.backups else limit
                if limit > record.trim:  # looked at again until it is committed: a proposal may get lost
                    points.append(TrimPoint(lane, limit))
            else:
                self._trim_held.pop(lane, None)
                self._trim_seen[lane] = record.changed
        if not points:
            return []
        said = f"{len(points)} lanes can be trimmed"
        return [Decision("trim", said, Trim(points=tuple(sorted(points, key=lambda p: p.lane))))]

    def _after_grace(self, lane: Lane, limit: int, now_ms: float) -> int:
        """How far the lane may be trimmed now. What was flushed a moment ago may not have been copied yet."""
        held, since_ms = self._trim_held.setdefault(lane, (limit, now_ms))
        if now_ms - since_ms < TRIM_GRACE_MS:
            return 0
        if limit > held:
            self._trim_held[lane] = limit, now_ms
        else:
            del self._trim_held[lane]
        return min(held, limit)

    def _lanes_to_look_at(self, state: ClusterState) -> list[Lane]:
        """Some of those that changed since, in turn: lanes that change all the time leave the others theirs."""
        last = self._trim_last
        changed = (
            lane
            for lane, record in state.lanes.items()
            if record.changed > record.computed and self._trim_seen.get(lane, -1) < record.changed
        )
        self._trim_last = None
        return nsmallest(TRIM_LANES_MAX, changed, key=lambda x: (last is not None and x <= last, x))


def undecided(state: ClusterState) -> list[int]:
    """Regions that take no writes until an operator decides, sorted: no retry and no failover helps."""
    return sorted(filter(state.is_undecided, state.failures))


def _left_its_lane(region: RegionRecord) -> bool:
    """Its owner said where its stay ended: the next claim needs no seal."""
    return any((e.lane, e.stay_epoch) == (region.lane, region.stay_epoch) for e in region.ends)


def wait_ms(region: RegionRecord, failure: Failure) -> float:
    """How long a region that failed to open waits before it is tried again."""
    if failure.times == 1 and _left_its_lane(region):
        return 0.0
    return min(RETRY_MS_MAX, RETRY_MS * 2.0 ** min(failure.times - 1, DOUBLINGS_MAX))


def _causes_of_lane_end(region_id: int, region: RegionRecord, failure: Failure) -> tuple[Hashable, ...]:
    """Nothing unless the lane has to end. Each cause ends one lane a minute, so a lasting fault sets off no storm."""
    if failure.kind == "lane_over":  # its own writer is out of it, so no region has anything to lose there
        return region_id, (region.lane.node_id, region.lane.index)
    stuck = failure.kind in ("lane_not_over", "fenced") and failure.times >= TIMES_BEFORE_LANE_ENDS
    return ("a lane that works",) if stuck and not _left_its_lane(region) else ()


class ProcedureView(Struct, frozen=True):
    """metasrv.v1.Procedure, one per region of a migration and one per drain, drop or failover."""

    procedure_id: int
    kind: str
    state: str
    region_id: int = 0
    from_node: str = ""
    to_node: str = ""
    why: str = ""
    started_wall_ms: int = 0
    ended_wall_ms: int = 0


def running(state: ClusterState) -> list[ProcedureView]:
    """Every procedure in flight, oldest first."""
    out = [
        ProcedureView(
            m.attempt, "migration", "stopping" if m.stopping else "preparing", region_id, m.source.node_id,
            m.target.node_id, m.why, m.started_wall_ms,
        )
        for region_id, m in state.migrations.items()
    ]  # fmt: skip
    for node_id, d in state.drains.items():
        left = state.regions_left_on(node_id)
        how = f"{regions_said(left)} to go" if left else "drained"
        if stuck := [r for r in undecided(state) if state.regions[r].lane.node_id == node_id]:
            how += f"; {stuck_said(stuck)}"
        out.append(ProcedureView(d.procedure_id, "drain", how, 0, node_id, "", f"asked by {d.who}", d.started_wall_ms))
    for table in state.tables.values():
        if table.dropping:
            how = f"{regions_said(table.remaining)} to confirm"
            out.append(ProcedureView(table.dropping, "drop", how, why=f"table {table.title}"))
    lost = state.lost_lanes()
    if lost:
        count = sum(state.owned(lane) for lane in lost)
        nodes = ", ".join(sorted({lane.node_id for lane in lost}))
        out.append(ProcedureView(0, "failover", f"{regions_said(count)} without a new owner yet", from_node=nodes))
    return sorted(out, key=lambda p: (p.procedure_id, p.region_id))


_ENDED = {"failover": "failover", "handover": "migration", "cancel": "migration", "dropped": "drop", "undrain": "drain"}


def ended(state: ClusterState) -> list[ProcedureView]:
    """Those that ended, as far as the audit trail remembers, oldest first."""
    out = []
    began: dict[str, int] = {}
    for e in state.audit:
        if e.kind in ("migration", "drain"):
            began[e.fields.get("attempt", str(e.token))] = e.wall_ms
        kind = _ENDED.get(e.kind)
        if kind:
            how = "cancelled" if e.kind == "cancel" else "committed" if e.kind in ("failover", "handover") else "done"
            # Other events name all whom they concern, in no order. Their sentences say more.
            nodes = (*(e.node_ids if e.kind in ("handover", "undrain") else ()), "", "")
            number = int(e.fields.get("attempt", e.token))
            region_id = e.region_ids[0] if len(e.region_ids) == 1 else 0
            began_ms = began.get(str(number), e.wall_ms)
            out.append(ProcedureView(number, kind, how, region_id, nodes[0], nodes[1], e.sentence, began_ms, e.wall_ms))
    return out


def _left_behind(state: ClusterState) -> list[Decision]:
    """The datanodes of the cluster that became a standalone: they do not return, and are no site that is lost."""
    if not any(node.status is NodeStatus.UP for node in state.nodes.values()):
        return []
    gone = [name for name, node in state.nodes.items() if node.why == GIVEN_UP and not why_kept(state, node)]
    said = "a standalone has the regions of {}, which was given up with the metadata"
    return [Decision("forget", said.format(name), Forget(node_id=name, who="metasrv")) for name in gone]

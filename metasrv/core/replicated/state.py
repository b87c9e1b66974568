"""The replicated state: dicts of frozen records, and the indexes that are derived from them.

Only metasrv.core.replicated.transaction writes it. Everybody else reads it, on the loop, between two applies.
"""

from collections import Counter, deque
from collections.abc import Sequence
from itertools import takewhile

import msgspec

from groundwork.core.database import Database
from groundwork.core.ids import Lane, first_token, table_of
from groundwork.core.routes import Phase
from groundwork.core.table import DATABASE
from metasrv.core.replicated.audit import AuditEvent
from metasrv.core.replicated.records import (
    Config,
    DrainRecord,
    Failure,
    LaneState,
    LastBackup,
    MigrationRecord,
    NodeRecord,
    NodeStatus,
    PauseRecord,
    RegionRecord,
    TableRecord,
)
from metasrv.core.replicated.shards import Shards

FIRST_TOKEN = first_token(1)  # of a cluster that began without BeginTokens
ANSWERS_MAX = 10_000
DECLINED = -1  # the value of an answer to a request that was not carried out, and never will be
LOSSES_LEVEL = 2  # from this feature level on the state has `losses`
HOPELESS = ("trimmed", "damaged")  # kinds of failures about which an operator decides
AUDIT_MAX = 10_000
ACTS_MAX = 10_000  # apart, or one failover of many regions would push them out
ARRIVE_MS = 10_000  # after a hand-over: far more than the new owner takes to serve
_NO_LANE = LaneState(over=True)
_PHASES = max(Phase) + 1


class Answer(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a request id was answered, so that its repeat gets the same."""

    revision: int
    value: int


class ClusterState:
    """See the module docstring. `census[lane][phase]` counts the regions that a lane owns, by stored phase."""

    def __init__(self) -> None:
        self.cluster_id = ""
        self.generation = 0
        self.closed = 0  # the revision at which it was given up for a standalone; 0 while it is not
        self.feature_level = 1  # the highest that is active: nothing above it is written
        self.first_token = FIRST_TOKEN  # tells it from a cluster that is set up anew with the same id
        self.next_token = 0
        self.next_table_id = 1
        self.revision = 0
        self.config = Config()
        self.nodes: dict[str, NodeRecord] = {}
        self.lanes: dict[Lane, LaneState] = {}
        self.databases: dict[str, Database] = {DATABASE: Database(DATABASE)}
        self.tables: dict[int, TableRecord] = {}
        self.regions: Shards[RegionRecord] = Shards()
        self.migrations: dict[int, MigrationRecord] = {}  # by region id
        self.drains: dict[str, DrainRecord] = {}
        self.pauses: dict[str, PauseRecord] = {}
        self.failures: dict[int, Failure] = {}
        # Regions that are opened after a loss, until they serve: the reports that an operator has accepted, if any.
        self.losses: dict[int, tuple[str, ...]] = {}
        self.backups: dict[str, LastBackup] = {}  # by what was done: backup, proof
        self.answers: dict[str, Answer] = {}
        self.audit: deque[AuditEvent] = deque(maxlen=AUDIT_MAX)
        self.acts: deque[AuditEvent] = deque(maxlen=ACTS_MAX)  # what operators did
        # derived
        self.names: dict[tuple[str, str], int] = {}  # table ids by database and name
        self.staying: dict[Lane, set[int]] = {}  # regions with a stay in the lane; the owned ones are among them
        self.census: dict[Lane, list[int]] = {}
        self.lanes_of: dict[str, list[Lane]] = {}  # every lane with a record, by node id
        self.lost: set[Lane] = set()  # lanes that are over and still own regions

    @property
    def is_calm(self) -> bool:
        """Whether nothing is under way that a leader carries on, or that has a deadline."""
        under_way = self.migrations or self.drains or self.pauses or self.failures or self.lost
        return not under_way and not self.config.lease_held_ms

    # --- lanes and nodes

    def is_over(self, lane: Lane) -> bool:
        """Committed as over, or unknown: then its incarnation is gone."""
        return self.lanes.get(lane, _NO_LANE).over

    def is_finished(self, lane: Lane) -> bool:
        """Over, needed by no stay, trimmed to its end: nobody will append to it, seal or read it again."""
        record = self.lanes[lane]
        return record.over and not self.staying.get(lane) and record.trim >= record.reached

    def node_lanes(self, node_id: str) -> list[Lane]:
        """The lanes of the current incarnation, by index, over or not."""
        node = self.nodes.get(node_id)
        return [Lane(node_id, node.incarnation, i) for i in range(node.lanes)] if node else []

    def open_lanes(self, node_id: str) -> list[Lane]:
        """The lanes of the current incarnation that are not over."""
        return [lane for lane in self.node_lanes(node_id) if not self.is_over(lane)]

    def is_alive(self, node_id: str, incarnation: int) -> bool:
        """The current incarnation, and not ended. It may be suspect."""
        node = self.nodes.get(node_id)
        return node is not None and node.incarnation == incarnation and node.status <= NodeStatus.SUSPECT

    def owned(self, lane: Lane) -> int:
        """How many regions the lane owns."""
        return sum(self.census.get(lane, ()))

    def regions_of(self, lane: Lane) -> list[int]:
        """The regions that a lane owns, sorted."""
        staying = self.staying.get(lane, ())
        if len(staying) == self.owned(lane):  # none has left it: there is no need to look at each
            return sorted(staying)
        return sorted(r for r in staying if self.regions[r].lane == lane)

    def node_region_count(self, node_id: str) -> int:
        """Regions owned by the current incarnation."""
        return sum(self.owned(lane) for lane in self.node_lanes(node_id))

    def regions_left_on(self, node_id: str) -> int:
        """Regions that no other datanode has yet, also those of its earlier incarnations, and those that move to it."""
        coming = sum(move.target.node_id == node_id for move in self.migrations.values())
        return coming + sum(self.owned(lane) for lane in self.lanes_of.get(node_id, ()))

    def lost_lanes(self) -> list[Lane]:
        """Lanes that are over and still own regions, sorted."""
        return sorted(self.lost)

    # --- regions

    def phase_of(self, region: RegionRecord) -> Phase:
        """The phase that people and routes see."""
        return Phase.LOST if self.is_over(region.lane) else region.phase

    def reads_only(self, region_id: int) -> bool:
        """Whether it has damaged entries and serves reads only: no move can end, since its owner cannot stop it."""
        failure = self.failures.get(region_id)
        return failure is not None and failure.read_only

    def serves_reads_only(self, region_id: int) -> bool:
        """Whether its phase is "serving", though it refuses writes."""
        return self.reads_only(region_id) and self.phase_of(self.regions[region_id]) is Phase.SERVING

    def is_undecided(self, region_id: int) -> bool:
        """Whether it takes no writes until an operator decides. It may have failed anew after an acceptance."""
        failure = self.failures.get(region_id)
        if failure is None or (failure.accepted and failure.epoch != self.regions[region_id].epoch):
            return False
        return failure.read_only or failure.kind in HOPELESS

    def phases(self) -> dict[Phase, int]:
        """How many regions are in each phase, without a scan of the regions."""
        counts = dict.fromkeys(Phase, 0)
        for lane, by_phase in self.census.items():
            over = self.is_over(lane)
            for phase in Phase:
                counts[Phase.LOST if over else phase] += by_phase[phase]
        return counts

    def shown_phases(self, wall_ms: int) -> dict[str, int]:
        """The same for people, who take "serving" to mean that all is well, and "opening" that it is not.

        So regions that are read-only are counted apart, and so are those that arrive in a planned move.
        """
        counts = {phase.name.lower(): n for phase, n in self.phases().items()}
        read_only, arriving = sum(map(self.serves_reads_only, self.failures)), self.arriving(wall_ms).total()
        counts |= {"serving": counts["serving"] - read_only, "read-only": read_only}
        return counts | {"opening": counts["opening"] - arriving, "arriving": arriving}

    def arriving(self, wall_ms: int) -> Counter[int]:
        """By table, how many regions open under the epoch of a hand-over of the last moments, and have not failed."""
        handed = self._handed(wall_ms)
        lanes = (lane for target in {target for target, _ in handed} for lane in self.open_lanes(target))
        busy = (lane for lane in lanes if self.owned(lane) and self.census[lane][Phase.OPENING])
        return Counter(table_of(r) for lane in busy for r in self.regions_of(lane) if self._arrives(r, handed))

    def arriving_of(self, region_ids: Sequence[int], wall_ms: int) -> list[int]:
        """Those of these opening regions that arriving() counts."""
        handed = self._handed(wall_ms) if region_ids else set()
        return [region_id for region_id in region_ids if self._arrives(region_id, handed)]

    def _handed(self, wall_ms: int) -> set[tuple[str, int]]:
        """The target and the epoch of each hand-over of the last moments."""
        lately = takewhile(lambda event: abs(wall_ms - event.wall_ms) < ARRIVE_MS, reversed(self.audit))
        return {(event.node_ids[-1], event.token) for event in lately if event.kind == "handover"}

    def _arrives(self, region_id: int, handed: set[tuple[str, int]]) -> bool:
        one = self.regions[region_id]
        return one.phase is Phase.OPENING and (one.lane.node_id, one.epoch) in handed and region_id not in self.failures

    def trim_limit(self, lane: Lane) -> int:
        """The highest position below which nothing in the lane is needed by any stay.

        Without stays it is the highest position that a report covered, not "everything": an order to trim may be
        carried out late, when the lane has new stays.
        """
        needed = [s.covered for r in self.staying.get(lane, ()) for s in self.regions[r].stays if s.lane == lane]
        return min(needed) if needed else self.lanes.get(lane, _NO_LANE).reached

    def lowest_trimmed_incarnation(self) -> int:
        """Lanes of lower ones are left alone for now; 0 where there are none such.

        A generation that began from an older state, or on an older object store, does not know what regions need of
        the lanes before it. They need nothing there once none of them has a stay in such a lane any more.
        """
        if self.generation <= 1:
            return 0
        first = first_token(self.generation)
        return first if any(held and lane.incarnation < first for lane, held in self.staying.items()) else 0

    def done(self, request_id: str) -> Answer | None:
        """What the request of that id was answered, where it was carried out."""
        answer = self.answers.get(request_id)
        return answer if answer and answer.value != DECLINED else None

    def table_named(self, name: str, database: str = DATABASE) -> TableRecord | None:
        """The table of that name that is not being dropped."""
        table = self.tables.get(self.names.get((database, name), 0))
        return table if table and not table.dropping else None

    def tables_in_scope(self, scope: str) -> list[TableRecord]:
        """What an operator names by NAME, or DATABASE/NAME. That may be two tables, since a name may have a slash."""
        database, _, name = scope.partition("/")
        return [table for table in (self.table_named(scope), self.table_named(name, database)) if table]

    # --- indexes

    def index_region(self, region_id: int, old: RegionRecord | None, new: RegionRecord | None) -> None:
        """Bring the derived indexes in line with a change of one region."""
        if old:
            left = self.census[old.lane]
            left[old.phase] -= 1
            if (new is None or new.lane is not old.lane) and not any(left):
                self.lost.discard(old.lane)
        if new:
            counts = self.census.get(new.lane)
            if counts is None:
                counts = self.census[new.lane] = [0] * _PHASES
            counts[new.phase] += 1
        before, after = (old.stays if old else ()), (new.stays if new else ())
        if before is after:
            return
        if before and len(before) > len(after):
            kept = {s.lane for s in after}
            for stay in before:
                if stay.lane not in kept:
                    self.staying[stay.lane].discard(region_id)
        for stay in after:
            here = self.staying.get(stay.lane)
            if here is None:
                here = self.staying[stay.lane] = set()
            here.add(region_id)

    def index_assigned(self, region_ids: Sequence[int], left: Sequence[RegionRecord], target: Lane) -> set[Lane]:
        """As index_region() for regions that have begun a stay in one lane; the lanes that had them.

        `left` are their records of before, where they had any.
        """
        had = Counter([(old.lane, old.phase) for old in left]) if left else {}
        counts, dropping = self.census.setdefault(target, [0] * _PHASES), 0
        for (lane, phase), count in had.items():
            self.census[lane][phase] -= count
            dropping += count if phase is Phase.DROPPING else 0
            if not any(self.census[lane]):
                self.lost.discard(lane)
        counts[Phase.DROPPING] += dropping
        counts[Phase.OPENING] += len(region_ids) - dropping
        self.staying.setdefault(target, set()).update(region_ids)
        return {lane for lane, _ in had}

    def index_lane(self, lane: Lane) -> None:
        """Enter a new lane."""
        self.lanes_of.setdefault(lane.node_id, []).append(lane)

    def index_over(self, lane: Lane) -> None:
        """The lane is over."""
        if self.owned(lane):
            self.lost.add(lane)

    def reindex(self) -> None:
        """Derive every index anew (after a restore)."""
        self.names = {(t.database, t.name): t.table_id for t in self.tables.values()}
        self.staying, self.census, self.lanes_of = {}, {}, {}
        for lane in self.lanes:
            self.index_lane(lane)
        for region_id, region in self.regions.items():
            self.index_region(region_id, None, region)
        self.lost = {lane for lane in self.census if self.owned(lane) and self.is_over(lane)}

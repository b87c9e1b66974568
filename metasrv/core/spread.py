"""How the regions of each table lie over the sites, for people who look.

Nothing is kept up while nobody looks. Who does counts the tables that changed since, and lets others work in between:
a million regions stall nobody.
"""

from collections import Counter
from collections.abc import Iterator
from heapq import nsmallest
from itertools import islice

from msgspec import Struct

from groundwork.core.ids import Lane, Locality, table_of
from groundwork.core.routes import Phase
from metasrv.core.machine import Machine

SLICE_REGIONS, SLICE_CHANGES, SLICE_TABLES = 1_000, 20_000, 5_000
WORST_MAX = 40


class TableSpread(Struct, frozen=True, gc=False):
    """The regions of a table: by the site of their owner, how many do not serve, and which to look at first."""

    title: str
    regions: int
    sites: dict[str, int]
    opening: int
    lost: int
    first: int


class Spread:
    """Of all tables, by table id, as of the last count."""

    def __init__(self) -> None:
        self.tables: dict[int, TableSpread] = {}
        self.worst: list[TableSpread] = []  # those with lost regions, then with opening ones, then the largest
        self._ranked = True
        self._revision = -1
        self._due: set[int] = set()

    def count(self, machine: Machine) -> Iterator[None]:
        """Count what changed. Where it yields, others may work, and change the state."""
        state, outcomes = machine.state, machine.changes_since(self._revision)
        revision, looked = state.revision, 0
        if outcomes is None:
            self._due = {*state.tables, *self.tables}
        else:
            for outcome in outcomes:
                self._due.update(outcome.tables, map(table_of, outcome.regions))
                looked += len(outcome.regions)
                if looked >= SLICE_CHANGES:
                    looked = 0
                    yield
        self._revision, counted = revision, 0
        for table_id in list(self._due):  # due until it is counted, also where nobody waits for that any more
            owners: Counter[tuple[Lane, Phase]] = Counter()
            firsts: dict[Phase, int] = {}
            table = machine.state.tables.get(table_id)
            for region_id in table.region_ids if table else ():
                region = machine.state.regions.get(region_id)
                if region is not None:
                    phase = machine.state.phase_of(region)
                    owners[region.lane, phase] += 1
                    firsts.setdefault(phase, region_id)
                counted += 1
                if counted % SLICE_REGIONS == 0:
                    yield
            first = firsts.get(Phase.LOST) or firsts.get(Phase.OPENING) or min(firsts.values(), default=0)
            self._put(machine, table_id, owners, first)
            self._due.discard(table_id)
        if not self._ranked:
            yield from self._rank()

    def _rank(self) -> Iterator[None]:
        worst, tables = list[TableSpread](), iter(self.tables.values())
        while some := list(islice(tables, SLICE_TABLES)):
            worst = nsmallest(WORST_MAX, worst + some, key=lambda t: (-t.lost, -t.opening, -t.regions, t.title))
            yield
        self.worst, self._ranked = worst, True

    def _put(self, machine: Machine, table_id: int, owners: Counter[tuple[Lane, Phase]], first: int) -> None:
        self._ranked = False
        table = machine.state.tables.get(table_id)
        if table is None or not owners:
            self.tables.pop(table_id, None)
            return
        sites, phases = Counter[str](), Counter[Phase]()
        for (lane, phase), regions in owners.items():
            node = machine.state.nodes.get(lane.node_id)
            sites[Locality.parse(node.locality).site if node else "nowhere"] += regions
            phases[phase] += regions
        self.tables[table_id] = TableSpread(
            table.title, sites.total(), dict(sorted(sites.items())), phases[Phase.OPENING], phases[Phase.LOST], first
        )

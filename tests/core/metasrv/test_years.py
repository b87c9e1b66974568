"""A cluster that runs for years: what is kept of the past is bounded, and snapshots come in short slices."""

from msgspec.structs import replace

from groundwork.core.database import View
from groundwork.core.table import COLUMNS_MAX, Column, ColumnRole
from metasrv.api.databases import why_not
from metasrv.core import commands as c
from metasrv.core.machine import CHANGES_MAX, Machine
from metasrv.core.replicated.audit import EVENT_REGIONS_MAX, AuditEvent
from metasrv.core.replicated.state import ANSWERS_MAX, AUDIT_MAX
from tests.core.metasrv.world import COLUMNS, World, lane_of, three_nodes

SLICE_BYTES = 4 << 20  # a replica writes one between two turns; what is longer than 64 MB it would refuse to read


def test_what_is_kept_of_the_past_is_bounded() -> None:
    """Answers to requests, the audit trail and the changes that streams go on from: also after a restart."""
    machine = Machine()
    for revision in range(1, ANSWERS_MAX + AUDIT_MAX // 10):
        machine.apply(revision, c.encode(c.Note(request_id=f"request {revision}", kind="note", sentence="something")))
    kept = len(machine.state.answers), len(machine.state.audit), len(machine._recent)
    assert kept == (ANSWERS_MAX, AUDIT_MAX, CHANGES_MAX)
    machine.restore(machine.snapshot())
    machine.apply(revision + 1, c.encode(c.Note(kind="note", sentence="one more")))
    assert len(machine.state.audit) == AUDIT_MAX


def test_wide_tables_make_no_long_slices() -> None:
    """A slice that is too long to be read back would end every replica at its next start."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    columns = (*COLUMNS, *(Column(f"{n:0200}", "int64", ColumnRole.FIELD) for n in range(COLUMNS_MAX - len(COLUMNS))))
    for n in range(30):
        command = c.CreateTable(name=f"t{n}", columns=columns, lanes=(lane_of(world, "dn-1"),), placement=(0,))
        assert not world.propose(command).refused
    slices = list(world.machine.snapshot())
    assert sum(map(len, slices)) > SLICE_BYTES
    assert max(map(len, slices)) < SLICE_BYTES


def test_long_events_make_no_long_slices() -> None:
    """P7: an event names all new columns of a table, so lines alone could make a slice that ended every replica."""
    machine = Machine()
    machine.state.audit.extend(AuditEvent(n, 0, "widen_table", "x" * COLUMNS_MAX * 255) for n in range(30))
    events, slices = list(machine.state.audit), list(machine.snapshot())
    assert max(map(len, slices)) < SLICE_BYTES < sum(map(len, slices))
    machine.restore(slices)
    assert list(machine.state.audit) == events


def test_regions_that_have_failed_for_days_make_no_long_slices() -> None:
    """P7: each attempt to open one adds a stay. A thousand such regions ended every replica after two days."""
    world = three_nodes()
    world.create_table("many", 100)
    machine = world.machine
    for region_id, region in list(machine.state.regions.items()):
        machine.state.regions[region_id] = replace(region, stays=region.stays * 2_000)
    regions, slices = dict(machine.state.regions.items()), list(machine.snapshot())
    assert max(map(len, slices)) < SLICE_BYTES < sum(map(len, slices))
    machine.restore(slices)
    assert dict(machine.state.regions.items()) == regions


def test_the_columns_of_views_count_towards_their_limit() -> None:
    """P7: only their names did. Some hundred views of a wide table made a slice that ended every replica."""
    world = World()
    columns = tuple(Column(f"{n}", "int64", ColumnRole.FIELD, comment="x" * 900) for n in range(COLUMNS_MAX))
    views = (c.CreateView(view=View(f"v{n}", "SELECT * FROM wide", columns)) for n in range(12))
    for command in views:
        if refused := why_not(world.machine.state, command):
            break
        assert not world.propose(command).refused
    assert "all views together" in str(refused)
    assert why_not(world.machine.state, c.CreateView(view=View("v0", "SELECT 1", columns), replace=True)) is None


def test_an_event_names_a_few_of_many_regions() -> None:
    """Ten thousand events are kept, each in the memory of every replica."""
    world = three_nodes()
    world.create_table("many", 100)
    world.run(1_000)
    to = lane_of(world, "dn-2")
    moves = tuple(c.Placement(r, to) for r, region in world.machine.state.regions.items() if region.lane != to)
    assert len(moves) > 2 * EVENT_REGIONS_MAX
    assert not world.propose(c.StartMigration(moves=moves)).refused
    assert max(len(event.region_ids) for event in world.machine.state.audit) == EVENT_REGIONS_MAX

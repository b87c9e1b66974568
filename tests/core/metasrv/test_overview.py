"""What the dashboard is told: right after every change, and never more than a page."""

import random

import msgspec
import pytest

from groundwork.core.ids import table_of
from groundwork.core.routes import Phase
from groundwork.core.table import Column, ColumnRole
from groundwork.protos.metasrv.v1.admin_pb2 import Node, StatusReply
from groundwork.protos.sitestore.v1 import sitestore_pb2
from metasrv.core import commands as c
from metasrv.core import spread as spreads
from metasrv.core.overview import overview
from metasrv.core.spread import Spread, TableSpread
from tests.core.metasrv.world import World, three_nodes

PAGE_BYTES_MAX = 64 << 10


def _counted(world: World) -> dict[int, TableSpread]:
    """By a look at every region."""
    state, found = world.machine.state, dict[int, TableSpread]()
    for table_id, table in state.tables.items():
        regions = [region for region_id, region in sorted(state.regions.items()) if table_of(region_id) == table_id]
        phases = [state.phase_of(region) for region in regions]
        sites = sorted(state.nodes[region.lane.node_id].locality.partition("/")[0] for region in regions)
        by_site = {site: sites.count(site) for site in sites}
        worst = min(phases, key=(Phase.LOST, Phase.OPENING, Phase.SERVING).index)
        first = table_id << 32 | phases.index(worst)
        found[table_id] = TableSpread(
            table.title, len(regions), by_site, phases.count(Phase.OPENING), phases.count(Phase.LOST), first
        )
    return found


def test_regions_by_table_are_right_whatever_happens(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only tables that changed are counted again, a slice at a time, also where somebody gave up in the middle."""
    monkeypatch.setattr(spreads, "SLICE_REGIONS", 3)
    world, spread, chance = three_nodes(), Spread(), random.Random(1)
    for step in range(8):
        world.create_table(f"t{step}", chance.randrange(1, 12))
        for _ in spread.count(world.machine):
            if chance.random() < 0.3:
                break  # who asked went away
        agent = world.agents[f"dn-{step % 2 + 1}"]
        agent.running = False
        world.run(chance.choice((20, 3_500)))  # for longer than a lease it is failed over
        agent.running = True
        agent.register()
        list(spread.count(world.machine))
        assert spread.tables == _counted(world)


def test_others_work_while_many_changes_are_caught_up_with(monkeypatch: pytest.MonkeyPatch) -> None:
    """What changes during such a pause is counted the next time."""
    monkeypatch.setattr(spreads, "SLICE_CHANGES", 5)
    world, spread = three_nodes(), Spread()
    list(spread.count(world.machine))
    world.create_table("before", 10)
    world.run(200)
    counting = spread.count(world.machine)
    assert next(counting, "no pause") is None
    world.create_table("meanwhile", 3)
    list(counting)
    list(spread.count(world.machine))
    assert spread.tables == _counted(world)


def test_a_failover_is_told_until_who_was_lost_is_back() -> None:
    """P6: who comes hours later still reads on the page why it was failed over, and that all is served again."""
    world = three_nodes()
    owner = next(region.lane.node_id for _, region in world.machine.state.regions.items())
    world.agents[owner].running = False
    world.run(5_000)
    for number in range(600):  # much else happened since
        world.propose(c.Note(kind="credit", sentence=str(number), wall_ms=world.wall))
    hours_later = world.wall + 5 * 3_600_000
    for status, told in (("lost", 1), ("up", 0)):
        nodes = [Node(node_id=owner, locality="site-1/a", status=status)]
        seen = overview(StatusReply(nodes=nodes), world.machine.state, Spread(), "metasrv-1", True, hours_later)
        assert len(seen.failovers) == told
        for one in seen.failovers:
            assert f"{owner} (site-" in one.sentence
            assert one.heard_wall_ms < one.suspected_wall_ms <= one.decided_wall_ms < one.served_wall_ms
            assert one.serving == one.regions == 1


def _lost_and_back() -> World:
    """dn-1 was failed over, and has started again."""
    world = three_nodes()
    world.agents["dn-1"].running = False
    world.run(5_000)
    world.agents["dn-1"].running = True
    world.agents["dn-1"].register()
    world.run(1_000)
    return world


@pytest.mark.parametrize("silent_ms", [2_000, 4_000])
def test_an_old_failover_is_no_reason_for_a_new_silence(silent_ms: int) -> None:
    """P6: the page said "failed over" of a datanode that was only late, and so it did of the target."""
    world = _lost_and_back()
    nodes = [Node(node_id=name, locality="site-1/a", status="up", silent_ms=silent_ms) for name in world.agents]
    seen = overview(StatusReply(leader_id="m", nodes=nodes), world.machine.state, Spread(), "m", True, world.wall)
    assert [(node.late, node.why) for node in seen.sites[0].nodes] == [(True, "")] * 3


def test_a_failover_does_not_get_the_phases_of_an_earlier_one() -> None:
    """P6: a death that was seen waits for no lease, whatever befell its target before."""
    world = _lost_and_back()
    for name in ("dn-2", "dn-3"):
        world.agents[name].running = False
        world.propose(c.Release(node_id=name, incarnation=world.machine.state.nodes[name].incarnation))
    world.run(500)
    last, first = overview(StatusReply(), world.machine.state, Spread(), "m", True, world.wall).failovers
    assert "to dn-1" in last.sentence
    assert first.suspected_wall_ms > last.suspected_wall_ms == 0


def test_a_failover_that_had_to_wait_for_a_restart_has_its_phases() -> None:
    """No other datanode could take the regions, so the outage began long before."""
    world = three_nodes()
    for name in ("dn-2", "dn-3"):
        world.propose(c.Drain(node_id=name))
    world.run(5_000)
    world.agents["dn-1"].running = False
    world.run(20_000)
    world.agents["dn-1"].running = True
    world.agents["dn-1"].register()
    world.run(1_000)
    [failover] = overview(StatusReply(), world.machine.state, Spread(), "m", True, world.wall).failovers
    assert 20_000 <= failover.decided_wall_ms - failover.heard_wall_ms < 22_000


def test_a_large_cluster_is_still_one_page() -> None:
    """1,000 datanodes that are all lost, and 200 tables: the worst of each, and how many there are."""
    world = three_nodes()
    for number in range(200):
        world.create_table(f"table-{number}", 1)
    fields = tuple(Column(f"{n:0200}", "int64", ColumnRole.FIELD) for n in range(500))
    assert not world.propose(c.WidenTable(name="table-0", columns=fields)).refused  # its event names them all
    spread = Spread()
    list(spread.count(world.machine))
    nodes = [Node(node_id=f"dn-{n}", locality=f"site-{n % 30}/a", status="lost", why="x" * 99) for n in range(1_000)]
    seen = overview(StatusReply(nodes=nodes), world.machine.state, spread, "metasrv-1", True, world.wall)
    assert len(msgspec.json.encode(seen)) < PAGE_BYTES_MAX
    assert (seen.findings_all > len(seen.findings), seen.tables_all > len(seen.tables)) == (True, True)
    assert all(site.datanodes > len(site.nodes) > 0 for site in seen.sites)


def test_it_does_not_vouch_for_stores_that_do_not_tell() -> None:
    """Those of 0.5 tell only operators."""
    status = StatusReply(leader_id="metasrv-1", stores=["s1", "s2", "s3"], nodes=[Node(status="up")])
    seen = overview(status, three_nodes().machine.state, Spread(), "metasrv-1", True, 0)
    assert "the stores do not tell" in seen.well


def test_a_witness_is_shown_as_one() -> None:
    """It counts all objects, and has hardly any."""
    stores = {"s1": None, "s2": sitestore_pb2.StatusReply(), "s3": sitestore_pb2.StatusReply(witness=True)}
    seen = overview(StatusReply(), three_nodes().machine.state, Spread(), "metasrv-1", True, 0, stores)
    assert [store.witness for store in seen.stores] == [False, False, True]


def test_tables_are_ranked_in_slices_and_only_after_a_change(monkeypatch: pytest.MonkeyPatch) -> None:
    """A table that does not serve comes before larger ones. A ranking that was broken off is made again."""
    monkeypatch.setattr(spreads, "SLICE_TABLES", 2)
    monkeypatch.setattr(spreads, "WORST_MAX", 3)
    world, spread = three_nodes(), Spread()
    for regions in (9, 4, 5, 8):
        world.create_table(f"has-{regions}", regions)
    world.run(200)
    world.create_table("opening", 1)
    next(spread.count(world.machine))
    assert len(list(spread.count(world.machine))) == 3
    assert [table.title for table in spread.worst] == ["opening", "has-9", "has-8"]
    assert list(spread.count(world.machine)) == []

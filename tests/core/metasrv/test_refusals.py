"""Commands and reports that come too late, or from the wrong sender: each is judged by its own token."""

from groundwork.core.ids import Lane, region_id
from groundwork.core.manifest import Stay
from groundwork.core.reports import Closed, Covered, Prepared, RegionFailed, Report, Serving, Stopped
from groundwork.core.routes import Phase
from metasrv.core import commands as c
from metasrv.core.replicated.orders import order_for
from metasrv.core.replicated.records import NodeStatus
from tests.core.metasrv.world import World, lane_of, three_nodes

REGION = region_id(1, 0)


def _move(world: World, to: str) -> None:
    moves = (c.Placement(REGION, lane_of(world, to)),)
    assert not world.propose(c.StartMigration(moves=moves)).refused
    world.run(300)
    assert world.machine.state.regions[REGION].lane.node_id == to


def _report(world: World, report: Report) -> str:
    outcome = world.propose(c.Reports(items=(report,)))
    return outcome.rejected[0][1] if outcome.rejected else ""


def _covered(world: World, manifest_epoch: int, *stays: Stay) -> str:
    return _report(world, Covered("dn-1", world.agents["dn-1"].incarnation, REGION, manifest_epoch, stays))


def _stays(world: World) -> list[tuple[str, int]]:
    return [(s.lane.node_id, s.covered) for s in world.machine.state.regions[REGION].stays]


def test_a_node_that_was_cleared_is_not_failed_over() -> None:
    """A plan made while it was suspect meets Clear in the log: refused as a whole, its lanes stay open."""
    world = three_nodes()
    incarnation = world.agents["dn-1"].incarnation
    outcome = world.propose(c.Failover(ended=(c.Ended("dn-1", incarnation),)))
    assert "was cleared" in outcome.refused
    assert not world.machine.state.is_over(lane_of(world, "dn-1"))


def test_a_plan_for_an_older_incarnation_ends_no_newer_one() -> None:
    """The node restarted between the plan and its commit: the new incarnation's lanes stay open."""
    world = three_nodes()
    before = world.agents["dn-1"].incarnation
    world.agents["dn-1"].register()
    incarnation = world.agents["dn-1"].incarnation
    world.propose(c.Suspect(node_id="dn-1", incarnation=incarnation, silent_ms=3_000))
    outcome = world.propose(c.Failover(ended=(c.Ended("dn-1", before),)))
    assert "by now" in outcome.refused
    assert not world.machine.state.is_over(lane_of(world, "dn-1"))


def test_t8_a_late_witness_of_an_older_incarnation_ends_no_newer_one() -> None:
    """T8: the death of a process is told after its successor has registered: that one lives on, and its lanes too."""
    world = three_nodes()
    before = world.agents["dn-1"].incarnation
    world.agents["dn-1"].register()
    outcome = world.propose(c.Release(node_id="dn-1", incarnation=before, witness="systemd"))
    assert "by now" in outcome.refused
    assert world.machine.state.nodes["dn-1"].status is NodeStatus.UP
    assert not world.machine.state.is_over(lane_of(world, "dn-1"))


def test_t9_a_region_has_one_procedure() -> None:
    """T9: while a region is being moved, a second move of it is refused and the first goes on."""
    world = three_nodes()
    world.agents["dn-2"].obeys = False
    first = world.propose(c.StartMigration(moves=(c.Placement(REGION, lane_of(world, "dn-2")),)))
    second = world.propose(c.StartMigration(moves=(c.Placement(REGION, lane_of(world, "dn-3")),)))
    assert "being moved already" in second.refused
    assert world.machine.state.migrations[REGION].attempt == first.value


def test_t4_a_report_under_an_older_epoch_counts_for_nothing() -> None:
    """T4: after a cancel the owner is at a new epoch; that it served, or failed, under the old one is late."""
    world = three_nodes()
    old = world.machine.state.regions[REGION].epoch
    agent = world.agents["dn-1"]
    world.agents["dn-2"].obeys = agent.obeys = False
    attempt = world.propose(c.StartMigration(moves=(c.Placement(REGION, lane_of(world, "dn-2")),))).value
    assert not _report(world, Prepared("dn-2", world.agents["dn-2"].incarnation, REGION, 0, attempt))
    world.propose(c.CancelMigration(attempt=attempt))
    assert world.machine.state.regions[REGION].epoch > old
    before = world.machine.state.regions[REGION]
    assert _report(world, Serving("dn-1", agent.incarnation, REGION, old))
    assert _report(world, RegionFailed("dn-1", agent.incarnation, REGION, old, "fenced"))
    assert world.machine.state.regions[REGION] == before


def test_a_late_report_of_a_former_stay_covers_no_later_stay_in_the_same_lane() -> None:
    """Stays are told apart by their claim epoch: what the first one covered says nothing of the second."""
    world = three_nodes()
    first = world.machine.state.regions[REGION].stay_epoch
    _move(world, "dn-2")
    _move(world, "dn-1")
    assert _stays(world) == [("dn-1", 0), ("dn-2", 0), ("dn-1", 0)]
    assert not _covered(world, first, Stay(lane_of(world, "dn-1"), first, 0, None, 100))
    assert _stays(world) == [("dn-1", 100), ("dn-2", 0), ("dn-1", 0)]
    assert world.machine.state.trim_limit(lane_of(world, "dn-1")) == 0


def test_an_older_manifest_says_nothing_about_later_stays() -> None:
    """A manifest that does not name a stay lets go of it only where its epoch is not below it."""
    world = three_nodes()
    first = world.machine.state.regions[REGION].stay_epoch
    _move(world, "dn-2")
    _move(world, "dn-3")
    assert not _covered(world, first)
    assert _stays(world) == [("dn-2", 0), ("dn-3", 0)]


def test_a_lane_that_nobody_needs_is_trimmed_up_to_a_reported_end_only() -> None:
    """Without a stay the bound is an end that was read no later than the index."""
    world = three_nodes()
    first = world.machine.state.regions[REGION].stay_epoch
    lane = lane_of(world, "dn-1")
    _move(world, "dn-2")
    newest = world.machine.state.regions[REGION].epoch
    assert not _covered(world, newest, Stay(lane, first, 0, 101, 101))
    assert world.machine.state.trim_limit(lane) == 101
    assert world.propose(c.Trim(points=(c.TrimPoint(lane, 102),))).rejected
    assert not world.propose(c.Trim(points=(c.TrimPoint(lane, 101),))).rejected


def test_a_lane_that_is_over_takes_no_region_again() -> None:
    """A plan whose target lane was ended meanwhile is refused as a whole, however well its node is."""
    world = three_nodes()
    source, target = lane_of(world, "dn-1"), lane_of(world, "dn-2")
    world.agents["dn-2"].register()
    assert world.machine.state.is_over(target)
    outcome = world.propose(c.Failover(lanes=(source,), moves=(c.Move(source, target),)))
    assert "is over" in outcome.refused
    assert not world.machine.state.is_over(source)


def test_a_region_leaves_no_lane_that_is_not_over() -> None:
    """A failover moves regions of lanes that it ends, or that are over, and of no other."""
    world = three_nodes()
    before = world.machine.state.regions[REGION]
    outcome = world.propose(c.Failover(moves=(c.Move(before.lane, lane_of(world, "dn-2")),)))
    assert "is not over" in outcome.refused
    assert world.machine.state.regions[REGION] == before


def test_a_datanode_that_came_back_is_not_forgotten() -> None:
    """It was gone when the operator saw the plan, and registers before that is committed: it stays on the books."""
    world = three_nodes()
    agent = world.agents["dn-2"]
    world.propose(c.Release(node_id="dn-2", incarnation=agent.incarnation))
    plan = world.plan(c.ForgetRequest("dn-2"))
    agent.register()
    assert plan.command is not None
    assert "dn-2 is up" in world.propose(plan.command).refused
    assert "dn-2" in world.machine.state.nodes


def _refused(world: World, report: Report) -> str:
    before = world.machine.state.regions[REGION]
    [(_, reason)] = world.propose(c.Reports(items=(report,))).rejected
    assert world.machine.state.regions[REGION] == before
    return reason


def test_p1_only_a_region_that_is_dropped_goes_when_it_is_closed() -> None:
    """P1: its owner answers a CLOSE that was overtaken, under the very epoch that it has: the region stays."""
    world = three_nodes()
    region = world.machine.state.regions[REGION]
    me = (region.lane.node_id, region.lane.incarnation)
    assert region.phase is Phase.SERVING
    assert "not being dropped" in _refused(world, Closed(*me, REGION, region.epoch))
    for agent in world.agents.values():
        agent.obeys = False
    world.propose(c.DropTable(name="cpu"))
    epoch = world.machine.state.regions[REGION].epoch
    assert not world.propose(c.Failover(lanes=(region.lane,))).refused
    assert "is over" in _refused(world, Closed(*me, REGION, epoch))


def test_an_owner_is_stopped_only_when_the_target_of_this_attempt_has_caught_up() -> None:
    """A late report of an earlier attempt, and one of another node, do not stop the writes of a region."""
    world = three_nodes()
    owner = world.machine.state.regions[REGION].lane.node_id
    target, other = (n for n in world.agents if n != owner)
    for agent in world.agents.values():
        agent.obeys = False
    move = c.StartMigration(moves=(c.Placement(REGION, lane_of(world, target)),))
    first = world.propose(move).value
    world.propose(c.CancelMigration(attempt=first))
    second = world.propose(move).value
    to, beside = ((n, world.agents[n].incarnation) for n in (target, other))
    assert "has ended" in _refused(world, Prepared(*to, REGION, 0, first))
    assert "is not the target" in _refused(world, Prepared(*beside, REGION, 0, second))
    assert not world.propose(c.Reports(items=(Prepared(*to, REGION, 0, second),))).rejected
    region = world.machine.state.regions[REGION]
    me = (owner, region.lane.incarnation)
    for lane, stay in ((region.lane, region.stay_epoch - 1), (lane_of(world, target), region.stay_epoch)):
        assert "is in stay" in _refused(world, Stopped(*me, REGION, region.epoch, second, lane, stay, 900))
    assert not world.propose(
        c.Reports(items=(Stopped(*me, REGION, region.epoch, second, region.lane, region.stay_epoch, 900),))
    ).rejected
    assert world.machine.state.regions[REGION].lane.node_id == target


def test_a_failover_to_a_datanode_that_has_fallen_silent_meanwhile_is_planned_again() -> None:
    """The target was up in the plan and is suspect at its commit: refused as a whole, and nothing was ended."""
    world = three_nodes()
    lane = world.machine.state.regions[REGION].lane
    target = next(n for n in world.agents if n != lane.node_id)
    world.propose(c.Suspect(node_id=target, incarnation=world.agents[target].incarnation, silent_ms=3_000))
    outcome = world.propose(c.Failover(lanes=(lane,), moves=(c.Move(lane, lane_of(world, target)),)))
    assert "is suspect by now" in outcome.refused
    assert not world.machine.state.is_over(lane)


def test_t9_a_drop_ends_the_move_of_its_region() -> None:
    """T9: nothing of the move is left when the region is gone: its deadline would meet a region that does not exist."""
    world = three_nodes()
    owner = world.machine.state.regions[REGION].lane.node_id
    target = next(n for n in world.agents if n != owner)
    world.agents[target].obeys = False
    assert not world.propose(c.StartMigration(moves=(c.Placement(REGION, lane_of(world, target)),))).refused
    assert not world.propose(c.DropTable(name="cpu")).refused
    assert not world.machine.state.migrations
    world.run(200_000)
    assert not world.machine.state.tables


def test_t20_an_open_stay_that_only_the_manifest_knows_is_ended_with_the_next_order() -> None:
    """T20: after a start from backup a claim meets a lane of an incarnation that the state never had."""
    world = three_nodes()
    world.agents[world.machine.state.regions[REGION].lane.node_id].obeys = False
    region = world.machine.state.regions[REGION]
    unknown = Lane("dn-9", 5, 0)
    failed = RegionFailed(
        region.lane.node_id, region.lane.incarnation, REGION, region.epoch, "lane_not_over", "open", False, unknown, 4
    )
    assert not world.propose(c.Reports(items=(failed,))).rejected
    world.run(5_000)
    state = world.machine.state
    assert state.regions[REGION].epoch > region.epoch
    assert unknown in order_for(state, region.lane.node_id, REGION).over


def failed_over_with_a_loss(level: int, *between: c.Command) -> tuple[World, str]:
    """A region reports a loss, these commands follow, and its owner is lost. The name is that of the next owner."""
    world = three_nodes()
    assert not world.propose(c.Activate(to=level)).refused
    for agent in world.agents.values():
        agent.obeys = False
    region = world.machine.state.regions[REGION]
    me = (region.lane.node_id, region.lane.incarnation)
    damaged = RegionFailed(*me, REGION, region.epoch, "damaged", "1 damaged place", True)
    assert not world.propose(c.Reports(items=(damaged,))).rejected
    for command in between:
        assert not world.propose(command).refused
    target = next(n for n in world.agents if n != region.lane.node_id)
    move = c.Move(region.lane, lane_of(world, target))
    assert not world.propose(c.Failover(lanes=(region.lane,), moves=(move,))).refused
    return world, target


def test_an_accepted_loss_goes_along_where_the_owner_is_lost_before_it_serves() -> None:
    """An operator said it once: the next owner is told so too."""
    world, target = failed_over_with_a_loss(2, c.AcceptReportedLoss(region_id=REGION, lost="1 damaged place"))
    assert order_for(world.machine.state, target, REGION).accepted == ("1 damaged place",)


def test_at_level_1_a_loss_leaves_the_state_that_an_older_replica_has() -> None:
    """That one would take a snapshot with `losses` for damaged."""
    world, _ = failed_over_with_a_loss(1, c.AcceptLoss(region_id=REGION))
    assert world.machine.state.failures[REGION].accepted
    assert b"losses" not in b"".join(world.machine.snapshot())

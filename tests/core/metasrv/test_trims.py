"""Lanes are trimmed as far as the newest manifests allow, whoever reports what and when; then they are forgotten."""

from collections.abc import Callable
from random import Random

import msgspec
import pytest
from msgspec.structs import replace

from groundwork.core.ids import Lane
from groundwork.core.manifest import Claim, Manifest, NeedSeal, Stay, claim, flushed
from groundwork.core.orders import TrimOrder
from groundwork.core.reports import Covered, Prepared, Serving, Stopped
from groundwork.core.routes import Phase
from groundwork.core.table import Schema, Table
from metasrv.core import commands as c
from metasrv.core.commands.trim import LANES_KEPT
from metasrv.core.procedures import TRIM_GRACE_MS, TRIM_LANES_MAX, TRIM_REGIONS_MAX
from metasrv.core.replicated.audit import Outcome
from metasrv.core.replicated.orders import trim_orders_of
from metasrv.core.replicated.records import RegionRecord
from tests.core.metasrv.world import COLUMNS, World

REGIONS, STEPS, SEEDS = 5, 250, 20
SHARED = 3  # so many lanes have all regions at a time


class History:
    """Regions on lanes of three datanodes: manifests by their own rules, and the reports that agents make of them."""

    def __init__(self, seed: int) -> None:
        self.chance = Random(seed)
        self.world = World()
        agents = [self.world.add(f"dn-{n}", f"site-{n}/z", lanes=6) for n in range(3)]
        self.lanes = [Lane(a.node_id, a.incarnation, i) for i in range(6) for a in agents]
        self.next = dict.fromkeys(self.lanes, 5)  # positions; those below are durable
        self.world.propose(
            c.CreateTable(
                name="t", columns=COLUMNS, partitions=REGIONS, lanes=(self.lanes[0],), placement=(0,) * REGIONS
            )
        )
        self.manifests: dict[int, Manifest] = {}
        self.left: dict[int, list[Stay]] = {}
        self.kept: list[Covered] = []  # every report that was ever made: any may come at any time, or come again
        self.reached_ends = 0

    @property
    def regions(self) -> dict[int, RegionRecord]:
        """As metasrv has them."""
        return dict(self.world.machine.state.regions.items())

    def step(self) -> None:
        """One thing happens."""
        region_id = self.chance.choice(sorted(self.regions))
        lane = self.chance.choice(self.lanes)
        self.next[lane] += 0 if self.over(lane) else self.chance.randrange(3)
        self.chance.choice((self.claim, self.claim, self.flush, self.flush, self.move, self.fail_over))(region_id)
        for _ in range(self.chance.randrange(3)):
            if self.kept:
                self.world.propose(
                    c.Reports(items=(self.chance.choice(self.kept[-12:]), self.chance.choice(self.kept)))
                )
        self.trim()

    @property
    def alive(self) -> list[Lane]:
        """Those that take appends."""
        return [lane for lane in self.lanes if not self.over(lane)]

    def over(self, lane: Lane) -> bool:
        """Committed as over: its end stands where it was sealed, here at once."""
        return self.world.machine.state.is_over(lane)

    def claim(self, region_id: int) -> None:
        """The owner carries out its order: claims, and has replayed what it claimed."""
        region = self.regions[region_id]
        current = self.manifests.get(region_id)
        if self.over(region.lane) or (current and current.epoch >= region.epoch):
            return
        ends = {(e.lane, e.stay_epoch): e.position for e in region.ends}
        over = {lane for lane in self.lanes if self.over(lane)}
        brought = Claim(region.epoch, "", "", region.lane, self.next[region.lane], ends, over, {})
        table = Table(1, "t", Schema(1, COLUMNS))
        while isinstance(got := claim(current, brought, region_id, table), NeedSeal):
            brought = replace(brought, sealed={**brought.sealed, got.lane: self.next[got.lane]})
        assert isinstance(got, Manifest), got
        for stay in got.stays:
            assert stay.end is None or stay.covered >= self.trimmed(stay.lane), "what it must replay is gone"
        self.manifests[region_id], self.left[region_id] = got, []
        me = (region.lane.node_id, region.lane.incarnation)
        self.world.propose(c.Reports(items=(Serving(*me, region_id, region.epoch),)))

    def flush(self, region_id: int) -> None:
        """The newest claimant flushes, if it only was told of no successor: that one may not have claimed yet."""
        manifest = self.manifests.get(region_id)
        if manifest is None:
            return
        own = next(s for s in manifest.stays if s.end is None)
        self.left[region_id] += [s for s in manifest.stays if s.end is not None]
        covered = self.chance.randint(own.covered, max(own.covered, self.next[own.lane]))
        after = self.manifests[region_id] = flushed(manifest, manifest.epoch, "", (), covered)
        told = [*after.stays, *(msgspec.structs.replace(stay, covered=stay.end) for stay in self.left[region_id])]
        lane = own.lane
        self.kept.append(Covered(lane.node_id, lane.incarnation, region_id, after.epoch, tuple(told)))

    def move(self, region_id: int) -> None:
        """A migration to some other lane, to its end."""
        region = self.regions[region_id]
        target = self.chance.choice(self.alive[:SHARED])
        if region.phase is not Phase.SERVING or target == region.lane or self.over(region.lane):
            return
        attempt = self.world.propose(c.StartMigration(moves=(c.Placement(region_id, target),))).value
        stay = next(s for s in self.manifests[region_id].stays if s.end is None)
        end = self.chance.randint(max(stay.start, stay.covered), max(stay.covered, self.next[stay.lane]))
        me, to = (stay.lane.node_id, stay.lane.incarnation), (target.node_id, target.incarnation)
        stopped = Stopped(*me, region_id, region.epoch, attempt, stay.lane, stay.epoch, end)
        self.world.propose(c.Reports(items=(Prepared(*to, region_id, 0, attempt),)))
        self.world.propose(c.Reports(items=(stopped,)))

    def fail_over(self, region_id: int) -> None:
        """The lane that a region is in ends; its regions go to another."""
        lane = self.regions[region_id].lane
        others = [x for x in self.alive if x != lane][:SHARED]
        if self.over(lane) or len(others) < SHARED or self.chance.random() < 0.8:
            return
        self.world.propose(c.Failover(lanes=(lane,), moves=(c.Move(lane, self.chance.choice(others)),)))

    def trimmed(self, lane: Lane) -> int:
        """As committed."""
        return self.world.machine.state.lanes[lane].trim

    def trim(self) -> None:
        """The leader trims as far as it may, and that is never further than any manifest needs."""
        state = self.world.machine.state
        points = tuple(c.TrimPoint(lane, limit) for lane in self.lanes if (limit := state.trim_limit(lane)))
        self.world.propose(c.Trim(points=points))
        for lane in self.lanes:
            needed = [s.covered for m in self.manifests.values() for s in m.stays if s.lane == lane and not s.done]
            assert self.trimmed(lane) <= min(needed, default=self.next[lane]), (lane, needed)
            assert self.trimmed(lane) <= self.next[lane], "further than anything was written"
            self.reached_ends += self.over(lane) and self.trimmed(lane) == self.next[lane]
            named = any(
                s.lane == lane and (s.end is None or not s.done) for m in self.manifests.values() for s in m.stays
            )
            assert not (named and self.world.machine.state.is_finished(lane)), "its topic in Kafka would be deleted"


@pytest.mark.slow
def test_p1_no_lane_is_trimmed_beyond_what_the_newest_manifests_need() -> None:
    """P1: several regions on several lanes, moves, failovers, late and repeated reports of any owner there ever was."""
    ends = 0
    for seed in range(SEEDS):
        history = History(seed)
        for _ in range(STEPS):
            history.step()
        ends += history.reached_ends
    assert ends, "no dead lane was ever trimmed to its end"


def test_a_report_of_an_end_speaks_for_its_own_region_only() -> None:
    """P1: one region has covered the dead lane to its end; the other, not claimed yet, still needs all of it."""
    history = History(0)
    first, second, *_ = sorted(history.regions)
    dead, target = history.lanes[0], history.lanes[2]
    for region_id in (first, second):
        history.claim(region_id)
    history.next[dead] = 50
    history.world.propose(c.Failover(lanes=(dead,), moves=(c.Move(dead, target),)))
    history.claim(first)
    history.flush(first)
    [report] = history.kept
    assert [(s.covered, s.done) for s in report.stays if s.lane == dead] == [(50, True)]
    history.world.propose(c.Reports(items=(report, report)))
    history.trim()
    assert history.trimmed(dead) <= 5
    history.claim(second)


def _lost_with_coverage_to_come() -> tuple[World, Lane, Callable[[int, bool], None]]:
    """dn-1 is failed over to dn-2; what to call for a report that dn-1's lane is covered up to a position."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    world.add("dn-2", "site-1/zone-b")
    world.run(600)
    world.create_table("cpu", 1)
    world.run(300)
    state = world.machine.state
    [(region_id, region)] = list(state.regions.items())
    lane = region.lane
    world.agents[lane.node_id].running = False
    world.run(5_000)
    region = state.regions[region_id]
    new = world.agents[region.lane.node_id]
    assert new.node_id != lane.node_id

    def covered(position: int, done: bool) -> None:
        stays = (
            Stay(lane, region.stays[0].epoch, 0, position if done else None, position),
            Stay(region.lane, region.epoch, 0, None, 0),
        )
        report = Covered(new.node_id, new.incarnation, region_id, region.epoch, stays)
        assert not world.propose(c.Reports(items=(report,))).rejected

    return world, lane, covered


def _trims(world: World) -> list[c.Command]:
    world.now_ms += 6_000
    for agent in world.agents.values():
        if agent.running:
            world.deliver(agent)
    found = world.procedures.step(world.now_ms, world.wall, world.machine.state, world.book)
    return [d.command for d in found if isinstance(d.command, c.Trim)]


def test_a_lane_is_trimmed_to_its_end_when_its_last_report_meets_a_trim_under_way() -> None:
    """The point computed before the report counted as computed after it: the rest stayed in the store for ever."""
    world, lane, covered = _lost_with_coverage_to_come()
    covered(10, False)
    [under_way] = _trims(world)
    covered(20, True)
    world.propose(under_way)
    for command in _trims(world):
        world.propose(command)
    assert world.machine.state.lanes[lane].trim == 20
    assert not _trims(world), "once there is nothing left to trim nothing is proposed"


def test_a_trim_whose_proposal_got_lost_is_made_again() -> None:
    """Nothing but another change of the lane, or another leader, made it again."""
    world, lane, covered = _lost_with_coverage_to_come()
    covered(20, True)
    assert _trims(world)
    [again] = _trims(world)
    world.propose(again)
    assert world.machine.state.lanes[lane].trim == 20


def test_a_datanode_that_starts_over_and_over_leaves_no_more_lanes_than_are_kept() -> None:
    """Lanes were forgotten with a trim only, and an incarnation that wrote nothing leaves nothing to be trimmed."""
    world = World()
    agent = world.add("dn-1", "site-1/zone-a", lanes=4)
    for _ in range(LANES_KEPT // 4 + 50):
        agent.register()
    state = world.machine.state
    assert len(state.lanes) <= LANES_KEPT + 4
    assert len(state.open_lanes("dn-1")) == 4


def test_among_many_open_lanes_a_finished_one_is_not_forgotten_before_it_was_trimmed() -> None:
    """Open lanes counted among those that are kept: where they were many, a last trim ended with nobody told of it."""
    world = World()
    for n in range(LANES_KEPT // 64 + 1):
        world.add(f"dn-{n:02d}", "site-1/zone-a", lanes=64)
    world.run(600)
    world.create_table("cpu", 1)
    world.run(300)
    _check_last_trim_is_told(world)


def test_the_lane_of_a_datanode_that_ran_for_long_is_not_forgotten_before_it_was_trimmed() -> None:
    """Another one had started hundreds of times meanwhile, so it was the oldest, and its objects stayed for ever."""
    world = World()
    world.propose(c.Activate(to=c.FEATURE_LEVEL))
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 1)
    world.run(300)
    other = world.add("dn-2", "site-2/zone-a", lanes=64)
    for _ in range(LANES_KEPT // 64 + 1):
        other.register()
    _check_last_trim_is_told(world)


def _check_last_trim_is_told(world: World) -> None:
    """The owner of the only region starts again, and its former lane is trimmed to its end."""
    state = world.machine.state
    [(region_id, region)] = state.regions.items()
    lane, first = region.lane, region.stay_epoch
    world.agents[lane.node_id].register()
    world.run(1_000)
    assert world.all_serve()
    owner = state.regions[region_id]
    stays = (Stay(lane, first, 0, 101, 101), Stay(owner.lane, owner.stay_epoch, 0, None, 0))
    covered = Covered(owner.lane.node_id, owner.lane.incarnation, region_id, owner.epoch, stays)
    assert not world.propose(c.Reports(items=(covered,))).rejected
    outcome = world.propose(c.Trim(points=(c.TrimPoint(lane, 101),)))
    assert outcome.trims == (lane.node_id,)
    assert TrimOrder(lane, 101, finished=True) in trim_orders_of(state, lane.node_id)


@pytest.mark.long
def test_every_busy_lane_has_its_turn_to_be_trimmed() -> None:
    """The first few were looked at each time: while they were written to, those behind them kept all objects."""
    world = World()
    for name in ("dn-1", "dn-2"):
        world.add(name, "site-1/zone-a", lanes=TRIM_LANES_MAX)
    world.run(600)
    world.create_table("cpu", 2 * TRIM_LANES_MAX)
    world.run(300)
    state = world.machine.state
    for covered in (100, 200, 300, 400):
        reports = tuple(
            Covered(r.lane.node_id, r.lane.incarnation, region_id, r.epoch,
                      (Stay(r.lane, r.stay_epoch, 0, None, covered),))
            for region_id, r in sorted(state.regions.items())
        )  # fmt: skip
        assert not world.propose(c.Reports(items=reports)).rejected
        world.run(state.config.trim_every_ms)
    assert len(state.lanes) == 2 * TRIM_LANES_MAX
    assert all(record.trim >= 200 for record in state.lanes.values())


@pytest.mark.slow
def test_lanes_with_many_regions_are_looked_at_in_several_goes() -> None:
    """No look stalls the leader, and all are trimmed as soon as they would be together."""
    world = World()
    world.add("dn-1", "site-1/zone-a", lanes=4, capacity=4 * TRIM_REGIONS_MAX)
    world.run(600)
    world.create_table("cpu", 4 * TRIM_REGIONS_MAX)
    world.run(300)
    state, trims = world.machine.state, list[Outcome]()
    world.machine.subscribe(lambda _, outcome: trims.append(outcome) if outcome.kind == "Trim" else None)
    reports = tuple(
        Covered(r.lane.node_id, r.lane.incarnation, region_id, r.epoch, (Stay(r.lane, r.stay_epoch, 0, None, 100),))
        for region_id, r in state.regions.items()
    )
    assert not world.propose(c.Reports(items=reports)).rejected
    world.run(state.config.trim_every_ms + 1_000)
    assert [record.trim for record in state.lanes.values()] == [100] * 4
    assert len(trims) == 4


def test_lanes_before_a_new_generation_stay_until_every_region_has_flushed() -> None:
    """A region may have moved into another's lane after the state that the generation began from.

    And the last site's store may lack the flush by which a trim was committed: then that lane is needed again.
    """
    world = World()
    agents = [world.add(f"dn-{n}", f"site-{n}/z") for n in range(2)]
    world.run(600)
    world.create_table("t", 2)
    world.run(600)
    state = world.machine.state
    before = dict(state.regions.items())

    def flush(region_id: int, *left: Stay) -> None:
        now = state.regions[region_id]
        stays = (*left, Stay(now.lane, now.epoch, 1, None, 5))
        world.propose(c.Reports(items=(Covered(now.lane.node_id, now.lane.incarnation, region_id, now.epoch, stays),)))
        world.run(2 * state.config.trim_every_ms)

    def ordered() -> list[int]:
        orders = [order for agent in agents for order in trim_orders_of(state, agent.node_id)]
        return [order.below for order in orders if order.lane in {was.lane for was in before.values()}]

    for region_id in before:
        flush(region_id)
    assert ordered() == [5, 5]
    world.propose(c.Bootstrap(cluster_id="c1", generation=2))
    for agent in agents:
        agent.register()
    world.run(600)
    for region_id, was in before.items():
        assert ordered() == []
        flush(region_id, Stay(was.lane, was.epoch, 1, 9, 9))
    assert ordered() == [9, 9]


def test_a_follower_has_time_to_copy_what_was_flushed() -> None:
    """P1: a lane that is flushed each second is trimmed some seconds behind that, and in the end all the way."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 1)
    world.run(300)
    world.propose(c.NoteBackup(kind="log", number=1, ended_ms=world.wall, took_ms=0))
    state = world.machine.state
    [(region_id, r)] = state.regions.items()
    for second in range(30):
        stay = Stay(r.lane, r.stay_epoch, 0, None, second)
        world.propose(c.Reports(items=(Covered("dn-1", r.lane.incarnation, region_id, r.epoch, (stay,)),)))
        world.run(1_000)
        assert second - 15 <= state.lanes[r.lane].trim <= max(0, second - TRIM_GRACE_MS // 1_000)
    world.run(15_000)
    assert state.lanes[r.lane].trim == 29

"""What the leader does all the time costs by what changes, not by how many datanodes there are."""

import random
import sys
from collections.abc import Callable
from copy import deepcopy
from typing import Any

import pytest

from groundwork.core.heartbeat import Heartbeat, LaneHealth
from metasrv.core.leases import LeaseBook
from metasrv.core.procedures import Procedures
from metasrv.core.replicated.records import Config, DrainRecord, NodeStatus
from metasrv.core.supervisor import Supervisor
from tests.core.metasrv.world import World
from tests.effort import LONG

NODES, TICK_MS = 200, 50


def _calls(work: Callable[[], object]) -> int:
    """How many functions, ours and built in, are called."""
    count = 0

    def called(frame: Any, event: str, argument: object) -> None:
        nonlocal count
        count += event in ("call", "c_call")

    sys.setprofile(called)
    try:
        work()
    finally:
        sys.setprofile(None)
    return count


def _cluster(**config: int) -> tuple[World, list[Heartbeat]]:
    """Datanodes, and what they say when all is well."""
    world, beats = World(replicas=1, config=Config(**config)), []
    for n in range(NODES):
        agent = world.add(f"dn-{n}", f"site-{n % 2}/zone-a")
        beats.append(Heartbeat(agent.node_id, agent.incarnation, (LaneHealth(0, True, 100),), 1_000))
    return world, beats


def test_an_idle_cluster_costs_less_than_a_call_for_each_datanode() -> None:
    """Datanodes that beat, and prove their work, are not looked at one by one in every tick; and nobody is moved."""
    world, beats = _cluster(settle_ms=1_000)
    state, book = world.machine.state, LeaseBook("m")
    supervisor, procedures = Supervisor("m", ["m"]), Procedures()
    book.elected(0.0)
    done: list[int] = []
    looks: list[int] = []
    for now_ms in range(0, 12_000, TICK_MS):
        for beat in beats[now_ms // TICK_MS % 10 :: 10]:
            book.heard(beat, now_ms)

        def tick(now_ms: int = now_ms) -> None:
            decisions = supervisor.step(now_ms, now_ms, state, book) + procedures.step(now_ms, now_ms, state, book)
            assert now_ms == 0 or not decisions

        done.append(_calls(tick))
        looks.append(book.inventory(state, now_ms).looks)
    settled = done[len(done) // 2 :]
    print(f"{sum(settled) / len(settled):.0f} calls a tick for {NODES} datanodes, at most {max(settled)}")
    assert sum(settled) < len(settled) * NODES
    assert looks[-1] == looks[len(looks) // 2]


def test_datanodes_that_return_after_a_restart_cost_the_leader_little_each() -> None:
    """P7: it has heard none of them yet, and thinks about each that comes, not each time about all that are missing."""
    world, beats = _cluster()
    state, book, supervisor, procedures = world.machine.state, LeaseBook("m"), Supervisor("m", ["m"]), Procedures()
    book.elected(0.0)
    calls = 0
    for now_ms in range(0, 2_500, TICK_MS):
        for beat in beats[: NODES * now_ms // 2_000]:
            book.heard(beat, now_ms)

        def tick(now_ms: int = now_ms) -> None:
            supervisor.step(now_ms, now_ms, state, book)
            procedures.step(now_ms, now_ms, state, book)

        calls += _calls(tick)
    looks = book.inventory(state, 2_500).looks
    print(f"{calls / NODES:.0f} calls for each of {NODES} datanodes, {looks / NODES:.1f} looks")
    assert looks < 5 * NODES
    assert calls < 1_000 * NODES


def test_p3_a_leader_rests_no_longer_than_until_a_datanode_is_late() -> None:
    """P3: from then on it looks at each tick, and so it does while anything is under way."""
    world = World(replicas=1, config=Config(settle_ms=1_000))
    agent = world.add("dn-1", "site-1/zone-a")
    state, book, supervisor = world.machine.state, LeaseBook("m"), Supervisor("m", ["m"])
    book.elected(0.0)

    def look(now_ms: float) -> float:
        supervisor.step(now_ms, int(now_ms), state, book)
        return book.quiet_until_ms(state)

    for now_ms in range(0, 4_000, 500):
        book.heard(Heartbeat(agent.node_id, agent.incarnation, (LaneHealth(0, True, 100),), 0), now_ms)
        rests_until_ms = look(now_ms)
    late_ms = 3_500 + state.config.late_ms
    assert rests_until_ms == late_ms
    state.drains["dn-1"] = DrainRecord(1, "somebody", False, 0)
    assert look(3_600) == 0
    del state.drains["dn-1"]
    assert look(3_700) == late_ms
    assert look(late_ms) == 0


@pytest.mark.more
@pytest.mark.parametrize("seed", range(3 if LONG else 1))
@pytest.mark.slow
def test_what_was_not_looked_at_again_has_not_changed(seed: int) -> None:
    """T2, T16, T17, T18: whatever happens to nodes and leaders, each view is what a look at all nodes would give."""
    chance = random.Random(seed)
    world = World(config=Config(settle_ms=1_500, trim_every_ms=500))
    for n in range(4):
        world.add(f"dn-{n}", f"site-{n % 2}/zone-a", lanes=2)
    world.run(600)
    world.create_table("cpu", 8)
    seen = set()

    def check() -> None:
        if not world.leader or not world.book.may_judge(world.now_ms, world.machine.state.config, world.replica_ids):
            return
        state, kept = world.machine.state, world.book.inventory(world.machine.state, world.now_ms)
        fresh = deepcopy(world.book)
        fresh.reported("nobody", [], world.now_ms)  # an answer may concern every node
        anew = fresh.inventory(state, world.now_ms)
        alive = [n.node_id for n in state.nodes.values() if n.status <= NodeStatus.SUSPECT]
        assert [kept[n] for n in alive] == [anew[n] for n in alive]
        assert kept.keys() == anew.keys()
        seen.update(kept.values())

    world.each_step = check
    for _ in range(40):
        agent = world.agents[f"dn-{chance.randrange(4)}"]
        match chance.randrange(8):
            case 0 | 1:
                agent.running = not agent.running
            case 2:
                agent.append_age_ms = chance.choice((0, 3_500, 7_000))
            case 3:
                agent.lane_age_ms = {0: chance.choice((0, 7_000))}
            case 4:
                agent.probe_age_ms = chance.choice((0, 3_500, 7_000))
            case 5:
                agent.register()
                agent.running = True
            case 6:
                world.elect(chance.choice(world.replica_ids))
            case 7:
                agent.cut = set(chance.sample(world.replica_ids, chance.randrange(3)))
        world.run(chance.choice((50, 300, 1_200)))
    assert len(seen) >= 8, "it saw little of what can happen"

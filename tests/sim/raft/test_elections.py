"""Elections that are hard to win: replicas ask at the same moment, one hears nobody, or everything is slow."""

import random
from collections import deque
from collections.abc import Collection
from itertools import permutations

import pytest

from groundwork.core.consensus import Applied
from groundwork.protos.raft.v1 import raft_pb2 as pb
from tests.sim.raft.trio import NAMES, A, B, C, Trio, trio

__all__ = ["trio"]

STEP_S = 0.05
ELECTED_S = 90.0
RACES = 60


def race(trio: Trio, chance: random.Random, wires: Collection[tuple[str, str]]) -> tuple[str, float]:
    """Who leads, and after how many seconds, if turns and messages on these wires come soon and in any order."""
    began_s, senders = trio.now, sorted({sender for sender, _ in wires})
    while trio.now < began_s + ELECTED_S:
        trio.now += chance.uniform(0, 0.004)
        sender, receiver = chance.choice(sorted(wires))
        if chance.random() < 0.5:
            trio.deliver(sender, receiver, min(1, len(trio.wires[sender, receiver])), turn=False)
            continue
        replica = trio.replicas[chance.choice(senders)]
        replica.turn()
        if replica.leadership().is_leader:
            return replica.config.node_id, trio.now - began_s
    raise AssertionError("nobody was elected")


def lose_leader(trio: Trio, leader: str, chance: random.Random) -> int:
    """It is silent and steps down. The waits of all three end within 30 ms. Returns the term that it led."""
    trio.pump(seconds=0.3)
    trio.replicas[leader].core.step_down()
    trio.now += 1.1
    for wire in trio.wires.values():
        wire.clear()
    for replica in trio.replicas.values():
        replica.core.postpone_election(chance.uniform(0, 0.03))
    return trio.replicas[leader].core.term


def test_two_that_ask_at_the_same_moment_do_not_split_their_votes(trio: Trio) -> None:
    """A split vote costs a whole time-out, and the next one four. Nobody waits for a rival that can win, either."""
    chance, leader = random.Random(1), trio.elect(A).config.node_id
    for _ in range(RACES):
        term = lose_leader(trio, leader, chance)
        lost, (leader, took_s) = leader, race(trio, chance, list(permutations(set(NAMES) - {leader}, 2)))
        assert trio.replicas[leader].core.term == term + 1
        assert took_s < 0.5
        trio.replicas[lost].core.postpone_election()


def test_a_rival_that_hears_nobody_is_waited_for_once(trio: Trio) -> None:
    """A asks all the time, and both others let it go first. They must not wait for ever, nor then stand together."""
    chance = random.Random(2)
    for _ in range(RACES // 2):
        term = lose_leader(trio, trio.elect(A).config.node_id, chance)
        trio.replicas[A].core.start_election()
        trio.replicas[A].turn()
        leader, took_s = race(trio, chance, [pair for pair in trio.wires if pair[1] != A])
        assert trio.replicas[leader].core.term == term + 1
        assert took_s < 1.0
        trio.pump(seconds=0.3)
        trio.replicas[leader].core.step_down()


def test_a_question_that_a_leader_has_answered_is_not_waited_for(trio: Trio) -> None:
    """A asked while the leader was silent for a moment. When that leader is lost later, B does not wait for A."""
    trio.elect(C)
    trio.pump()
    trio.now += 1.05
    trio.replicas[B].core.postpone_election()
    trio.replicas[A].core.start_election()
    trio.replicas[A].turn()
    trio.deliver(A, B)
    assert trio.wires[B, A].pop().pre_vote_reply.granted
    trio.replicas[C].turn()
    trio.deliver(C, A)
    trio.deliver(C, B)
    trio.crash(C)
    trio.now += 1.05
    trio.replicas[A].core.postpone_election()
    trio.replicas[B].core.start_election()
    leader, took_s = race(trio, random.Random(3), [(A, B), (B, A)])
    assert (leader, took_s < 0.5) == (B, True)


@pytest.mark.parametrize("seed", range(8))
def test_new_replicas_that_waited_for_the_third_elect_at_the_first_try(trio: Trio, seed: int) -> None:
    """Two have been asking each other for long when the third comes. One vote too few would be enough to fail."""
    chance = random.Random(seed)
    late = chance.choice(NAMES)
    trio.crash(late)
    trio.pump(seconds=4)
    trio.boot(late)
    leader, _ = race(trio, chance, list(trio.wires))
    assert trio.replicas[leader].core.term == 1


@pytest.mark.parametrize("seed", range(3))
def test_two_elect_a_leader_though_messages_take_as_long_as_a_time_out(trio: Trio, seed: int) -> None:
    """Overloaded machines answer after a second or two. Candidates must not overtake each other for ever."""
    chance = random.Random(seed)
    trio.elect(A)
    trio.pump()
    trio.crash(A)
    late = {(B, C): deque[tuple[float, pb.Message]](), (C, B): deque[tuple[float, pb.Message]]()}
    answers: list[object] = []
    give_up_s = trio.now + ELECTED_S
    while not any(isinstance(answer, Applied) for answer in answers):
        assert trio.now < give_up_s, f"no leader in term {trio.replicas[B].core.term}"
        trio.now += STEP_S
        for (sender, receiver), wire in late.items():
            trio.replicas[sender].turn()
            if trio.replicas[sender].leadership().is_leader:
                trio.replicas[sender].propose(b"x", answers.append)
            due_s = trio.now + chance.uniform(1.0, 2.0)
            wire.extend((due_s, message) for message in trio.wires[sender, receiver])
            trio.wires[sender, receiver].clear()
            while wire and wire[0][0] <= trio.now:
                trio.replicas[receiver].receive(sender, [wire.popleft()[1]])

"""How much a leader takes in while no quorum answers."""

from pathlib import Path

import pytest

from groundwork.core.consensus import Applied
from groundwork.core.errors import Unknown
from tests.sim.raft.trio import A, B, C, Trio, kinds


@pytest.mark.parametrize("bound", [{"proposals_max": 8}, {"proposals_bytes_max": 8 * 100}], ids=["number", "bytes"])
def test_what_waits_to_be_committed_is_bounded(tmp_path: Path, bound: dict[str, int]) -> None:
    """What is more is told to come again, at once; when a quorum has answered, or leadership is lost, there is room."""
    trio = Trio(tmp_path, in_flight_max=3, **bound)
    trio.elect(A)
    trio.pump()
    for _ in range(2):
        answers = trio.propose(A, *(b"%100d" % n for n in range(10)))
        assert [type(answer) for answer in answers] == [Unknown, Unknown]
        assert "come again" in str(answers[0])
        trio.pump()
        assert [type(answer) for answer in answers[2:]] == [Applied] * 8
    answers = trio.propose(A, *(b"%100d" % n for n in range(8)))
    trio.pump(A, seconds=5)
    assert len(answers) == 8
    for follower in (B, C):
        trio.wires[A, follower].clear()  # else they would have more than A has kept
    trio.elect(A)
    trio.pump()
    again = trio.propose(A, b"%100d" % 0)
    trio.pump()
    assert [type(answer) for answer in again] == [Applied]


def test_a_commit_costs_one_answer_of_each_follower(tmp_path: Path) -> None:
    """They hear at once that it is committed, and have nothing to add to that."""
    trio = Trio(tmp_path)
    trio.elect(A)
    trio.pump()
    answers = trio.propose(A, b"x")
    trio.replicas[A].turn()
    said: dict[str, list[str]] = {B: [], C: []}
    for _ in range(3):
        for follower, messages in said.items():
            trio.deliver(A, follower)
            messages += kinds(trio.deliver(follower, A))
    assert [type(answer) for answer in answers] == [Applied]
    assert trio.machines[B].commands == trio.machines[C].commands == [b"x"]
    assert said == {B: ["next_index"], C: ["next_index"]}

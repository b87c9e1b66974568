"""A running replica goes back to a snapshot of its machine, with its memory: it never starts, and may still lead."""

from pathlib import Path

import pytest

from groundwork.core.consensus import Applied
from groundwork.protos.raft.v1 import raft_pb2 as pb
from groundwork.raft.journal import Membership
from tests.sim.raft.test_random import quiet
from tests.sim.raft.trio import NAMES, A, B, C, Trio, trio

__all__ = ["quiet", "trio"]

FORGOTTEN = [b"forgotten %d" % number for number in range(5)]


def _set_back(trio: Trio, name: str, folder: Path, *, away: str = "", takes_s: float = 0.0) -> None:
    """A leads, and commits what `name` then forgets. Its twin, which has lived until the snapshot, takes its place."""
    twins = Trio(folder, **trio.limits)
    twins.elect(A)
    twins.pump()
    trio.now = twins.now
    trio.keep_time()
    trio.elect(A)
    trio.pump()
    if away:
        trio.crash(away)
    answers = trio.propose(A, *FORGOTTEN)
    trio.pump()
    assert [type(answer) for answer in answers] == [Applied] * len(FORGOTTEN)
    trio.crash(name)
    trio.pump(seconds=takes_s)
    twin = trio.replicas[name] = twins.replicas.pop(name)
    trio.machines[name], trio.disks[name] = twins.machines[name], twins.disks[name]
    twins.wires = trio.wires
    for other in set(NAMES) - {name}:
        twins.replicas.pop(other).close()
        twin.unlink(other)
        twin.core.heard(other)  # its clock went back, too
        if other in trio.replicas:
            twin.link(other)
            trio.replicas[other].link(name)


def _all_have(trio: Trio, commands: list[bytes]) -> None:
    trio.pump(seconds=10)
    assert {name: trio.machines[name].commands for name in NAMES} == dict.fromkeys(NAMES, commands)
    assert all(replica.journal.standing is Membership.JOINED for replica in trio.replicas.values())


def test_a_follower_has_no_vote_until_it_is_filled(trio: Trio, tmp_path: Path) -> None:
    """P1, P5: the leader knows it to hold what it has forgotten."""
    _set_back(trio, B, tmp_path / "twins")
    trio.replicas[A].core.send_entries()
    trio.replicas[A].turn()
    trio.deliver(A, B)
    assert trio.replicas[B].journal.standing is Membership.REJOINING
    _all_have(trio, FORGOTTEN)


@pytest.mark.parametrize("count", [2, 20])
def test_a_replaced_leader_keeps_nothing_that_it_took_since(trio: Trio, tmp_path: Path, count: int) -> None:
    """P1: those entries have the places and the term of others. It would apply them, and differ for good."""
    _set_back(trio, A, tmp_path / "twins", takes_s=5)
    trio.propose(A, *[b"taken since"] * count)
    trio.replicas[A].turn()
    _all_have(trio, FORGOTTEN)


@pytest.mark.parametrize("away", ["", C])
def test_a_leader_that_was_not_replaced_is_not_followed(trio: Trio, tmp_path: Path, away: str) -> None:
    """P1, P2, P5: its followers would acknowledge entries that they do not take, or end for its other history."""
    _set_back(trio, A, tmp_path / "twins", away=away)
    confirmed: list[bool] = []
    answers = trio.propose(A, b"taken since")
    trio.replicas[A].confirm(confirmed.append)
    trio.pump()
    assert not isinstance(answers[0], Applied)
    assert confirmed == [False]
    if away:
        trio.boot(away)
    _all_have(trio, FORGOTTEN)


def test_a_heartbeat_that_ends_a_term_is_no_sign_of_life(trio: Trio) -> None:
    """P5: those are handled between the parts of a turn. The new term would leave unsynced, and end the process."""
    leader, follower = trio.elect(A), trio.replicas[B]
    trio.propose(A, b"sent before the snapshot, and committed after it")
    trio.pump()
    term, last = leader.core.term, leader.journal.last_index
    told = pb.AppendEntries(term=term, commit_index=last - 1, prev_log_index=last, prev_log_term=term)
    follower.begin()
    wants_a_turn = follower.receive(A, [pb.Message(append_entries=told)])
    follower.finish()
    assert wants_a_turn
    follower.turn()
    assert follower.core.term == term + 1

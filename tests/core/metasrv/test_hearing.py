"""What a new leader knows of when each datanode was heard, and what it may hold against one (decision 0007).

Where a test says no more: replica B is elected at 2,000 (term 7), and dn-1 reached only A lately: B heard it last at 0.
"""

import pytest

from groundwork.core.heartbeat import Heartbeat
from metasrv.core import commands as c
from metasrv.core.leases import HeardNode, LeaseBook, Past
from metasrv.core.replicated.records import Config, NodeStatus
from tests.core.metasrv.world import World

REPLICAS = ("m1", "m2", "m3")
A_LED_UNTIL_1_200 = Past(term=7, led_ago_ms={"A": 800.0}, listening_ms=60_000.0)


def test_t21_what_a_new_leader_heard_as_a_follower_counts() -> None:
    """T21, T1: the node reaches this replica only. The leader before reports it as long silent, and is not believed."""
    book = LeaseBook("m2", REPLICAS)
    book.led_by("m1")
    book.heard(Heartbeat("dn-1", 7), 4_000.0)
    book.elected(5_000.0)
    book.reported("m1", [HeardNode("dn-1", 7, 9_000.0)], 5_500.0)
    book.reported("m3", [], 5_500.0)
    assert book.silence_ms("dn-1", 7, 5_500.0) == 1_500.0
    assert book.was_heard("dn-1", 7, 5_500.0)


def test_t2_a_suspect_needs_no_second_lease_under_a_leader_that_remembers_nothing() -> None:
    """T2: Suspect is committed, then all memory is gone. The next leader fails it over as soon as it may judge."""
    world = World(config=Config(settle_ms=10_000_000))
    for n, place in enumerate(("site-1/zone-a", "site-1/zone-b", "site-2/zone-a")):
        world.add(f"dn-{n + 1}", place)
    world.run(600)
    world.create_table("cpu", 3)
    world.run(300)
    agent = world.agents["dn-1"]
    agent.running = False
    world.propose(c.Suspect(node_id="dn-1", incarnation=agent.incarnation, silent_ms=3_000))
    world.kill_leader()
    world.books = {name: LeaseBook(name, world.replica_ids) for name in world.replica_ids}
    world.elect("metasrv-2")
    elected_ms = world.now_ms
    lost = c.Failover.__name__
    while lost not in [kind for at, kind in world.times if at > elected_ms]:
        assert world.now_ms - elected_ms < 1_500, "a second lease was waited for"
        world.run(100)
    assert world.machine.state.nodes["dn-1"].status is NodeStatus.LOST
    world.run(200)
    assert world.all_serve()


def test_t21_a_relayed_beat_counts_from_when_the_follower_heard_it() -> None:
    """T21: the leader hears a node through a follower only; the age on the way is counted, and it is alive."""
    book = LeaseBook("m1", REPLICAS)
    book.elected(1_000.0)
    book.heard(Heartbeat("dn-1", 7), 5_000.0, age_ms=400.0)
    assert book.silence_ms("dn-1", 7, 5_000.0) == 400.0
    assert book.was_heard("dn-1", 7, 5_000.0)


def book_of_a_new_leader(past: Past = A_LED_UNTIL_1_200, replicas: str = "ABC") -> LeaseBook:
    """B's memory at its election; nobody has reported."""
    book = LeaseBook("B", replicas)
    book.heard(Heartbeat("dn-1", 5), 0.0)
    book.tick(0.0, Config())
    book.elected(2_000.0, past)
    return book


def silence_ms(book: LeaseBook) -> float:
    """Of dn-1, at 2,100."""
    return book.silence_ms("dn-1", 5, 2_100.0)


def test_a_leader_that_went_on_remembers_what_it_granted() -> None:
    """P5: A only lost its leadership: all reported, and silence is counted from the last beat."""
    book = book_of_a_new_leader()
    for replica in ("A", "C"):
        book.reported(replica, [HeardNode("dn-2", 6, 10.0)], 2_000.0, A_LED_UNTIL_1_200)
    assert silence_ms(book) == 2_100.0


def test_a_dead_leader_granted_nothing_after_its_followers_last_heard_it() -> None:
    """P5, T1: A is dead; a grant of it needed B or C, and C heard it last, at 1,500."""
    book = book_of_a_new_leader()
    book.reported("C", [], 2_000.0, Past(7, {"A": 500.0}, 60_000.0))
    assert silence_ms(book) == 600.0


def test_where_a_quorum_without_a_witness_is_possible_the_election_counts() -> None:
    """Neither A nor C reports: C may have helped A to grant until B was elected."""
    assert silence_ms(book_of_a_new_leader()) == 100.0


@pytest.mark.parametrize(
    "past", [Past(6, {"A": 500.0}, 60_000.0), Past(7, {}, 300.0)], ids=["of an older term", "restarted"]
)
def test_who_cannot_vouch(past: Past) -> None:
    """C may still answer A (it does not know B's term), or has forgotten when it did (it restarted)."""
    book = book_of_a_new_leader()
    book.reported("C", [], 2_000.0, past)
    assert silence_ms(book) == 100.0


def test_a_leader_that_restarted_has_forgotten_what_it_granted() -> None:
    """T23: A restarted and says nothing of its grants: what its followers heard counts."""
    book = book_of_a_new_leader()
    book.reported("A", [], 2_000.0, Past(7, {}, 300.0))
    assert silence_ms(book) == 100.0, "C may have helped it to grant"
    book.reported("C", [], 2_000.0, A_LED_UNTIL_1_200)
    assert silence_ms(book) == 900.0


def test_this_leader_may_itself_have_forgotten_what_it_granted() -> None:
    """T23: B led before, restarted and was elected again: the others heard it lead until 1,400."""
    book = book_of_a_new_leader(Past(7, {}, 300.0))
    book.reported("A", [], 2_000.0, Past(7, {"B": 700.0}, 60_000.0))
    assert silence_ms(book) == 100.0
    book.reported("C", [], 2_000.0, Past(7, {"B": 600.0}, 60_000.0))
    assert silence_ms(book) == 700.0


def test_t2_leaders_that_take_turns_while_a_replica_is_dead() -> None:
    """T2: A is dead for long; B and C lead in turns. No floor moves with their turns: their own hearing tells all."""
    book = book_of_a_new_leader(Past(7, {"A": 30_000.0, "C": 1.0}, 60_000.0))
    book.reported("C", [], 2_000.0, Past(7, {"A": 30_000.0, "B": 1.0}, 60_000.0))
    assert silence_ms(book) == 2_100.0


def test_of_five_replicas_two_that_are_silent_are_no_quorum() -> None:
    """A and D are silent: any quorum of A's had B, C or E in it, which heard A last at 1,700."""
    book = book_of_a_new_leader(replicas="ABCDE")
    book.reported("C", [], 2_000.0, Past(7, {"A": 300.0}, 60_000.0))
    assert silence_ms(book) == 100.0, "A, D and E may have been one"
    book.reported("E", [], 2_000.0, Past(7, {"A": 700.0}, 60_000.0))
    assert silence_ms(book) == 400.0


def test_a_new_leader_says_when_a_suspect_was_heard_and_not_since_when_it_leads() -> None:
    """Its silence is shorter: the dead leader may have granted it a lease for as long as it led."""
    world = World(config=Config(settle_ms=10_000_000))
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    agent = world.agents["dn-1"]
    agent.running = False
    world.run(1_000)
    world.propose(c.Suspect(node_id="dn-1", incarnation=agent.incarnation, silent_ms=3_000))
    world.kill_leader()
    world.elect("metasrv-2")
    world.run(1_100)
    (said,) = [event.sentence for event in world.machine.state.audit if "ms ago" in event.sentence]
    assert int(said.partition("heard ")[2].partition(" ms")[0].replace(",", "")) >= 2_000, said

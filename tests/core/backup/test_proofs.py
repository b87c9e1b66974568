"""What counts as a proof, and what its page says."""

from msgspec.structs import replace

from groundwork.protos.metasrv.v1.admin_pb2 import Node, Replica, StatusReply
from groundwork.protos.sitestore.v1 import sitestore_pb2
from groundwork.runtime.clock import SystemClock
from metactl.losses import everybody, too_few_left
from metasrv.core.sites import without_room
from metasrv_backup.core.documents import Losses, Proof, ProvenTable, SiteLoss
from metasrv_backup.core.pages import page


def _losses(compared: int) -> Losses:
    loss = SiteLoss("site-1", ("1.0", "1.1"), compared, rows=10, logged=0, without="", wrong=())
    return Losses("c", 0, 0, (loss,))


def test_a_region_that_was_compared_with_nothing_is_not_proven() -> None:
    """Its owner did not answer: all may be well, and nobody knows."""
    assert _losses(compared=2).wrong == ()
    assert _losses(compared=1).wrong == (
        "without site-1, 1 of its regions could not be compared with what their owners have",
    )


def test_a_page_says_what_was_found() -> None:
    """When, how long it took, what would have been lost, and each thing that is wrong; a table's name is only text."""
    proof = Proof(3, "c", 1_000, 90_000, 7_400, 85_000, (ProvenTable("<b>", 2, 2, 400_000),), ())
    text = page(proof).decode()
    for words in (
        "Backup 3",
        "as it has to be",
        "1970-01-01 00:01:30 UTC",
        "7.4 s",
        "in the last 5.0 s",
        "400,000",
        "&lt;b&gt;",
    ):
        assert words in text, words
    text = page(replace(proof, wrong=("cpu, partition 1: 3 rows",))).decode()
    assert "as it has to be" not in text and "cpu, partition 1: 3 rows" in text
    assert "site-1" in page(_losses(compared=2)).decode()


def test_all_data_is_there_and_nobody_serves_it() -> None:
    """A replica of metasrv and a store are away in site 3: without site 1, one of three of each would be left."""
    sites = (1, 2, 3)
    status = StatusReply(replicas=[Replica(locality=f"site-{n}/a", reachable=n < 3) for n in sites])
    stores = {f"s{n}": sitestore_pb2.StatusReply() if n < 3 else None for n in sites}
    found = list(too_few_left(status, stores, "site-1", "s1"))
    assert [text.partition(" would")[0] for text in found] == ["1 of 3 replicas of metasrv", "1 of 3 stores"]
    assert not list(too_few_left(status, stores, "site-3", "s3"))
    assert not list(too_few_left(status, {}, "site-3", ""))


def test_the_loss_of_a_site_with_two_of_three_replicas_is_not_borne() -> None:
    """The proof passed, since all of them were ready. With etcd the third one is enough."""
    status = StatusReply(replicas=[Replica(locality=f"site-{n}/a", reachable=True) for n in (1, 1, 2)])
    assert [bool(list(too_few_left(status, {}, f"site-{n}", ""))) for n in (1, 2)] == [True, False]
    status.in_etcd = True
    assert not list(too_few_left(status, {}, "site-1", ""))


def test_a_datanode_that_is_off_under_a_pause_has_no_room() -> None:
    """It stays up. The proof said that it would take over the regions of the only other site."""
    nodes = [Node(locality=f"site-{n}/a", status="up", regions=4 * n - 4, capacity_regions=9) for n in (1, 2)]
    status = StatusReply(leader_id="m-1", lease_ms=3_000, nodes=nodes)
    assert without_room(status, "site-2") == 0
    status.nodes[0].silent_ms = 60_000
    assert without_room(status, "site-2") == 4


def test_a_replica_without_a_vote_is_not_left() -> None:
    """It answers, but its disk is new: without site 1, the one in site 2 would be alone."""
    status = StatusReply(replicas=[Replica(locality=f"site-{n}/a", reachable=True) for n in (1, 2, 3)])
    status.replicas[2].waits_for = "its disk was lost"
    assert [bool(list(too_few_left(status, {}, f"site-{n}", ""))) for n in (1, 2, 3)] == [True, True, False]


async def test_a_replica_that_is_not_ready_for_a_moment_is_asked_again() -> None:
    """A follower hears of a new leader a moment late. No proof fails for that."""
    answers = (StatusReply(replicas=[Replica(reachable=True, waits_for=why)]) for why in ("it hears no leader", ""))
    found, _ = await everybody(lambda: next(answers), dict, SystemClock())
    assert [replica.waits_for for replica in found.replicas] == [""]


async def test_who_is_busy_is_asked_again() -> None:
    """Each answer comes too late now and then: whoever gave one is there, and no site counts as lost for another."""
    sites, asked = (1, 2, 3), 0

    def status() -> StatusReply:
        nonlocal asked
        asked += 1
        silent = asked % 3 + 1
        return StatusReply(
            replicas=[Replica(node_id=f"m-{n}", locality=f"site-{n}/a", reachable=n != silent) for n in sites]
        )

    def stores() -> dict[str, sitestore_pb2.StatusReply | None]:
        return {f"s{n}": sitestore_pb2.StatusReply() if asked % 3 == n - 1 else None for n in sites}

    found, there = await everybody(status, stores, SystemClock())
    assert [replica.reachable for replica in found.replicas] == [True] * 3
    assert None not in there.values() and asked == 3
    for site in sites:
        assert not list(too_few_left(found, there, f"site-{site}", f"s{site}"))

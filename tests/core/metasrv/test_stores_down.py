"""What an operator reads while the stores have no leader. He decides by it which disks he gives up."""

import pytest

from groundwork.protos.metasrv.v1.admin_pb2 import Node, Replica
from groundwork.protos.metasrv.v1.admin_pb2 import StatusReply as Cluster
from groundwork.protos.sitestore.v1.sitestore_pb2 import StatusReply
from metasrv.core.stores import explained, summary, told

WELL = {f"s{n}": StatusReply(node_id=f"store-{n}") for n in (1, 2, 3)}
CURE = "beside it, bring one back or end its drain, or start a new one"
NO_OTHER = "no other site may be lost now: "


def _waiting(number: int, witness: bool = False, lacking: int = 0) -> StatusReply:
    return StatusReply(node_id=f"store-{number}", waits_for="it hears no leader", witness=witness, lacking=lacking)


def test_p1_the_disk_of_a_store_that_is_away_is_to_be_kept() -> None:
    """P1: the other one with data was empty, and nothing said that the last copy was on that disk."""
    assert told({"s1": None, "s2": _waiting(2), "s3": _waiting(3, witness=True)}).endswith("may have the only copy")


def test_the_command_that_is_named_is_one_that_works() -> None:
    """`metactl begin-again` refuses on a witness, and while metasrv is well."""
    assert "begin-again" not in told({"s1": None, "s2": None, "s3": _waiting(3, witness=True)})
    assert "`sitestore begin-again --help`" in told({f"s{n}": _waiting(n) for n in (1, 2, 3)})


def test_the_last_store_is_not_said_to_lack_what_it_has_not_looked_for() -> None:
    """It had everything, and seemed to have lost nearly all."""
    found = {"s1": None, "s2": _waiting(2, lacking=552), "s3": None}
    assert "552" not in " ".join([told(found), *explained("store-2", found)])


def test_no_site_may_be_lost_while_a_replica_of_metasrv_has_no_vote() -> None:
    """Whoever restarts one host after the other goes by that sentence. A store may be back long before its metasrv."""
    well, away = Replica(node_id="metasrv-1", reachable=True), Replica(node_id="metasrv-3")
    copies = Replica(node_id="metasrv-3", reachable=True, waits_for="its disk was lost")
    assert told(WELL, Cluster(replicas=[well])) == told(WELL)
    assert summary(WELL, Cluster(replicas=[well, away])).startswith(f"{NO_OTHER}metasrv-3 does not answer")
    assert NO_OTHER in explained("store-2", WELL, Cluster(replicas=[well, away]))[-1]
    away.cut_from, away.up_s = "metasrv-1", 60
    assert summary(WELL, Cluster(replicas=[well, away])).startswith(f"{NO_OTHER}metasrv-1 does not reach metasrv-3")
    assert told(WELL, Cluster(replicas=[well, copies])) == f"{NO_OTHER}metasrv-3: its disk was lost"


@pytest.mark.parametrize(
    ("statuses", "said"),
    [
        (("up", "up"), "any one site may be lost: every object is in all three"),
        (("released", "up"), f"{NO_OTHER}dn-2 is the only datanode that can have regions ({CURE})"),
        (("lost", "lost"), f"{NO_OTHER}no datanode can have regions"),
    ],
)
def test_no_site_may_be_lost_while_its_regions_have_nowhere_to_go(statuses: tuple[str, str], said: str) -> None:
    """A datanode did not come back from an upgrade. The operator was told to go on, and stopped the last one."""
    nodes = [Node(node_id=f"dn-{n}", locality=f"site-{n}/a", status=one) for n, one in enumerate(statuses, 1)]
    assert told(WELL, Cluster(replicas=[Replica(reachable=True)] * 3, nodes=nodes)) == said

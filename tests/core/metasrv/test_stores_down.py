"""What an operator reads while the stores have no leader. He decides by it which disks he gives up."""

from groundwork.protos.sitestore.v1.sitestore_pb2 import StatusReply
from metasrv.core.stores import explained, told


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

"""`metactl doctor` holds the stores to the release of all others."""

from groundwork.protos.metasrv.v1 import admin_pb2
from metasrv.core.findings import findings


def test_a_store_that_an_upgrade_left_out_is_found() -> None:
    """All three ran the old release, and there was nothing to mend. Those of 0.5 do not tell theirs."""
    status = admin_pb2.StatusReply(replicas=[{"node_id": "metasrv-1", "reachable": True, "release": "0.7.0"}])
    found = findings(status, None, {}, 0, {"store-1": "0.7.0", "store-2": "0.6.0", "store-3": ""})
    assert "the upgrade to 0.7.0 is not over: store-2 runs 0.6.0, store-3 runs 0.5.0, " in found[-1].what

"""A sitestore.toml differs from those of the other sites: who ends for that, and what the log says."""

from pathlib import Path

import pytest
from structlog.testing import capture_logs

from groundwork.core.errors import ForeignCluster
from groundwork.protos.sitestore.v1.sitestore_pb2 import Away, StatusReply
from sitestore.config import SitestoreConfig
from sitestore.differences import SILENT_MS, Differences

MINE = StatusReply(node_id="store-1", cluster_id="a", witness_id="")


def _differences(folder: Path) -> Differences:
    return Differences(SitestoreConfig("a", "store-1", str(folder), "s1:1", "s1:2", {}))


def _answers(*cluster_ids: str, witness_id: str = "") -> dict[str, StatusReply]:
    return {
        f"store-{n}": StatusReply(node_id=f"store-{n}", cluster_id=cluster_id, witness_id=witness_id)
        for n, cluster_id in enumerate(cluster_ids, 2)
    }


def test_only_both_others_end_a_store_and_only_a_new_one(tmp_path: Path) -> None:
    """One stranger is not believed, even at two addresses. Nor are two that differ, or of another generation only."""
    differences, twice = _differences(tmp_path), dict.fromkeys(("store-2", "store-3"), _answers("b")["store-2"])
    for answers in (_answers("b"), _answers("b", "a"), _answers("b", "c"), _answers("a.2", "a.2"), twice):
        differences.look(MINE, answers)
    with pytest.raises(ForeignCluster, match="both others in `peers` are of cluster b, and this file says a"):
        differences.look(MINE, _answers("b", "b.2"))
    (tmp_path / "a-body").touch()
    differences.look(MINE, _answers("b", "b"))


def test_another_witness_is_one_line_and_ends_nobody(tmp_path: Path) -> None:
    """It may be a change that has not reached the other files yet, also where the folder is new."""
    differences = _differences(tmp_path)
    with capture_logs() as said:
        differences.look(MINE, _answers("b", witness_id="store-3"))
        differences.look(MINE, _answers("a", "a"))
        assert not said
        for answers in (_answers("a", "a", witness_id="store-3"), {}, _answers("a", witness_id="store-3")):
            differences.look(MINE, answers)
    [line] = said
    assert line["named"] == {"store-1": "none", "store-2": "store-3", "store-3": "store-3"}
    assert "make `witness` the same in all three" in line["means"]


def test_an_address_where_nobody_answers_is_one_line(tmp_path: Path) -> None:
    """Nothing was logged, since it may be a site that is away. Raft tells of a stranger that answers there."""
    differences = _differences(tmp_path)
    with capture_logs() as said:
        for ms in (SILENT_MS - 1, SILENT_MS, 2 * SILENT_MS):
            away = [Away(node_id=f"store-{n}", address=f"s{n}:1", ms=ms) for n in (2, 3)]
            differences.look(StatusReply(node_id="store-1", cluster_id="a", away=away), _answers("b"))
            assert len(said) == (ms >= SILENT_MS)
    assert (said[0]["event"], said[0]["address"]) == ("store_not_reached", "s3:1")

"""A folder of another generation is refused, with advice that gives up no state."""

from pathlib import Path

import pytest

from groundwork.core.errors import ForeignCluster
from groundwork.raft.again import begin_with, group_id
from groundwork.raft.config import RaftConfig
from groundwork.raft.storage import open_storage
from groundwork.runtime.disk import Disk

CLUSTER, PEERS = "c" * 32, {"metasrv-1": "127.0.0.1:1"}


@pytest.mark.parametrize("file", ["journal", "snapshot"])
@pytest.mark.parametrize(
    ("held", "told", "advice"),
    [
        (1, group_id(CLUSTER, 2), "only copy.*meta import.*`generation = 1`.*move data_dir aside"),
        (9, group_id(CLUSTER, 10), "only copy.*meta import.*`generation = 9`.*move data_dir aside"),
        (2, CLUSTER, "came back and work in generation 1.*Otherwise keep the folder, and write `generation = 2`"),
        (1, group_id("d" * 32, 2), "Correct data_dir, node_id or cluster_id$"),
    ],
)
def test_the_refusal_says_what_to_do(tmp_path: Path, file: str, held: int, told: str, advice: str) -> None:
    """Whichever file is read first. The folder stays as it is, also with --rejoin."""
    begin_with(RaftConfig(group_id(CLUSTER, held), "metasrv-1", PEERS, tmp_path), 2, iter([b"state"]))
    if file == "journal":
        (tmp_path / "snapshot").unlink()
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    with pytest.raises(ForeignCluster, match=f"{file} belongs to .*{advice}"):
        open_storage(RaftConfig(told, "metasrv-1", PEERS, tmp_path, rejoin=True), Disk())
    assert {path: path.read_bytes() for path in before} == before

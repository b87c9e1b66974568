"""A folder in which a store or a replica has never taken part is no cluster's yet. Any other one is never given up."""

from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from groundwork.core.errors import BadInput
from groundwork.raft import RaftConfig
from groundwork.raft.journal import Membership
from groundwork.raft.storage import Storage, open_storage
from groundwork.raft.unused import clear_unused
from groundwork.runtime.disk import Disk
from metasrv.api.folder import DataFolder

RIGHT, MISTYPED = "a" * 32, "b" * 32
USES: dict[str, Callable[[Storage, Path], object]] = {
    "a vote": lambda storage, _: storage.journal.setCurrentTerm(1, "n2"),
    "an entry": lambda storage, _: storage.journal.add(b"\x01", 2, 0),
    "a leader was heard": lambda storage, _: storage.journal.set_standing(Membership.REJOINING),
    "a body": lambda _, path: (path / "bodies" / "00000000").touch(),
    "a disk that is away": lambda _, path: (path / "bodies" / "large").symlink_to(path / "nowhere"),
    "a damaged journal": lambda _, path: (path / "raft" / "journal").write_bytes(b""),
}


def _start(path: Path, cluster_id: str, use: Callable[[Storage, Path], object] = lambda *_: None) -> DataFolder:
    with closing(DataFolder(path, cluster_id, "n1")) as folder:
        folder.open(clear_unused)
        (path / "bodies").mkdir(exist_ok=True)
        with closing(open_storage(RaftConfig(cluster_id, "n1", {"n1": "a:1"}, path / "raft"), Disk())) as storage:
            folder.keep_peers(1, ["n1"])
            use(storage, path)
            storage.journal.sync()
    return folder


def _files(path: Path) -> dict[str, bytes]:
    return {str(file.relative_to(path)): file.read_bytes() for file in path.rglob("*") if file.is_file()}


def test_the_corrected_id_takes_the_folder(tmp_path: Path) -> None:
    """It is then as if there had been no typo, however often the process was started with it."""
    for cluster_id in (MISTYPED, MISTYPED, RIGHT):
        _start(tmp_path / "corrected", cluster_id)
    _start(tmp_path / "right", RIGHT)
    assert _files(tmp_path / "corrected") == _files(tmp_path / "right")


def test_a_refused_start_leaves_no_journal(tmp_path: Path) -> None:
    """A replica may learn only after its start that the object store is another cluster's."""
    _start(tmp_path, MISTYPED).forget()
    assert _files(tmp_path) == {"lock": b""}


@pytest.mark.parametrize("use", USES)
def test_p1_a_used_folder_is_not_given_up(tmp_path: Path, use: str) -> None:
    """P1: it may have promised something, or have the last copy. Nothing in it is changed."""
    first = _start(tmp_path, RIGHT, USES[use])
    before = _files(tmp_path)
    first.forget()
    with pytest.raises(BadInput, match=f"belongs to cluster_id {RIGHT}"):
        _start(tmp_path, MISTYPED)
    assert _files(tmp_path) == before and "identity.json" in before

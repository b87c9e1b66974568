"""The data folder of a store or of a replica that has never taken part, as after a start with a mistyped `cluster_id`.

It has neither voted nor heard a leader, and holds no data. So it is as good as an empty one, and no cluster's yet.
Any file that such a start does not write makes it a used one: that may be the last copy of something.
"""

from pathlib import Path

from groundwork.core.errors import ForeignCluster
from groundwork.raft import frames, journal_header
from groundwork.raft.journal import Journal
from groundwork.runtime.disk import Disk, exists

_OF_THE_FOLDER = ("lock", "identity.json")
_OF_A_START = ("raft/journal", "raft/lock", "peers.json")
_NEW_BYTES_MAX = 4_096


def is_unused(data_dir: Path) -> bool:
    """Whether it has only what a first start writes. This only reads, so its process may run."""
    known = {data_dir / name for name in (*_OF_THE_FOLDER, *_OF_A_START)}
    if any(path.is_symlink() or not (path in known or path.is_dir()) for path in data_dir.rglob("*")):
        return False
    journal = data_dir / "raft" / "journal"
    return not exists(journal) or _is_new(journal)


def clear_unused(data_dir: Path) -> bool:
    """Delete the log of a folder that is unused, and say whether it is. The caller holds its lock."""
    if not is_unused(data_dir):
        return False
    for name in _OF_A_START:
        (data_dir / name).unlink(missing_ok=True)
    if exists(data_dir / "raft"):
        Disk().sync_folder(data_dir / "raft")  # else a power cut could bring it back, into the folder of another id
    return True


def odd_one_out(both: str) -> ForeignCluster:
    """What ends a process whose folder is unused, where both others are of one other cluster. `both` says which."""
    return ForeignCluster(
        f"cluster_id: both others in `peers` {both}. This process has never taken part, so it ends: "
        "make cluster_id the same in all three files, or correct `peers`"
    )


def _is_new(path: Path) -> bool:
    """Whether the journal is, byte for byte, as it was created."""
    with path.open("rb") as file:
        data = file.read(_NEW_BYTES_MAX)
    new = journal_header.of(data)
    for body in Journal(path, "", "", Disk()).rewritten():
        new += frames.frame(body, len(new))
    return data == new

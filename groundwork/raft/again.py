"""Beginning with a state: that of the one replica that is left, or of a standalone.

All that the one that is left has counts as committed, in a new generation. That is a part of the replicas' common id,
which keeps the lost ones out, should they come back: they may have acknowledged what this one never got.

Two replicas, or two copies of one, may each be taken for the last one. Their generations have one number, and other
entries under the same terms, which Raft would take for the same. So each folder names its origin, and replicas of two
origins stay apart.
"""

import shutil
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Protocol

from groundwork.core.errors import BadInput
from groundwork.raft.config import RaftConfig
from groundwork.raft.core import COMMAND
from groundwork.raft.history import GROWN, HISTORY
from groundwork.raft.journal import DiskFull, Journal, Membership
from groundwork.raft.snapshot import SnapshotWriter, slices
from groundwork.raft.storage import ORIGIN, Storage, new_origin, open_storage
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.disk import Disk, exists, make_folder, sync_folder

_ANSWER_S = 2.0  # of the way there: a process that listens need not do anything for it
_WRITE_S = 60.0
_FIRST_TERM = 1


class Configured(Protocol):
    """What the configuration files of metasrv and sitestore both say."""

    @property
    def cluster_id(self) -> str: ...
    @property
    def generation(self) -> int: ...
    @property
    def node_id(self) -> str: ...
    @property
    def data_dir(self) -> str: ...
    @property
    def peers(self) -> Mapping[str, str]: ...
    @property
    def tls(self) -> TlsConfig | None: ...


def group_id(cluster_id: str, generation: int) -> str:
    """What the replicas of one generation call themselves: to those of another one they are strangers."""
    return cluster_id if generation == 1 else f"{cluster_id}.{generation}"


class NextGeneration:
    """The generation that comes after a replica's own, made of what this one has. Its process must have ended.

    `incomplete`: also where it has no vote, since it lacks what the others had.
    """

    def __init__(self, config: Configured, incomplete: bool = False) -> None:
        self._usable = (Membership.JOINED, Membership.REJOINING) if incomplete else (Membership.JOINED,)
        self.number = config.generation + 1  # a higher one may be set before prepare()
        data_dir = Path(config.data_dir)
        self.others = [name for name in sorted(config.peers) if name != config.node_id]
        self._config = config
        self._mine, self._before = data_dir / "raft", data_dir / f"raft.{config.generation}"

    @property
    def folder(self) -> Path:
        """Where the folders of the three replicas are prepared."""
        return Path(self._config.data_dir) / f"generation-{self.number}"

    @property
    def has_begun(self) -> bool:
        """Whether begin() was here, and perhaps interrupted."""
        return exists(self._before)

    def state(self) -> tuple[list[bytes], list[bytes]]:
        """What this replica has: the slices of its snapshot, and the commands behind it. Raises BadInput, Damaged."""
        with self._opened() as storage:
            covered = 0 if storage.snapshot is None else storage.snapshot.index
            kept = [] if storage.snapshot is None else list(slices(storage.snapshot_path))
            return kept, storage.journal.commands(above=covered)

    def check_alone(self) -> None:
        """Raises BadInput where another replica answers. Call it after a question, too: that may take long."""
        for name in () if self.has_begun else self.others:
            if _answers(self._config.peers[name]):
                raise BadInput(
                    "peers",
                    f"{name} answers: two of three are enough, so start this one instead. "
                    f"But if {name} is a new host with an empty disk, stop it and type this again",
                )

    def prepare(self, first: Sequence[bytes] = ()) -> None:
        """Write a folder for each of the three replicas, and change nothing else. Raises BadInput, Damaged.

        `first` are the first commands of the new generation.
        """
        if self.has_begun:
            return
        config = self._config
        self.check_alone()
        shutil.rmtree(self.folder, ignore_errors=True)  # of an attempt that broke off
        with self._opened() as storage:
            try:
                _write(storage, first, group_id(config.cluster_id, self.number), self.folder, config)
            except (DiskFull, OSError) as error:
                raise BadInput(
                    "data_dir",
                    f"cannot write {self.folder}, which takes three times the room of {self._mine} ({error}): "
                    "make room there, and type the same again",
                ) from error

    def begin(self) -> None:
        """Have this replica go on with what was prepared. What it had stays beside it. Once more does no harm."""
        prepared = self.folder / self._config.node_id
        if not self.has_begun:
            self._mine.rename(self._before)
        sync_folder(self._mine.parent)
        if not exists(self._mine):
            (prepared / "raft").rename(self._mine)
        sync_folder(self._mine.parent)
        if exists(prepared):
            sync_folder(prepared)

    @contextmanager
    def _opened(self) -> Iterator[Storage]:
        config, mine = self._config, self._before if self.has_begun else self._mine
        if not exists(mine / "journal"):
            raise BadInput("data_dir", f"{mine} holds no log to begin again from")
        group = group_id(config.cluster_id, config.generation)
        storage = open_storage(RaftConfig(group, config.node_id, dict(config.peers), mine), Disk())
        try:
            if storage.journal.standing not in self._usable:
                raise BadInput(
                    "data_dir",
                    f"{mine} is an older copy, or was still being filled by the others: it lacks what they had. Use a "
                    "host that has all. Where there is none but a witness, `--incomplete` takes what is here",
                )
            if storage.journal.last_index <= 1:
                raise BadInput("data_dir", f"{mine} has got nothing yet: use another host, or restore a backup")
            yield storage
        finally:
            storage.close()


def check_not_interrupted(config: Configured) -> None:
    """Before a start, which takes a replica without a log for a new one. Raises BadInput where begin() broke off."""
    data_dir, generation = Path(config.data_dir), config.generation
    traces = (f"raft.{generation}", f"generation-{generation}/{config.node_id}/raft")  # as of the old one, or the new
    if not exists(data_dir / "raft") and any(exists(data_dir / trace) for trace in traces):
        raise BadInput(
            "data_dir",
            f"`begin-again` was interrupted here, and {data_dir} may have the only copy of its state. Keep that "
            "folder, and type the same again, with the `generation` that the configuration had then",
        )


def begin_again(
    config: Configured, generation: int, first: Sequence[bytes] = (), take: Callable[[], None] = lambda: None,
    lowest: int = 0, incomplete: bool = False, ask: Callable[[], None] = lambda: None,
) -> str:  # fmt: skip
    """Begin a generation from what this replica has; what is left to do, for people.

    Its process must have ended. `first` are the first commands of the new generation. `ask` and then `take` are called
    when nothing speaks against it, and may still raise. Generations below `lowest` are left out. Raises BadInput and
    Damaged, and then the replica is as it was.
    """
    following = NextGeneration(config, incomplete)
    following.number = max(following.number, lowest)
    if generation != following.number:
        raise BadInput("--generation", f"this one is {config.generation}, so the next is {following.number}")
    following.prepare(first)
    ask()
    following.check_alone()
    take()
    following.begin()
    copies = " and ".join(
        f"{following.folder / name} to the empty data_dir of the new {name}" for name in following.others
    )
    return f"Copy {copies}. Write `generation = {generation}` into the configuration of all three, and start them."


def _answers(address: str) -> bool:
    """Whether a process listens there. It may be busy, or hang, and go on later: its kernel takes the connection."""
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host.strip("[]"), int(port)), _ANSWER_S).close()
    except OSError:
        return False
    return True


def _write(storage: Storage, first: Sequence[bytes], group: str, folder: Path, config: Configured) -> None:
    """Write the folder of each replica of the new generation. What is in `storage` stays as it is."""
    journal, disk = storage.journal, storage.disk
    for command in first:  # in memory only: the old file stays as it is
        journal.add(bytes((COMMAND,)) + command, journal.last_index + 1, journal.getCurrentTerm())
    origin = new_origin(config.node_id)
    for node_id in config.peers:
        place = folder / node_id / "raft"
        make_folder(place)
        disk.put(place / ORIGIN, origin.encode())
        if exists(history := storage.snapshot_path.with_name(HISTORY)):
            disk.put(place / HISTORY, history.read_bytes())
        if storage.snapshot is not None:
            index, term, state = storage.snapshot.index, storage.snapshot.term, slices(storage.snapshot_path)
            writer = SnapshotWriter(place / "snapshot", group, index, term, state, disk)
            while not writer.step(_WRITE_S):
                pass
        journal.copy(place / "journal", group, node_id)


def begin_with(config: RaftConfig, index: int, state: Iterator[bytes]) -> None:
    """Write the folder of a replica of a new cluster, all of which begin with this state, as of the entry `index`."""
    disk = Disk()
    make_folder(config.data_dir)
    disk.put(config.data_dir / HISTORY, GROWN)
    writer = SnapshotWriter(config.data_dir / "snapshot", config.cluster_id, index, _FIRST_TERM, state, disk)
    while not writer.step(_WRITE_S):
        pass
    journal = Journal.create(config.data_dir / "journal", config.cluster_id, config.node_id, Membership.JOINED, disk)
    journal.setCurrentTerm(_FIRST_TERM, None)
    journal.reset(index, _FIRST_TERM)
    journal.sync()
    journal.close()

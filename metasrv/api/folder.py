"""The data folder of a replica."""

from collections.abc import Iterable
from pathlib import Path

import msgspec

from groundwork.core.errors import BadInput
from groundwork.raft.unused import clear_unused
from groundwork.runtime.disk import exists
from groundwork.runtime.folder import VERSION, WRITE_ANEW, FolderOwner, LockedFolder

FORMAT = "metasrv-folder"
PEERS = "peers.json"


class Peers(msgspec.Struct, frozen=True):
    """The replicas among which the log of a generation was kept."""

    generation: int
    names: tuple[str, ...]


class DataFolder(LockedFolder):
    """See groundwork.runtime.folder."""

    def __init__(self, path: Path, cluster_id: str, node_id: str) -> None:
        mine = FolderOwner(FORMAT, VERSION, cluster_id, node_id)
        super().__init__(path, "identity.json", mine, WRITE_ANEW)

    def check_peers(self, generation: int, names: Iterable[str]) -> None:
        """Raises BadInput where the names differ from those written down: there could be two majorities."""
        path, now = self.path / PEERS, Peers(generation, tuple(sorted(names)))
        held = self.read(path, Peers) if exists(self.path / "raft" / "journal") else None
        if held is not None and held.generation == generation and held != now:
            raise BadInput(
                "peers",
                f"this replica has kept its log among {', '.join(held.names)}, and with others there could be two"
                " leaders: name those again. If two of three are lost for good, see `metactl begin-again --help`. If"
                " the names were a mistake at its first start, this folder may have the only metadata: take a backup"
                " if the cluster has tables, and only then move the folder aside",
            )

    def keep_peers(self, generation: int, names: Iterable[str]) -> None:
        """Write them down. Call it once the journal is open, which shows that the generation is the right one."""
        path, now = self.path / PEERS, Peers(generation, tuple(sorted(names)))
        if self.read(path, Peers) != now:
            self.write(path, now)

    def forget(self) -> None:
        """As in general, unless it has a log that was used."""
        if not exists(self.path / "raft") or (self.made_now and clear_unused(self.path)):
            super().forget()

"""Two of three sites are lost for good: the store and the metasrv of the third begin again from what they have.

They do so together. Both say what speaks against it before either changes anything.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager
from pathlib import Path

from groundwork.core.errors import BadInput
from groundwork.raft.again import Configured, NextGeneration
from groundwork.runtime.accounts import Owner
from groundwork.runtime.disk import Disk, exists, make_folder
from groundwork.runtime.folder import LockedFolder
from metasrv import again as of_metasrv
from metasrv.api.folder import DataFolder
from metasrv.config import load as load_metasrv
from sitestore import again as of_stores
from sitestore.config import data_folder
from sitestore.config import load as load_store

OF_A_STANDALONE = "Where a standalone uses the stores, `sitestore begin-again` is the command"


class _Last:
    """A store, or a replica of metasrv, whose group has lost the two others."""

    def __init__(self, config: Configured, data: LockedFolder, incomplete: bool) -> None:
        self.generation = NextGeneration(config, incomplete)
        self._config, self._data = config, data

    @contextmanager
    def locked(self) -> Iterator[None]:
        """While its process does not run. Raises BadInput."""
        if not exists(self._data.path):
            raise BadInput(
                "data_dir", f"there is no {self._data.path}: type this on the host that is left. {OF_A_STANDALONE}"
            )
        with self.as_its_account():
            self._data.open()
        with closing(self._data):
            yield

    def as_its_account(self) -> AbstractContextManager[None]:
        """What root writes there the service could not read."""
        return Owner(self._data.path).acting()

    def begin(self) -> None:
        """Go on with what was prepared."""
        with self.as_its_account():
            self.generation.begin()

    def give_out(self, folder: Path) -> None:
        """Copy what the two others begin with, each into the folder of its host. Raises BadInput."""
        for name in self.generation.others:
            host = self._config.peers[name].rpartition(":")[0]
            with self.as_its_account():
                files = {file.name: file.read_bytes() for file in (self.generation.folder / name / "raft").iterdir()}
            place = folder / host / name / "raft"
            try:
                _write(place, files)
            except OSError as error:
                raise BadInput(
                    "FOLDER", f"cannot write in {place} ({error.strerror}): make room there, and type the same again"
                ) from error


def _write(folder: Path, files: Mapping[str, bytes]) -> None:
    """For good: a log that a power loss has cut short would pass for a whole one."""
    disk = Disk()
    make_folder(folder)
    for name, data in files.items():
        descriptor = disk.open(folder / name, create=True)
        try:
            disk.write(descriptor, data, 0)
            disk.sync(descriptor)
        finally:
            disk.close(descriptor)
    disk.sync_folder(folder)


def begin_again(files: Path, folder: Path, ask: Callable[[str], None], incomplete: bool = False) -> str:
    """Begin again with the sitestore.toml and metasrv.toml in `files`; what is left to do, for people.

    `folder` gets what the new hosts begin with. `ask` is told what may be lost, and raises where that is not wanted.
    Raises BadInput, Damaged, ForeignCluster; then everything is as it was.
    """
    kept, told = load_store(files / "sitestore.toml"), load_metasrv(files / "metasrv.toml")
    of_stores.check_may_begin(kept)
    if not told.object_store.sites:
        raise BadInput("object_store", "it is not in the sites, so nothing of it is lost: type `metasrv begin-again`")
    if told.state == "etcd":
        then = "type `sitestore begin-again`, start the stores, stop all metasrv, and type `metasrv begin-again`"
        raise BadInput("state", f"it is in etcd, so the stores and metasrv begin again one after the other: {then}")
    store = _Last(kept, data_folder(kept), incomplete)
    metasrv = _Last(told, DataFolder(Path(told.data_dir), told.cluster_id, told.node_id), incomplete)
    of_metasrv.check_may_begin(told)
    with store.locked(), metasrv.locked():
        with metasrv.as_its_account():
            number, first = of_metasrv.next_generation(told, incomplete)
            metasrv.generation.number = number
        if not store.generation.has_begun:
            with store.as_its_account():
                # Whoever begins metasrv's generation is written down in the store, which has no other site to ask.
                objects = of_stores.LastStore(store.generation)
                asyncio.run(of_metasrv.take_generation(objects, told, number, old=True))
                store.generation.prepare(objects.created)
        elif not metasrv.generation.has_begun:
            raise BadInput("data_dir", "the store has begun again alone: start it, then type `metasrv begin-again`")
        with metasrv.as_its_account():
            metasrv.generation.prepare(first)
        ask(f"{of_stores.LOST}\n{of_metasrv.LOST}")
        for last in (metasrv, store):
            with last.as_its_account():
                last.generation.check_alone()
        for last in (metasrv, store):
            last.give_out(folder)
        for last in (metasrv, store):  # last, since that takes no room
            last.begin()
    return (
        f"Copy what {folder} has for each new host to it: a folder there is the data_dir of the process of that name. "
        f"Then write `generation = {store.generation.number}` into every sitestore.toml, "
        f"`generation = {number}` into every metasrv.toml, and start them."
    )

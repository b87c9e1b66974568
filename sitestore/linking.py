"""Files that are on this site's disk already become bodies of its store where they are, and the other sites copy them.

This is for a program beside the store, which runs meanwhile. Each file gets a second name in the store's folder. What
is interrupted before the log has heard of it has no name there, and is swept.
"""

import errno
import os
import secrets
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

import grpc.aio

from groundwork.core.errors import AlreadyExists, BadInput, NotFound, StoreUnavailable
from groundwork.core.ports import Workers
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1 import sitestore_pb2_grpc as pb_grpc
from groundwork.raft.again import group_id
from groundwork.runtime.accounts import Owner
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.disk import Disk
from sitestore.config import SitestoreConfig
from sitestore.core import commands
from sitestore.core.body import PIECE_BYTES, Body, checksum, file_name
from sitestore.core.commands import Name, Outcome
from sitestore.large_file import LargeFile

ANSWER_S = 10.0
READABLE = 0o644  # by the accounts of both programs: their folders are closed to all others


class Linking:
    """`config` is that of the store in whose site the files are. They are read with the rights of `owner`."""

    def __init__(self, config: SitestoreConfig, workers: Workers, owner: Owner) -> None:
        self._config, self._workers, self._owner = config, workers, owner
        self._folder = Path(config.data_dir) / "bodies" / "large"
        self._channels = {
            name: plain_calls(address, config.tls, server_name=name) for name, address in config.peers.items()
        }

    async def close(self) -> None:
        """Hang up, before the event loop ends."""
        for channel in self._channels.values():
            await channel.close()

    async def create(self, key: str, source: Path) -> None:
        """Put-if-absent of an object whose body is that file, which nobody changes any more.

        Raises AlreadyExists, NotFound where there is no such file, StoreUnavailable, and BadInput where this account
        may not do it.
        """
        status = await self.status()
        file = file_name(status.revision, secrets.token_hex(8))  # a sweep spares what was begun just now
        body = await self._workers.run(lambda: self._take_in(source, file))
        command = Name(key, body.file, body.size, body.sums)
        if await self._commit(status.leader_id, command) is Outcome.EXISTED:
            raise AlreadyExists(f"{key} exists")

    async def status(self) -> pb.StatusReply:
        """What the store says of itself. Raises StoreUnavailable, also where it hears no leader."""
        own = pb_grpc.OperatorsStub(self._channels[self._config.node_id])
        try:
            status = await own.Status(pb.StatusRequest(), timeout=ANSWER_S)
        except grpc.aio.AioRpcError as error:
            raise StoreUnavailable(f"{self._config.node_id}: {error.details()}") from error
        if status.leader_id not in self._channels:
            raise StoreUnavailable(f"{self._config.node_id}: {status.waits_for or 'it hears no leader'}")
        return status

    def _take_in(self, source: Path, file: str) -> Body:
        try:
            with self._owner.acting():
                opened = source.open("rb")
            with opened:
                return self._link(opened, file) or self._copy(opened, file)
        except FileNotFoundError as error:
            if error.filename == str(source):
                raise NotFound(f"{source} does not exist") from error
            raise BadInput("data_dir", f"there is no {error.filename}: start the store, and do it again") from error
        except PermissionError as error:
            raise BadInput(
                "data_dir",
                f"{source} may not be linked into {self._folder}: do it as root, and see that the owner of each of the "
                "two folders may use all that is in it",
            ) from error
        except OSError as error:
            raise StoreUnavailable(f"{source} into {self._folder}: {error.strerror}") from error

    def _link(self, opened: BinaryIO, file: str) -> Body | None:
        """None where it has to be copied. Only this takes root, so it goes by descriptors: names may lead anywhere."""
        if os.fstat(opened.fileno()).st_uid != self._owner.uid:
            return None
        folder = os.open(self._folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            if self._store().uid not in (0, os.fstat(folder).st_uid):
                return None
            os.link(f"/proc/self/fd/{opened.fileno()}", file, dst_dir_fd=folder)
            os.fchmod(opened.fileno(), READABLE)
            os.fsync(folder)
        except OSError as error:
            if error.errno not in (errno.EXDEV, errno.ENOENT):  # another file system; deleted just now, or no /proc
                raise
            return None
        finally:
            os.close(folder)
        size, sums = 0, b""
        while piece := opened.read(PIECE_BYTES):
            size, sums = size + len(piece), sums + checksum(piece)
        return Body(size, sums, file=file)

    def _copy(self, opened: BinaryIO, file: str) -> Body:
        with self._store().acting(), closing(LargeFile(self._folder / file, Disk())) as large:
            while piece := opened.read(PIECE_BYTES):
                large.add(piece)
            large.finish()
        return Body(large.size, large.sums, file=file)

    def _store(self) -> Owner:
        return Owner(Path(self._config.data_dir))

    async def _commit(self, leader_id: str, command: Name) -> Outcome:
        group = group_id(self._config.cluster_id, self._config.generation)
        request = pb.ProposeRequest(command=commands.encode(command), cluster_id=group)
        try:
            reply = await pb_grpc.SitesStub(self._channels[leader_id]).Propose(request, timeout=ANSWER_S)
        except grpc.aio.AioRpcError as error:
            raise StoreUnavailable(f"{command.key}: {error.details()}; its outcome is not known") from error
        if not reply.leads or reply.outcome == Outcome.TOO_OLD:
            raise StoreUnavailable(f"{command.key}: another site leads now, or it took too long: do it again")
        return Outcome(reply.outcome)

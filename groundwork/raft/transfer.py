"""Snapshots on their way from a leader to a follower whose next entry has been cut from the leader's journal.

The leader hides the follower from the core meanwhile, sends chunks within a window of unacknowledged bytes, and asks
again when it hears nothing. The follower writes to a file of its own, verifies the whole, restores it, and then
renames it. A snapshot that covers no more than what the follower holds anyway is never installed (E14).

The leader verifies what it sends: its file may be months old. Where that is damaged or gone, it writes a new one.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import structlog

from groundwork.core.consensus import StateMachine
from groundwork.core.errors import Damaged, ForeignCluster
from groundwork.protos.raft.v1 import raft_pb2 as pb
from groundwork.raft.compaction import Compaction
from groundwork.raft.config import RaftConfig
from groundwork.raft.core import Core
from groundwork.raft.filters import Filters
from groundwork.raft.journal import DiskFull
from groundwork.raft.journal_header import WHAT_TO_DO
from groundwork.raft.library import now_s
from groundwork.raft.snapshot import SnapshotInfo, inspect, slices, verified
from groundwork.raft.storage import Storage
from groundwork.runtime.disk import FULL, Disk

log = structlog.get_logger()
PATIENCE_MAX = 16
PAUSE_S_MIN, PAUSE_S_MAX = 0.5, 10.0


class _Outgoing:
    """One follower's transfer. The file stays readable when a newer snapshot takes its name."""

    def __init__(self, info: SnapshotInfo, unverified: Iterator[bytes]) -> None:
        self.info = info
        self.descriptor = -1  # while the file cannot be sent: the follower only hears that it has a leader
        self._unverified, self._verified = unverified, 0
        self.sent = self.acknowledged = 0
        self.sent_s = self.progress_s = now_s()
        self.patience = 1  # times the usual wait before a window is sent again: on a slow link that only holds it up
        self.paused_until_s = self.next_pause_s = 0.0  # a follower without room for it begins anew again and again

    def next_chunk(self, size: int) -> bytes:
        """What comes behind `sent`. Raises Damaged, ForeignCluster, OSError."""
        data = os.pread(self.descriptor, size, self.sent)
        if not data:
            raise Damaged(f"it ends after {self.sent} of {self.info.size_bytes} bytes")
        while self._verified < self.sent + len(data) and (piece := next(self._unverified, None)) is not None:
            self._verified += len(piece)
        return data


class SnapshotSender:
    """The leader's side."""

    def __init__(
        self, config: RaftConfig, core: Core, filters: Filters, compaction: Compaction, path: Path, disk: Disk
    ) -> None:
        self._core, self._filters, self._path, self._disk = core, filters, path, disk
        self._compaction, self._cluster_id = compaction, config.cluster_id
        self._chunk = config.limits.chunk_bytes
        self._window = config.limits.chunk_bytes * config.limits.chunks_in_flight_max
        self._again_s = config.append_period_ms / 1000
        self._restart_s = config.election_ms_max / 1000
        self._outgoing: dict[str, _Outgoing] = {}
        self._behind: set[str] = set()  # followers that were sent a snapshot, until they have reached the newest one

    @property
    def sends(self) -> bool:
        """Whether any is under way."""
        return bool(self._outgoing)

    def begin(self, peer: str, info: SnapshotInfo) -> None:
        """The core cannot serve `peer` from its journal."""
        self._filters.hide(peer)
        self._behind.add(peer)
        transfer = self._outgoing[peer] = _Outgoing(info, verified(self._path, self._cluster_id))
        log.info("snapshot_transfer_began", peer=peer, index=info.index, size_bytes=info.size_bytes)
        try:
            transfer.descriptor = self._disk.open(self._path)
        except OSError as error:
            self._give_up(transfer, error)

    def _give_up(self, transfer: _Outgoing, error: Exception) -> None:
        """It waits for another snapshot."""
        log.error("snapshot_damaged", reason=_fault(error), means="it is written anew from memory: look at the disk")
        self._close(transfer)
        self._compaction.doubt(transfer.info)

    def _close(self, transfer: _Outgoing) -> None:
        if transfer.descriptor >= 0:
            self._disk.close(transfer.descriptor)
            transfer.descriptor = -1

    def end(self, peer: str) -> None:
        """Its next entry is in the journal, or its stream broke, or this replica does not lead any more."""
        transfer = self._outgoing.pop(peer, None)
        if transfer is not None:
            self._close(transfer)
            self._filters.show(peer)

    def end_all(self) -> None:
        """Leadership is over."""
        for peer in list(self._outgoing):
            self.end(peer)
        self._behind.clear()

    def lowest_index(self, first_index: int) -> int | None:
        """The index above which entries are needed by followers that get a snapshot, or have just installed one.

        The journal begins at `first_index`. A follower that needs earlier entries has no use for the later ones.
        """
        linked = self._behind & self._filters.linked
        has = {peer: self.index_for(peer) or self._core.match_index(peer) for peer in linked}
        newest = self._compaction.snapshot.index if self._compaction.snapshot else 0
        self._behind = {peer for peer, index in has.items() if index < newest or peer in self._outgoing}
        return min((has[peer] for peer in self._behind if has[peer] >= first_index), default=None)

    def index_for(self, peer: str) -> int:
        """Where the snapshot ends that `peer` is being sent, or 0."""
        transfer = self._outgoing.get(peer)
        return transfer.info.index if transfer is not None else 0

    def acknowledged(self, peer: str, ack: pb.SnapshotAck) -> None:
        """The follower has so many bytes, or wants to start over."""
        transfer = self._outgoing.get(peer)
        if transfer is None or ack.index != transfer.info.index or ack.offset > transfer.info.size_bytes:
            return
        if ack.offset < transfer.acknowledged:
            transfer.sent = ack.offset
            transfer.paused_until_s = now_s() + transfer.next_pause_s
            transfer.next_pause_s = min(PAUSE_S_MAX, max(PAUSE_S_MIN, 2 * transfer.next_pause_s))
        if ack.offset != transfer.acknowledged:
            transfer.progress_s = max(now_s(), transfer.paused_until_s)
        transfer.acknowledged = ack.offset
        transfer.sent = max(transfer.sent, ack.offset)

    def pump(self) -> None:
        """Send what the windows allow; ask again where nothing was heard."""
        if not self._outgoing:
            return
        now = now_s()
        for peer, transfer in list(self._outgoing.items()):
            if transfer.descriptor < 0 and transfer.info is not self._compaction.snapshot:
                self.end(peer)  # the next send begins again with the new one
                continue
            if now - transfer.progress_s > transfer.patience * self._restart_s:
                transfer.sent, transfer.progress_s = transfer.acknowledged, now
                transfer.patience = min(PATIENCE_MAX, 2 * transfer.patience)
            if transfer.descriptor >= 0 and now >= transfer.paused_until_s:
                self._fill_window(peer, transfer)
            if now - transfer.sent_s >= self._again_s:
                self._post(peer, transfer, transfer.acknowledged, b"")

    def _fill_window(self, peer: str, transfer: _Outgoing) -> None:
        while transfer.sent < transfer.info.size_bytes and transfer.sent - transfer.acknowledged < self._window:
            try:
                data = transfer.next_chunk(self._chunk)
            except (Damaged, ForeignCluster, OSError) as error:
                self._give_up(transfer, error)
                return
            self._post(peer, transfer, transfer.sent, data)
            transfer.sent += len(data)

    def _post(self, peer: str, transfer: _Outgoing, offset: int, data: bytes) -> None:
        transfer.sent_s = now_s()
        chunk = pb.SnapshotChunk(
            term=self._core.term,
            index=transfer.info.index,
            index_term=transfer.info.term,
            offset=offset,
            data=data,
            total_bytes=transfer.info.size_bytes,
            sequence=self._filters.next_sequence(),
        )
        self._filters.post(peer, pb.Message(snapshot_chunk=chunk))


def _fault(error: Exception) -> str:
    """Without the advice for a replica that does not start."""
    return str(error).removesuffix(f". {WHAT_TO_DO}")


@dataclass(frozen=True)
class _Incoming:
    peer: str
    index: int
    index_term: int
    total_bytes: int


class SnapshotReceiver:
    """The follower's side. `installed` is called when a snapshot has taken the place of the state and the journal."""

    def __init__(
        self,
        config: RaftConfig,
        core: Core,
        filters: Filters,
        storage: Storage,
        machine: StateMachine,
        installed: Callable[[SnapshotInfo], None],
    ) -> None:
        self._cluster_id = config.cluster_id
        self._core, self._filters, self._journal = core, filters, storage.journal
        self._path, self._part = storage.snapshot_path, storage.snapshot_path.with_suffix(".part")
        self._disk, self._machine, self._installed = storage.disk, machine, installed
        self._sync_bytes = config.limits.chunk_bytes * config.limits.chunks_in_flight_max
        self._incoming: _Incoming | None = None
        self._descriptor = -1
        self._offset = self._synced = 0

    def receive(self, peer: str, chunk: pb.SnapshotChunk) -> None:
        """Take one chunk. Raises OSError from a failed sync, which must be fatal."""
        if not self._filters.from_leader(peer, chunk.term, chunk.sequence):
            return
        self._filters.check_history(peer, chunk.index, chunk.index_term)
        self._filters.heartbeat(peer, chunk.term)
        matching = self._matching(chunk)
        if matching is not None:
            self.close()
            self._core.reply_reset(peer, matching + 1)
            return
        incoming = _Incoming(peer, chunk.index, chunk.index_term, chunk.total_bytes)
        try:
            if incoming != self._incoming:
                self.close()
                self._descriptor = self._disk.open(self._part, create=True)
                self._incoming = incoming
            if chunk.data and chunk.offset == self._offset:
                self._disk.write(self._descriptor, chunk.data, self._offset)
                self._offset += len(chunk.data)
        except OSError as error:
            if error.errno not in FULL:
                raise
            log.warning("snapshot_receive_failed", reason="no space left", path=str(self._part))
            self.close()
            return
        if self._offset - self._synced >= self._sync_bytes or self._offset == chunk.total_bytes:
            self._disk.sync(self._descriptor)
            self._synced = self._offset
        if self._offset == chunk.total_bytes:
            self._complete(peer)
            return
        ack = pb.SnapshotAck(term=self._core.term, index=chunk.index, offset=self._offset)
        self._filters.post(peer, pb.Message(snapshot_ack=ack))

    def close(self) -> None:
        """Drop what is half received."""
        if self._descriptor >= 0:
            self._disk.close(self._descriptor)
            self._part.unlink(missing_ok=True)
        self._incoming, self._descriptor, self._offset, self._synced = None, -1, 0, 0

    def _matching(self, chunk: pb.SnapshotChunk) -> int | None:
        """Up to where this log is known to be the leader's, where that makes the snapshot needless.

        Not the end of the log: what lies behind may contradict the leader.
        """
        if chunk.index <= self._journal.commit_index:
            return self._journal.commit_index
        return chunk.index if self._journal.term_of(chunk.index) == chunk.index_term else None

    def _complete(self, peer: str) -> None:
        try:
            info = inspect(self._part, self._cluster_id)
        except (Damaged, ForeignCluster) as error:
            log.warning("snapshot_refused", peer=peer, reason=_fault(error))
            self.close()
            return
        self._disk.close(self._descriptor)
        self._descriptor = -1
        self.close()
        self._install(info)
        self._core.reply_reset(peer, info.index + 1, holds=True)

    def _install(self, info: SnapshotInfo) -> None:
        self._machine.restore(slices(self._part), self._journal.commands(self._core.raftLastApplied))
        # Once the snapshot has its name, a start drops those commands unseen. So it gets its name only now.
        self._disk.replace(self._part, self._path)
        self._journal.reset(info.index, info.term)
        with suppress(DiskFull):  # then the old file stays in use
            self._journal.rewrite()
        self._core.installed(info.index)
        self._installed(info)
        log.info("snapshot_installed", index=info.index, size_bytes=info.size_bytes)

"""The replicated log as keys of etcd. All of them begin with the prefix that is configured and the cluster's id:

    home                        a random name, by which the first generation's marker knows this place
    leader                      who leads: the key goes with that replica's lease
    log/{at:016x}               the records, without gaps; each is a piece of a batch of commands
    replicas/{id}               a replica that runs: the key goes with its lease
    snapshot                    the newest snapshot: the state after the record `at`
    snapshots/{at:016x}/{n:08x} its pieces

The leader's term is the revision at which etcd wrote `leader`. The rules, each with a planted defect:

- Every transaction of a leader holds only while `leader` is as it was: whoever was replaced changes nothing more.
- A leader writes a record when the one before it is there, and a reader that misses one stops.
- So does one whose last record is not there any more, or is another: etcd has gone back to an older state.
- What a leader left unfinished ends where the next batch begins.
- Records are deleted by the transaction that makes a snapshot of them count.
- Where somebody else has deleted a record or the snapshot, the leader writes a new snapshot from its memory.
- Nothing is applied that fails its checksum: etcd gives out what its file holds, and does not check it.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator

import msgspec
import structlog
from zlib_ng.zlib_ng import crc32

from groundwork.core.consensus import Applied, StateMachine
from groundwork.core.errors import OR_DAMAGED, Damaged, NewerFormat, StoreRefused, StoreUnavailable, Unknown
from groundwork.etcd.client import Client, delete, get, put, unchanged
from groundwork.protos.etcd.v1 import etcd_pb2 as pb
from groundwork.runtime.turns import Replaced

log = structlog.get_logger()
VERSION = 1
SUMMED, SUMMED_LEVEL = 2, 2  # the version of a record that has a checksum, and the feature level from which it may
FIRST, LAST = 1, 2  # of a batch: flags of a record
PIECE_BYTES = 512 << 10  # etcd takes requests of up to 1.5 MiB, unless it is told otherwise
RECORDS_MAX, RECORD_BYTES_MAX = 5_000, 64 << 20  # since the last snapshot; then there is a new one
SLICE_WAIT_S = 0.01
_LENGTH_BYTES = _SUM_BYTES = 4
_CURE = "check the disk of this member of etcd, and replace the member. If it is the only one, restore a backup of etcd"


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """What `snapshot` says: `revision` is that of the last command in it."""

    version: int
    at: int
    revision: int
    pieces: int
    crc: int | None = None  # see _sum_of(). Release 0.5 writes none, and passes over it


def _sum_of(at: int, revision: int, pieces_crc: int) -> int:
    return crc32(msgspec.msgpack.encode((at, revision)), pieces_crc)


def _snapshot_in(found: pb.KeyValue) -> Snapshot:
    """Raises Damaged."""
    try:
        return msgspec.msgpack.decode(found.value, type=Snapshot)
    except msgspec.DecodeError as error:
        raise Damaged(f"{found.key.decode()} in etcd is damaged ({error}): {_CURE}") from error


def _record_of(key: str, flags: int, piece: bytes, level: int) -> bytes:
    if level < SUMMED_LEVEL:
        return bytes((VERSION, flags)) + piece
    record = bytes((SUMMED, flags)) + piece
    return record + crc32(record, crc32(key.encode())).to_bytes(_SUM_BYTES, "big")


def _piece_in(record: pb.KeyValue) -> tuple[int, bytes]:
    """The inverse: its flags and its piece. Raises Damaged, NewerFormat."""
    key, (version, flags) = record.key.decode(), record.value[:2]
    if version > SUMMED:
        raise NewerFormat(f"{key} in etcd has format {version}: run the newer release. {OR_DAMAGED}")
    if version == VERSION:
        return flags, record.value[2:]
    piece = record.value[2:-_SUM_BYTES]
    if record.value != _record_of(key, flags, piece, SUMMED_LEVEL):
        raise Damaged(f"{key} in etcd fails its checksum: {_CURE}")
    return flags, piece


class EtcdLog:
    """The log as a replica reads it: every record, in order, into its machine. `level`: its feature level."""

    def __init__(self, prefix: str, machine: StateMachine, level: Callable[[], int] = lambda: 1) -> None:
        self.leader, self.snapshot = f"{prefix}leader", f"{prefix}snapshot"
        self.watched = (self.leader, f"{self.snapshot}\0")  # without its pieces
        self.prefix, self.machine, self.level = prefix, machine, level
        self.at = 0  # the last record that was read
        self._last: pb.KeyValue | None = None  # that record; None where it came with a snapshot
        self.revision = 0  # the last command that was applied
        self.size = 0  # of all records that were read
        self.kept = (0, 0)  # `at` and `size` of the last snapshot
        self.deleted = 0  # the last record that was seen to go, by itself or with the snapshot
        self._pieces: list[bytes] = []
        self._awaited: asyncio.Future[list[Applied]] | None = None

    def record(self, at: int) -> str:
        """The key of a record."""
        return f"{self.prefix}log/{at:016x}"

    def pieces(self, at: int) -> str:
        """What begins the keys of a snapshot's pieces."""
        return f"{self.prefix}snapshots/{at:016x}/"

    async def catch_up(self, etcd: Client) -> tuple[int, pb.KeyValue | None]:
        """Bring the machine to where the log is. The revision of etcd then, and who led.

        Raises StoreUnavailable, Damaged.
        """
        now = await etcd.do(get(self.leader), get(self.snapshot), get(self.record(self.at)))
        leader, newest, last = (answer.response_range.kvs for answer in now.responses)
        found = _snapshot_in(newest[0]) if newest else None
        if found is not None and found.version > VERSION:
            raise NewerFormat(f"the snapshot in etcd has format {found.version}: run the newer release. {OR_DAMAGED}")
        if found is not None and found.at >= self.at:
            await self._restore(etcd, found, now.header.revision)
        elif self.at and list(last) != [self._last]:
            raise Damaged(
                f"etcd has no record {self.at:x} any more as this replica has read it: it went back to an older state, "
                "so stop all metasrv, and run `metasrv begin-again` on one host"
            )
        end = f"{self.prefix}log0"  # "0" comes after "/"
        async for record in etcd.read(self.record(self.at + 1), end, now.header.revision):
            self.take(record)
        return now.header.revision, leader[0] if leader else None

    async def _restore(self, etcd: Client, found: Snapshot, revision: int) -> None:
        held, slices, count, crc = bytearray(), list[bytes](), 0, 0
        prefix = self.pieces(found.at)
        async for piece in etcd.read(prefix, f"{prefix}~", revision):
            held += piece.value
            count, crc = count + 1, crc32(piece.value, crc)
            while len(held) >= (end := _LENGTH_BYTES + int.from_bytes(held[:_LENGTH_BYTES], "big")):
                slices.append(bytes(held[_LENGTH_BYTES:end]))
                del held[:end]
        if count == found.pieces and found.crc not in (None, _sum_of(found.at, found.revision, crc)):
            raise Damaged(f"{self.snapshot} in etcd fails its checksum: {_CURE}")
        if held or count != found.pieces:
            raise Damaged(f"{prefix} in etcd has {count} of {found.pieces} pieces: restore a backup")
        self.machine.restore(slices)
        self.at, self.revision, self.kept = found.at, found.revision, (found.at, self.size)
        self._pieces.clear()

    def take(self, record: pb.KeyValue) -> None:
        """The next record. Raises Damaged where one is missing, or is not what was written."""
        if record.key.decode() != self.record(self.at + 1):
            raise Damaged(
                f"after record {self.at:x} of the log in etcd comes {record.key.decode()}: start this replica again, "
                "and restore a backup where it says the same. Do not stop replicas that still run"
            )
        flags, piece = _piece_in(record)
        self.at, self._last = self.at + 1, record
        self.size += len(record.value)
        if flags & FIRST:
            self._pieces.clear()
        self._pieces.append(piece)
        if flags & LAST:
            commands = msgspec.msgpack.decode(b"".join(self._pieces), type=list[bytes])
            self._pieces.clear()
            applied = [self._apply(command) for command in commands]
            if self._awaited is not None and not self._awaited.done():
                self._awaited.set_result(applied)

    def told(self, event: pb.Event) -> None:
        """A change of a key that is watched, other than `leader`. Raises as take() does."""
        key, is_put = event.kv.key.decode(), event.type == pb.Event.PUT
        if key == self.snapshot and is_put:
            self.kept = (_snapshot_in(event.kv).at, self.size)
        elif key == self.snapshot:
            self.deleted, self.kept = self.at, (0, self.size)
        elif key.startswith(f"{self.prefix}log/") and is_put:
            self.take(event.kv)
        elif self.record(0) < key <= self.record(self.at):
            self.deleted = max(self.deleted, int(key.rpartition("/")[2], 16))

    def _apply(self, command: bytes) -> Applied:
        self.revision += 1
        return Applied(self.revision, self.machine.apply(self.revision, command))

    def next_batch(self) -> asyncio.Future[list[Applied]]:
        """What comes of the next batch that is read."""
        self._awaited = asyncio.get_running_loop().create_future()
        return self._awaited


class Tenure:
    """The log as its leader writes it, in one term. Every call raises StoreUnavailable, and Replaced after its end."""

    def __init__(self, etcd: Client, read: EtcdLog, term: int) -> None:
        self.term = term
        self._etcd, self._log = etcd, read

    async def _do(self, *operations: pb.RequestOp) -> int:
        """All of these, while the term lasts. The revision of etcd then."""
        answer = await self._etcd.do(*operations, only_if=[unchanged(self._log.leader, self.term)])
        if not answer.succeeded:
            raise Replaced("another replica")
        return answer.header.revision

    async def append(self, commands: list[bytes]) -> list[Applied]:
        """Commit commands, and wait until they are applied here. One call at a time."""
        body, first = msgspec.msgpack.encode(commands), self._log.at + 1
        applied = self._log.next_batch()
        for start in range(0, len(body), PIECE_BYTES):
            end = start + PIECE_BYTES
            flags = (FIRST if start == 0 else 0) | (LAST if end >= len(body) else 0)
            key = self._log.record(first + start // PIECE_BYTES)
            await self._do(put(key, _record_of(key, flags, body[start:end], self._log.level())))
        return await applied

    async def look(self) -> None:
        """Know that this replica led after the call."""
        # A read is asked for: etcd answers a transaction without any from one member's memory, which may be old.
        await self._do(get(self._log.leader))

    async def hand_over(self, to: str) -> None:
        """Make another replica the leader. Raises Unknown where it does not run."""
        key = f"{self._log.prefix}replicas/{to}"
        found = (await self._etcd.do(get(key))).responses[0].response_range.kvs
        if not found:
            raise Unknown(f"{to} does not run, or does not reach etcd; this replica still leads")
        await self._do(put(self._log.leader, to.encode(), found[0].lease))

    @property
    def is_long(self) -> bool:
        """Whether a snapshot is due."""
        read, (at, size) = self._log, self._log.kept
        return read.at - at >= RECORDS_MAX or read.size - size >= RECORD_BYTES_MAX or read.deleted > at

    def compact(self) -> Coroutine[None, None, None]:
        """Keep the state as of this call as a snapshot, and delete what it covers. One at a time."""
        read = self._log
        return self._compact((read.at, read.size), read.revision, read.machine.snapshot())

    async def _compact(self, kept: tuple[int, int], revision: int, slices: Iterator[bytes]) -> None:
        read, at, count, crc = self._log, kept[0], 0, 0
        async for piece in _pieces_of(slices):
            await self._do(put(f"{read.pieces(at)}{count:08x}", piece))
            count, crc = count + 1, crc32(piece, crc)
        before = (await self._etcd.do(get(read.snapshot))).responses[0].response_range.kvs
        if read.deleted > (_snapshot_in(before[0]).at if before else 0):
            log.error("etcd_records_were_deleted", means="the state is written there again: take a new backup of etcd")
        known, crc = read.kept, _sum_of(at, revision, crc)
        await self._do(
            put(read.snapshot, msgspec.msgpack.encode(Snapshot(VERSION, at, revision, count, crc))),
            delete(read.record(0), read.record(at + 1)),
            delete(read.pieces(0), read.pieces(at)),
        )
        if read.kept is known:  # else the watch was quicker, and may know of a deletion since
            read.kept = kept
        log.info("metadata_snapshot", at=at, pieces=count)
        if before:
            await self._forget(before[0].mod_revision)

    async def _forget(self, outdated: int) -> None:
        """Else etcd keeps all that was ever deleted. A replica that reads from the last snapshot is not disturbed."""
        try:
            await self._etcd.forget(outdated)
        except StoreRefused as error:
            log.warning(
                "etcd_history_not_compacted", reason=str(error),
                means="only the role root may do that: start etcd with --auto-compaction-retention=1h, "
                "or it grows until it takes no more writes",
            )  # fmt: skip
        except StoreUnavailable as error:
            log.info("etcd_history_not_compacted", reason=str(error), means="somebody else did it, or the next time")


async def _pieces_of(slices: Iterator[bytes]) -> AsyncIterator[bytes]:
    """The slices in a row, each behind its length, cut as etcd takes them."""
    held = bytearray()
    for found in slices:
        await asyncio.sleep(0 if found else SLICE_WAIT_S)
        if found:
            held += len(found).to_bytes(_LENGTH_BYTES, "big") + found
        while len(held) >= PIECE_BYTES:
            yield bytes(held[:PIECE_BYTES])
            del held[:PIECE_BYTES]
    if held:
        yield bytes(held)

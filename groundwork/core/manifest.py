"""The manifest of a region: its SSTs, and its stays that they do not cover yet. One small JSON file a version.

    {"format": 1, "crc": "9a0c11ef", "manifest": {...}}

The rules by which one version follows another are pure functions here (docs/regions.md says why each is needed):

    claim    a new owner, under a higher epoch; closes every open stay and opens its own
    flush    the owner's SSTs now cover its stays up to a position
    compact  SSTs replaced by SSTs
    drop     a tombstone under a higher epoch, which stays for ever

Each version is created by put-if-absent under exactly the next number; the nonce says afterwards whose it is.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from itertools import dropwhile
from typing import NamedTuple

import msgspec
from zlib_ng.zlib_ng import crc32

from groundwork.core.check import require
from groundwork.core.errors import OR_DAMAGED, Damaged, NewerFormat
from groundwork.core.ids import Count, Lane, Token, partition_of, table_of
from groundwork.core.table import TIME_MAX, Schema, Table

FORMAT_VERSION = 1
TABLES_KEPT = 32  # so many decoded tables are cached
FOLDERS_KEPT = 4_096  # a claim names its folder four times
_MANIFEST = re.compile(r"/manifest/[0-9]{20}$")
_SST = re.compile(r"/sst/([0-9a-f]{16})-[^/]+\.parquet$")
_COLUMNS = re.compile(r"/sst/[0-9a-f]{16}-w([0-9]+)-")
RowOrder = tuple[int, int]  # (epoch, sequence) of a row: the last write wins by it
StayKey = tuple[Lane, int]  # a stay is named by its lane and the epoch of the claim that began it


class Sst(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One SST with the statistics that opening and planning need, so that neither reads a data file."""

    key: str
    rows: int
    bytes: int
    min_ts: int  # in the unit of the time column
    max_ts: int  # inclusive
    min_order: RowOrder
    max_order: RowOrder
    level: int = 0
    epoch: int = 0  # under which it was written
    deletions: int = 0  # among its rows


class Stay(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A region's time in a lane: positions [start, end), end None while open; those below `covered` are in SSTs."""

    lane: Lane
    epoch: Token  # of the claim that began it: a region may come back to a lane that it left
    start: Count = msgspec.field(name="from")
    end: Count | None = msgspec.field(name="to")
    covered: Count

    @property
    def key(self) -> StayKey:
        """What names this stay in the trim index and in committed hand-over positions."""
        return (self.lane, self.epoch)

    @property
    def done(self) -> bool:
        """Closed, and covered up to its end: nothing of it needs the lane any more."""
        return self.end is not None and self.covered >= self.end


class Manifest(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """One version. What the catalog needs to be rebuilt from the object store alone is in here too."""

    region: int
    version: int
    epoch: int
    owner: str  # node id
    nonce: str  # of the attempt that made this version
    table: Table
    highest: RowOrder = (0, 0)  # of all rows in the SSTs
    ssts: tuple[Sst, ...] = ()
    stays: tuple[Stay, ...] = ()
    tombstone: bool = False

    @property
    def schema(self) -> Schema:
        """Of its table, as this version knows it."""
        return self.table.schema


class NeedSeal(NamedTuple):
    """Seal this lane (it is committed as over), add its end to `sealed`, and claim again."""

    lane: Lane


class Stop(NamedTuple):
    """This claim may not go on. `kind` is that of RegionReport.Failed; `reason` is for people; `stay` is in its way."""

    kind: str
    reason: str
    stay: StayKey | None = None


class Claim(msgspec.Struct, frozen=True):
    """What a claimant brings. `position` is its own lane's next position, read after the OPEN mark was durable."""

    epoch: int
    owner: str
    nonce: str
    lane: Lane
    position: int
    ends: Mapping[StayKey, int]  # committed hand-over positions
    over: Collection[Lane]  # lanes that are committed as over
    sealed: Mapping[Lane, int]  # ends of lanes that have been sealed


@lru_cache(FOLDERS_KEPT)
def region_folder(region: int) -> str:
    return f"regions/{table_of(region)}/{partition_of(region):06d}/"


def manifest_folder(region: int) -> str:
    return f"{region_folder(region)}manifest/"


def manifest_key(region: int, version: int) -> str:
    return f"{manifest_folder(region)}{version:020d}"


def version_of(key: str) -> int:
    return int(key.rpartition("/")[2])


def is_manifest(key: str) -> bool:
    return _MANIFEST.search(key) is not None


def manifests_among(keys: Iterable[str]) -> list[str]:
    """Of a listing. What a person has left in the folder, such as a copy, is neither read nor deleted."""
    return [key for key in keys if _MANIFEST.search(key)]


def sst_folder(region: int) -> str:
    return f"{region_folder(region)}sst/"


def sst_key(region: int, epoch: int, uid: str, columns: int = 0) -> str:
    """The object of one SST: it names the epoch, since an owner may only clean up below its own claim.

    It may also say how many columns the file has. Release 0.5 would refuse such a field in a manifest.
    """
    return f"{sst_folder(region)}{epoch:016x}-{f'w{columns}-' if columns else ''}{uid}.parquet"


def columns_of(key: str, most: int) -> int:
    """How many of its table's columns an SST has: no more than `most`, and so many where its name does not say."""
    said = _COLUMNS.search(key)
    return min(most, int(said[1])) if said else most


def is_sst(key: str) -> bool:
    return _SST.search(key) is not None


def ssts_below(keys: Iterable[str], epoch: int) -> list[str]:
    """Those of a listing that are SSTs, and were written under a lower epoch."""
    return [key for key in keys if (sst := _SST.search(key)) and int(sst[1], 16) < epoch]


DROPS_FOLDER = "drops/"
COPIES_FOLDER = "copies/"  # the files of COPY: all that frontends see of the store


def drop_marker_key(region: int) -> str:
    """Says that a dropped region's files are still to be deleted."""
    return f"{DROPS_FOLDER}{region:016x}"


def region_of_drop(key: str) -> int:
    return int(key.removeprefix(DROPS_FOLDER), 16)


# ---------------------------------------------------------------- rules


def claim(current: Manifest | None, c: Claim, region: int, table: Table) -> Manifest | NeedSeal | Stop:
    """The version that makes `c.owner` the owner under `c.epoch`, or what is in its way.

    Every open stay is closed: at the committed hand-over position of that very stay, else at the end of its sealed
    lane; a lane that is not committed as over is never sealed. The claimant's own stay is open from the start, so
    that its lane is named before the first append.
    """
    if c.lane in c.over or c.lane in c.sealed:
        return Stop("lane_over", f"this node's own lane {c.lane} is over: register again for a new incarnation")
    own = Stay(c.lane, c.epoch, c.position, None, c.position)
    if current is None:
        return Manifest(
            region=region, version=1, epoch=c.epoch, owner=c.owner, nonce=c.nonce, table=table, stays=(own,)
        )
    refused = _fenced(current, c.epoch)
    if refused:
        return refused
    stays: list[Stay] = []
    for stay in current.stays:
        closed = _close(stay, c)
        if not isinstance(closed, Stay):
            return closed
        if not closed.done:
            stays.append(closed)
    # The newer of the two: a flush of the last owner may know columns that this order does not.
    table = table if table.schema.version > current.table.schema.version else current.table
    return msgspec.structs.replace(
        current, version=current.version + 1, epoch=c.epoch, owner=c.owner, nonce=c.nonce, table=table,
        stays=(*stays, own),
    )  # fmt: skip


def drop(current: Manifest | None, epoch: int, owner: str, nonce: str, region: int, table: Table) -> Manifest | Stop:
    """The tombstone. It stays for ever; region ids are never used again. Stop("dropped") where it is there already."""
    if current is None:
        return Manifest(region=region, version=1, epoch=epoch, owner=owner, nonce=nonce, table=table, tombstone=True)
    return _fenced(current, epoch) or msgspec.structs.replace(
        current, version=current.version + 1, epoch=epoch, owner=owner, nonce=nonce, ssts=(), stays=(), tombstone=True
    )  # fmt: skip


def flushed(
    current: Manifest, epoch: int, nonce: str, added: tuple[Sst, ...], covered: int, table: Table | None = None
) -> Manifest:
    """The owner's frozen memtables are in `added`, and with them all of its own stay below `covered`.

    Closed stays were replayed into the memtable before this epoch served, so the first flush covers them whole.
    Without SSTs it is the advanced position of an idle region, which may only be committed when nothing is unflushed.
    `epoch` is the owner's: higher than the claim's after a cancelled migration.
    """
    require(epoch >= current.epoch, f"a flush under epoch {epoch} follows a manifest of epoch {current.epoch}")
    require(not current.tombstone, "a dropped region takes no flush")
    stays = tuple(_cover(s, covered) for s in current.stays if s.end is None)
    return msgspec.structs.replace(
        current, version=current.version + 1, epoch=epoch, nonce=nonce, stays=stays, table=table or current.table,
        ssts=current.ssts + added, highest=max([current.highest, *(s.max_order for s in added)]),
    )  # fmt: skip


def compacted(
    current: Manifest, epoch: int, nonce: str, removed: Collection[str], added: tuple[Sst, ...], until: int = TIME_MAX
) -> Manifest:
    """`added` holds the rows of `removed`. Only what this very version removes may be deleted after its commit.

    Only rows before `until` were merged. The others keep the places of their files in the order of writes.
    """
    require(epoch >= current.epoch, f"a compaction under epoch {epoch} follows a manifest of epoch {current.epoch}")
    require(set(removed) <= {s.key for s in current.ssts}, "a compaction removes SSTs that the manifest does not name")
    ordered = in_order(of_times([s for s in current.ssts if s.key in removed], current.ssts))
    ordered = [s for s in ordered if s.min_ts < until or s.key in removed]
    run = list(dropwhile(lambda s: s.key not in removed, ordered))[: len(removed)]
    require(
        not added or all(s.key in removed for s in run),
        "a compaction merges SSTs that have another's rows between theirs",
    )
    kept = tuple(s for s in current.ssts if s.key not in removed)
    require(
        not any(other.max_order == new.max_order for new in added for other in of_times([new], kept)),
        "a compaction makes an SST that overlaps another one of the same place in the order of writes",
    )
    return msgspec.structs.replace(
        current, version=current.version + 1, epoch=epoch, nonce=nonce, ssts=kept + added
    )  # fmt: skip


def in_order(files: Iterable[Sst]) -> list[Sst]:
    """Oldest first. A flush takes all that is in memory, so of two files with a row of one key and time the first has
    the older write.
    """
    return sorted(files, key=lambda f: (f.max_order, f.min_ts))  # parts of one file have the same order


def of_times(chosen: Collection[Sst], files: Iterable[Sst]) -> list[Sst]:
    """The files that may have rows between the earliest and the latest time of the chosen ones."""
    first, last = min(f.min_ts for f in chosen), max(f.max_ts for f in chosen)
    return [f for f in files if f.min_ts <= last and f.max_ts >= first]


def _fenced(current: Manifest, epoch: int) -> Stop | None:
    if current.tombstone:
        return Stop("dropped", f"the region was dropped under epoch {current.epoch}")
    if current.epoch >= epoch:
        return Stop("newer_epoch", f"the manifest has epoch {current.epoch}, not below this claim's {epoch}")
    return None


def _close(stay: Stay, c: Claim) -> Stay | NeedSeal | Stop:
    if stay.end is not None:
        return stay
    end = c.ends.get(stay.key)
    if end is None:
        end = c.sealed.get(stay.lane)
        if end == 0:
            return Stop(
                "trimmed",
                f"lane {stay.lane} was never opened in this datanode's log store, though the region was written there:"
                " log_store, topic_prefix and brokers must be the same in the whole cluster. If they are, the log was"
                " deleted: see docs/kafka.md",
                stay.key,
            )
        if end is not None and max(end, stay.start) < stay.covered:  # `start` may count a send that never landed
            went_back = f"lane {stay.lane} ends at {end}, though files have its writes up to {stay.covered}"
            return Stop("trimmed", f"{went_back}: its log store has gone back, and later writes may be lost", stay.key)
    if end is not None:
        return msgspec.structs.replace(stay, end=max(end, stay.start))
    if stay.lane not in c.over:
        return Stop(
            "lane_not_over",
            f"the stay in lane {stay.lane} since epoch {stay.epoch} is open, without a committed hand-over position,"
            " and the lane is not committed as over",
            stay.key,
        )
    return NeedSeal(stay.lane)


def _cover(stay: Stay, covered: int) -> Stay:
    require(covered >= stay.covered, f"covered goes back from {stay.covered} to {covered}")
    return msgspec.structs.replace(stay, covered=covered)


# ---------------------------------------------------------------- codec


class _File(msgspec.Struct, forbid_unknown_fields=True):
    format: int
    crc: str
    manifest: msgspec.Raw


class _Format(msgspec.Struct):
    format: int


class _Stored(Manifest, frozen=True, kw_only=True):
    """A manifest whose table is not decoded yet. The regions of a table share one decoded copy of it."""

    table: msgspec.Raw  # type: ignore[assignment]  # no _Stored leaves decode_manifest()


_BEGINNING = b'{"format":%d,' % FORMAT_VERSION  # finding it saves a pass over the whole file
_file = msgspec.json.Decoder(_File)
_format = msgspec.json.Decoder(_Format)
_stored = msgspec.json.Decoder(_Stored)
_table = lru_cache(TABLES_KEPT)(msgspec.json.Decoder(Table).decode)


def encode_manifest(manifest: Manifest) -> bytes:
    raw = msgspec.json.encode(manifest)
    return msgspec.json.encode(_File(FORMAT_VERSION, f"{crc32(raw):08x}", msgspec.Raw(raw)))


def decode_manifest(body: bytes, region: int, version: int) -> Manifest:
    """The inverse. Raises Damaged for anything that is not this region's version, NewerFormat for a newer release's."""
    name = f"manifest {version} of region {region}"
    try:
        found = FORMAT_VERSION if body.startswith(_BEGINNING) else _format.decode(body).format
        if found > FORMAT_VERSION:
            raise NewerFormat(
                f"{name} has format {found}, and this release knows {FORMAT_VERSION}: run the newer release. "
                f"{OR_DAMAGED}"
            )
        file = _file.decode(body)
        if f"{crc32(file.manifest):08x}" != file.crc:
            raise Damaged(f"{name} fails its checksum")
        stored = _stored.decode(file.manifest)
        manifest = Manifest(**msgspec.structs.asdict(stored) | {"table": _table(bytes(stored.table))})
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Damaged(f"{name} is damaged: {error}") from error
    if (manifest.region, manifest.version) != (region, version):
        raise Damaged(f"{name} holds version {manifest.version} of region {manifest.region}: it was moved or copied")
    return manifest

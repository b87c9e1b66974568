"""What is in a store of backups. Nothing there is ever changed, unless it was damaged:

    backups/0000000012                 the record of backup 12
    contents/0000000012-5f0c...        its tables, views and manifests; later ones name the same where nothing changed
    files/regions/....0000000009.e3b0  a file under the name that it has in the cluster, with the backup that was the
                                       first to need it, and the SHA-256 of what is in it
    damaged/regions/....               empty: a proof has found that the copy of this name is damaged or gone
    staying/0000000011-81d3...         which backups up to 11 were not given up
    pinned/0000000012-17660...         empty: `backup create` began backup 12 then. A follower waits for it and keeps it
    spare/3                            on a disk: bytes without a meaning, which make room for such a list
    log/dn-1/...                       what came behind the files of the last backups: see behind.py
    moves/1766178943000-6f1a...        regions that got another owner by that moment, and where their log goes on
    copied/1766178943000-0000000012    all of the log up to that moment is copied, behind backup 12 and later ones
    proofs/0000000012-17660...         backup 12 was opened and read at that moment, and what was found
    proofs/sites-17660...              the live cluster was read as it would be without each site, and what was found

A backup counts when its record is there, and no list of those that stay leaves it out. Of two that finish under one
number, put-if-absent lets one. The newest record always stays, so no number is given twice.
"""

import hashlib
from collections.abc import Collection, Iterator
from typing import Annotated, NamedTuple, TypeVar

import msgspec
from msgspec import Struct
from msgspec.structs import replace
from zlib_ng.zlib_ng import crc32

from groundwork.core.database import Database
from groundwork.core.errors import OR_DAMAGED, Damaged, NewerFormat
from groundwork.core.ids import Count, Lane, Name
from groundwork.core.manifest import Manifest, Stay
from groundwork.core.table import Table

FORMAT_VERSION = 1
RECORDS, CONTENTS, FILES, STAYING, PROOFS = "backups/", "contents/", "files/", "staying/", "proofs/"
MOVES, COPIED, SPARE, ORIGIN, DAMAGED, PINNED = "moves/", "copied/", "spare/", "origin/", "damaged/", "pinned/"
Digest = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]
T = TypeVar("T")


class Copy(Struct, frozen=True, array_like=True):
    """Where the copy of a file is: which backup made it, the SHA-256 of its bytes, and their CRC-32.

    The first names it; the second takes a tenth of the time, and a restore compares only that. It is None where it was
    not counted by who finished the backup.
    """

    backup: Count
    digest: Digest
    crc: Count | None = None


def copy_of(number: int, body: bytes | memoryview) -> Copy:
    """That backup makes it. For a worker: it looks at every byte."""
    return Copy(number, hashlib.sha256(body).hexdigest(), crc32(body))


class Sum(Struct, frozen=True, array_like=True):
    """What the owner of a region had in the files of its manifest, when they were copied."""

    rows: Count
    checksum: Annotated[int, msgspec.Meta(ge=0)]  # of 64 bits


class KeptRegion(Struct, frozen=True, forbid_unknown_fields=True):
    """A region as it was: its manifest, and the copy of each file that this names, in that order."""

    manifest: Manifest
    copies: tuple[Copy, ...]
    sum: Sum | None = None  # None: it was not asked
    lacks: str = ""  # why this is only the beginning of what it acknowledged; empty: it is all

    def files(self) -> Iterator[tuple[str, Copy]]:
        """Its files, by their names in the cluster."""
        return zip((sst.key for sst in self.manifest.ssts), self.copies, strict=True)


class Contents(Struct, frozen=True, forbid_unknown_fields=True):
    """Everything that a cluster is made from again."""

    tables: tuple[Table, ...]
    databases: tuple[Database, ...]
    regions: tuple[KeptRegion, ...]  # in the order of tables
    base: str = ""  # the name of older contents: as a document, regions that are not here are as they were there

    def copies(self) -> Iterator[tuple[str, Copy]]:
        """All files, by their names in the cluster."""
        for region in self.regions:
            yield from region.files()

    def without(self, base: "Contents", name: str) -> "Contents":
        """As a document: without the regions that `base`, of that name, has as they are. All, where these are few."""
        before = {region.manifest.region: region for region in base.regions}
        changed = tuple(region for region in self.regions if before.get(region.manifest.region) != region)
        few = 2 * len(changed) > len(self.regions)
        return replace(self, base="") if few else replace(self, regions=changed, base=name)

    def upon(self, base: "Contents") -> "Contents":
        """The inverse."""
        regions = {region.manifest.region: region for region in (*base.regions, *self.regions)}
        return replace(self, regions=tuple(regions[region] for table in self.tables for region in table.region_ids))


class Staying(Struct, frozen=True, forbid_unknown_fields=True):
    """The backups up to a number that were not given up."""

    until: Count
    numbers: tuple[Count, ...]

    def counts(self, number: int) -> bool:
        """Whether this list leaves it its place."""
        return number > self.until or number in self.numbers


class Clocks(NamedTuple):
    """How far the clocks of datanodes were ahead of that which the times of a backup are of, in milliseconds."""

    least: int
    most: int

    @property
    def apart_ms(self) -> int:
        """No two of all these differed by more."""
        return max(0, self.most) - min(0, self.least)


class Record(Struct, frozen=True, forbid_unknown_fields=True):
    """What is told of a backup without reading its contents. Times are for people."""

    number: Count
    cluster_id: Name
    contents: Name  # the name of its contents
    began_ms: Count
    ended_ms: Count
    tables: Count
    regions: Count
    rows: Count  # in its files: one that was written twice may count twice
    files: Count
    bytes: Count
    copied_files: Count  # by this very backup; the others were there
    copied_bytes: Count
    summed: bool = False  # owners were asked for checksums
    incomplete: Count = 0  # regions of which it has only the beginning
    log: tuple[tuple[Lane, Count], ...] = ()  # from where on these lanes have what its files lack
    clocks: Clocks | None = None  # when it began; None: no datanode said

    @property
    def pin(self) -> str:
        """The key that pins it, and no other backup that has raced it for its number."""
        return pin_key(self.number, self.began_ms)

    @property
    def complete_ms(self) -> int:
        """No clock said later than that when anything was written that is in its files."""
        return self.ended_ms + (self.clocks.most if self.clocks is not None else 0)


class Move(Struct, frozen=True, forbid_unknown_fields=True):
    """Where the log of a region goes on behind a backup that knows one of these stays."""

    region: int
    epoch: Count  # what it wrote up to this one is in these stays
    stays: tuple[Stay, ...]  # one after the other, without a gap


class Moves(Struct, frozen=True, forbid_unknown_fields=True):
    """All that were noticed at one moment."""

    regions: tuple[Move, ...]


class Copied(Struct, frozen=True, forbid_unknown_fields=True):
    """A follower's note of how far all of the log is copied. Nothing else tells an idle lane from a lost one."""

    until_ms: Count  # everything that was acknowledged before is copied
    first: Count  # since this backup began, no region got an owner, and no table was made or altered
    ends: tuple[tuple[Lane, Count], ...]  # each lane has all of that below this position

    @property
    def key(self) -> str:
        """Its name in the store of backups."""
        return f"{COPIED}{self.until_ms}-{self.first:010d}"


class ProvenTable(Struct, frozen=True):
    """What was read of a table."""

    name: str
    regions: Count
    compared: Count  # with what their owners had
    rows: Count


class Proof(Struct, frozen=True, forbid_unknown_fields=True):
    """That a backup was opened and read, and what was found. Times are for people."""

    number: Count
    cluster_id: Name
    taken_ms: Count  # everything that was acknowledged before is in the backup
    began_ms: Count
    took_ms: Count
    kept_ms: Count  # what was written before would have come back, had everything been lost when the proof began
    tables: tuple[ProvenTable, ...]
    wrong: tuple[str, ...]  # a sentence for each region that is not as it was, and one for a damaged log


class SiteLoss(Struct, frozen=True, forbid_unknown_fields=True):
    """The regions of a site, read as they would be after its loss."""

    site: str
    regions: tuple[str, ...]  # that others would take over
    compared: Count  # with what their owners have
    rows: Count
    logged: Count  # rows that they would replay: one that was written twice counts twice
    without: str  # the address of the store that was left out; empty: objects are in no site
    wrong: tuple[str, ...]  # a sentence for each region that others would not have as it is

    @property
    def doubts(self) -> tuple[str, ...]:
        """Why it is not proven that nothing would be lost."""
        left = len(self.regions) - self.compared
        silent = f"{left:,} of its regions could not be compared with what their owners have"
        return (*self.wrong, silent) if left else self.wrong


class Losses(Struct, frozen=True, forbid_unknown_fields=True):
    """That the cluster bears the loss of each site, as it was at that moment. Times are for people."""

    cluster_id: Name
    began_ms: Count
    took_ms: Count
    sites: tuple[SiteLoss, ...]

    @property
    def wrong(self) -> tuple[str, ...]:
        """Of all sites."""
        return tuple(f"without {one.site}, {text}" for one in self.sites for text in one.doubts)


class File(NamedTuple):
    """A file in the store of backups."""

    name: str  # in the cluster
    copy: Copy

    @property
    def key(self) -> str:
        """Its key in the store of backups."""
        return f"{FILES}{self.name}.{self.copy.backup:010d}.{self.copy.digest}"

    @property
    def mark(self) -> str:
        """The key of the object which says that it is damaged."""
        return DAMAGED + self.key.removeprefix(FILES)


def record_key(number: int) -> str:
    return f"{RECORDS}{number:010d}"


def pin_key(number: int, began_ms: int) -> str:
    return f"{PINNED}{number:010d}-{began_ms}"


def number_of(key: str) -> int:
    """The number with which the last part of a key begins."""
    return int(key.rpartition("/")[2].partition("-")[0])


def file_of(key: str) -> File:
    """The inverse of File.key."""
    name, number, digest = key.removeprefix(FILES).rsplit(".", 2)
    return File(name, Copy(int(number), digest))


def reusable(base: Contents | None, number: int, keys: Collection[str] | None) -> dict[str, Copy]:
    """The copies that backup `number` may name: those of the one before it, and those that it has made itself.

    What only an older one names may be deleted at any moment. `keys` are all files that are there, where it was looked:
    one that was lost is copied again.
    """
    own = [file for file in map(file_of, keys or ()) if file.copy.backup == number]
    before = [File(*pair) for pair in base.copies()] if base is not None else []
    return {file.name: file.copy for file in [*before, *own] if keys is None or file.key in keys}


class _Document(Struct, forbid_unknown_fields=True):
    format: int
    crc: str
    backup: msgspec.Raw


class _Format(Struct):
    format: int


def encode(document: Record | Contents | Staying | Moves | Copied | Proof | Losses) -> bytes:
    """With its version, and a checksum."""
    raw = msgspec.json.encode(document)
    return msgspec.json.encode(_Document(FORMAT_VERSION, f"{crc32(raw):08x}", msgspec.Raw(raw)))


def decode(body: bytes, kind: type[T], name: str, advice: str = "") -> T:
    """The inverse. Raises Damaged, with that advice, for what is no such document; NewerFormat for a newer one."""
    then = f". {advice}" if advice else ""
    try:
        version = msgspec.json.decode(body, type=_Format).format
        if version > FORMAT_VERSION:
            raise NewerFormat(
                f"{name} has format {version}, and this release knows {FORMAT_VERSION}: run the newer one. {OR_DAMAGED}"
            )
        document = msgspec.json.decode(body, type=_Document)
        if f"{crc32(document.backup):08x}" != document.crc:
            raise Damaged(f"{name} was altered: it fails its checksum{then}")
        return msgspec.json.decode(document.backup, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Damaged(f"{name} is no document of a backup, or was altered: {error}{then}") from error

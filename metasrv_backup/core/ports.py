"""What backups ask of a running cluster, beside its object store."""

from collections.abc import AsyncGenerator, Collection, Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol

from groundwork.core.database import Database, View
from groundwork.core.ids import Lane
from groundwork.core.manifest import Manifest
from groundwork.core.table import Table
from metasrv_backup.core.documents import Clocks, Contents, KeptRegion, Record, Sum


class Catalog(NamedTuple):
    """What the cluster has, by table id and by name."""

    tables: Mapping[int, Table]
    databases: Mapping[str, Database]

    def contents(self, regions: Mapping[int, KeptRegion]) -> Contents:
        """The tables of which every region is there. The others were made or dropped meanwhile."""
        tables = tuple(one for _, one in sorted(self.tables.items()) if all(r in regions for r in one.region_ids))
        kept = tuple(regions[region_id] for table in tables for region_id in table.region_ids)
        return Contents(tables, tuple(database for _, database in sorted(self.databases.items())), kept)


class Settled(NamedTuple):
    """A region that has all that it acknowledged in files: these are the same since that version of its manifest."""

    epoch: int
    version: int


class Held(NamedTuple):
    """What datanodes have, each at one moment."""

    settled: Mapping[int, Settled]  # by region; all others are to be flushed
    log: Mapping[Lane, int]  # what a lane has below that position is in their memory, or in files
    versions: Mapping[int, int]  # by region: of the manifest that its owner goes by
    clocks: Clocks | None = None  # None: nobody said


class Logged(NamedTuple):
    """A region with all that its log has behind its files, as a flush would leave it."""

    manifest: Manifest
    bodies: Mapping[str, bytes]  # of the files that were made of the log: the store of the cluster lacks them
    lacks: str  # why the log could be read no further; the manifest may be too old for it


class Progress(NamedTuple):
    """How far a backup is."""

    regions: int
    of_regions: int
    files: int  # copied
    bytes: int


class Logs(Protocol):
    """What regions wrote, read without their owners. It changes nothing."""

    def flushed(self, manifests: Sequence[Manifest]) -> AsyncGenerator[Logged, None]:
        """Each of these regions, in their order. Raises StoreUnavailable."""
        ...


class LogsBehind(Logs, Protocol):
    """What regions wrote behind a backup."""

    async def behind(self, record: Record, manifests: Iterable[Manifest]) -> Sequence[Manifest]:
        """Those of the backup of which there is more, as flushed() takes them. Raises StoreUnavailable, Damaged."""
        ...


class Cluster(Protocol):
    """A running cluster. What it refuses is raised as Refused, a silence that lasts as Unknown."""

    async def catalog(self) -> Catalog:
        """All tables and databases. The answer may be a little old."""
        ...

    async def held(self, region_ids: Collection[int]) -> Held:
        """Which of these regions are settled, and how far the log was then.

        It costs one question for each datanode. One that does not answer leaves its regions out.
        """
        ...

    def owners(self) -> Mapping[int, int]:
        """The regions that are served, with the epochs of their owners. It may be a little old.

        While they stay the same, it should be the very same object: then nobody has to compare them.
        """
        ...

    def versions(self) -> Mapping[int, int]:
        """The tables, with the versions of their schemas. It may be a little old."""
        ...

    def first_token(self) -> int:
        """The first token of this cluster: no owner has had a lower epoch. It is 0 where metasrv is too old to say."""
        ...

    def routes_age_ms(self) -> float:
        """How old those two may be: the time since they were last known to lack nothing. It may be infinite."""
        ...

    async def changed(self, within_ms: float) -> None:
        """Until any region or owner changes, at most so long."""
        ...

    async def flush(self, region_id: int) -> int | None:
        """Have its owner write to files what it acknowledged so far; the epoch that it has, None where it was dropped.

        It may be a former owner, who was never told: then the region has a manifest of a higher epoch.
        """
        ...

    async def sum(self, region_id: int) -> tuple[int, Sum] | None:
        """What its owner has in files, and the version of the manifest that names them; None where it cannot say."""
        ...

    async def reserve_table(self, newest_token: int) -> int:
        """An id that no table has, nor had; tokens go on above that one."""
        ...

    async def check_not_dropping(self, table: Table) -> None:
        """Raises Refused where a table of its id or its name is still being dropped: no catalog lists that."""
        ...

    async def restore_table(self, table: Table) -> None:
        """Make a table whose manifests are there; returns when all its regions serve, or it was dropped."""
        ...

    async def await_table(self, table: Table) -> None:
        """Returns when all regions of a table of the catalog serve, or it was dropped."""
        ...

    async def add_database(self, database: Database) -> int:
        """Without its views. One that has a time to live or tables stays as it is; returns the time that counts."""
        ...

    async def add_view(self, database: str, view: View) -> None:
        """Fine where it is there. Raises Refused where a table or another query has its name."""
        ...

    async def note(self, record: Record) -> None:
        """Have it remembered that a backup was taken, if anybody can."""
        ...

    async def note_log(self, record: Record, copied_ms: int) -> None:
        """The same of the log behind that backup: what was written before `copied_ms` is copied."""
        ...

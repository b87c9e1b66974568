"""How a table comes back: under which name, and with which first manifests."""

from collections.abc import Collection, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from msgspec.structs import replace

from groundwork.core.database import Database
from groundwork.core.errors import BadInput, Refused
from groundwork.core.ids import partition_of, region_id
from groundwork.core.manifest import Manifest, Sst, sst_folder
from groundwork.core.table import DATABASE, INFORMATION_SCHEMA, NAME_BYTES_MAX, Table, title_of
from metasrv_backup.core.documents import Contents, File, KeptRegion, Record
from metasrv_backup.core.ports import Catalog

DATABASES_NAMED_MAX = 20  # in one error
OLDER = "If it was dropped before this one, name an older backup, by its number or by --to"

RESTORE = "restore"  # the owner in the first manifest of a region that comes back


class Return(NamedTuple):
    """A table that is to come back: as it was, but for its name; its regions in the order of partitions."""

    table: Table
    regions: tuple[KeptRegion, ...]

    def under(self, ttl_ms: int) -> "Return":
        """In a database with that time to live. Where the table has another one, that is its own from now on."""
        return self if self.table.ttl_ms == ttl_ms else Return(replace(self.table, own_ttl=True), self.regions)

    @property
    def files(self) -> list[File]:
        """All that it needs."""
        return [File(*pair) for region in self.regions for pair in region.files()]

    @property
    def ssts(self) -> list[Sst]:
        """What its manifests say of each of these files."""
        return [sst for region in self.regions for sst in region.manifest.ssts]

    @property
    def bytes(self) -> int:
        """Of its files."""
        return sum(sst.bytes for sst in self.ssts)

    @property
    def newest_token(self) -> int:
        """No row and no manifest of it has a higher one."""
        return max(region.manifest.epoch for region in self.regions)


def title(table: Table) -> str:
    """As people name it."""
    return title_of(table.database, table.name)


def of_database(contents: Contents, name: str, new_name: str = "") -> Contents:
    """That database alone, perhaps under another name: then without its views, which read the old one.

    Raises BadInput where the backup has no such database, or none can have the new name.
    """
    named = [database for database in contents.databases if database.name == name]
    if not named:
        known = ", ".join(database.name for database in contents.databases[:DATABASES_NAMED_MAX])
        if (more := len(contents.databases) - DATABASES_NAMED_MAX) > 0:
            known += f", and {more:,} more"
        raise BadInput("--database", f"the backup has no database {name!r}; those that it has: {known}. {OLDER}")
    if new_name == INFORMATION_SCHEMA:
        raise BadInput("--as", f"{new_name} is there in every cluster, and holds no tables of yours: take another name")
    database = replace(named[0], name=new_name, views=()) if new_name else named[0]
    tables = tuple(replace(one, database=database.name) for one in contents.tables if one.database == name)
    kept = {region for one in tables for region in one.region_ids}
    regions = tuple(region for region in contents.regions if region.manifest.region in kept)
    return Contents(tables, (database,), regions)


def _title_among(name: str, titles: Collection[str], contents: Contents) -> str:
    """The title of the table that somebody means. Raises BadInput where the backup has none."""
    meant = (name, title_of(DATABASE, name.removeprefix(f"{DATABASE}/")))
    if found := [one for one in meant if one in titles]:
        return found[0]
    for database in contents.databases:
        for view in database.views:
            if title_of(database.name, view.name) in meant:
                raise BadInput("--table", f"{name!r} is a view. Make it again by CREATE VIEW, with: {view.query}")
    said = f"the backup has no table {name!r}; `metactl backup show` lists those that it has. {OLDER}"
    raise BadInput("--table", said)


def returns(contents: Contents, names: Sequence[str] = (), new_name: str = "") -> list[Return]:
    """What is to come back, the most wanted first: those tables, or all. Of one alone the name may be another.

    Raises BadInput where the backup has no such table, or no table can have that name.
    """
    regions = {region.manifest.region: region for region in contents.regions}
    found = [Return(table, tuple(regions[region] for region in table.region_ids)) for table in contents.tables]
    titles = {title(one.table) for one in found}
    names = [_title_among(name, titles, contents) for name in names]
    wanted = sorted(
        (one for one in found if not names or title(one.table) in names), key=lambda one: -one.table.priority
    )
    if not (names and new_name):  # a database has its new name already
        return wanted
    [(table, its_regions)] = wanted
    database, plain = new_name.split("/", 1) if "/" in new_name else ("", new_name)
    if not 0 < len(plain.encode()) <= NAME_BYTES_MAX:
        raise BadInput("--as", f"write NAME or DATABASE/NAME, with a NAME of 1 to {NAME_BYTES_MAX} bytes")
    return [Return(replace(table, name=plain, database=database or table.database), its_regions)]


def check_views(databases: Sequence[Database], catalog: Catalog) -> None:
    """Raises Refused where the name of one of their views means another query by now: that would stay."""
    there = {(one.name, view.name): view.query for one in catalog.databases.values() for view in one.views}
    for database in databases:
        for view in database.views:
            if there.get((database.name, view.name), view.query) != view.query:
                raise Refused(
                    "exists",
                    f"there is a view {title_of(database.name, view.name)} already, with another query than in the"
                    " backup: drop it, and type the same again. Or keep it, and restore the tables by --table",
                )


def complete_at(records: Sequence[Record], moment_ms: int, now_ms: int) -> Record:
    """The last backup that has nothing later than that moment. Raises BadInput where there is none, or none yet."""
    if moment_ms > now_ms:
        raise BadInput("--to", f"{moment(moment_ms)} UTC is in the future: it is {moment(now_ms)} UTC now")
    found = [record for record in records if record.complete_ms <= moment_ms]
    if not found:
        raise BadInput(
            "--to",
            f"no backup is so old: the first that there is was complete at {moment(records[0].complete_ms)} UTC"
            if records[1:] else f"backup {records[0].number} was complete only at {moment(records[0].complete_ms)} UTC",
        )  # fmt: skip
    later = [one for one in records if one.number < found[-1].number and moment_ms < one.complete_ms <= now_ms]
    if later:
        raise BadInput(
            "--to",
            f"a clock was wrong: backup {found[-1].number} came after backup {later[-1].number}, and has an earlier"
            " time. So it may have rows from after that moment. See `metactl backup list`, and give the number of a"
            " backup together with --to",
        )
    return found[-1]


def moment(wall_ms: int) -> str:
    """That moment for people, in UTC."""
    return datetime.fromtimestamp(wall_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S")


def lacking(wanted: Sequence[Return], there: Collection[str]) -> dict[str, list[str]]:
    """The keys of the files that are not there any more, by table."""
    found: dict[str, list[str]] = {}
    for one in wanted:
        gone = [file.key for file in one.files if file.key not in there]
        if gone:
            found[title(one.table)] = gone
    return found


def incomplete(wanted: Sequence[Return]) -> list[str]:
    """A sentence for each region of which there is only the beginning."""
    return [
        f"{title(one.table)}, partition {partition_of(region.manifest.region)}: {region.lacks}"
        for one in wanted for region in one.regions if region.lacks
    ]  # fmt: skip


def expired(wanted: Sequence[Return], taken_ms: int, now_ms: int) -> list[str]:
    """A sentence for each table with files of times that it kept when the backup was taken, and keeps no more."""
    found = []
    for one in wanted:
        then, now = one.table.expires_below(taken_ms), one.table.expires_below(now_ms)
        if then < now and any(sst.min_ts < now and sst.max_ts >= then for sst in one.ssts):
            before = moment(now_ms - one.table.ttl_ms)
            found.append(
                f"{title(one.table)} has a time to live, so its rows from before {before} UTC do not come back"
            )
    return found


def first_manifest(kept: Manifest, table: Table, partition: int, nonce: str) -> Manifest:
    """Of a region that comes back: the files of the old one under its own names, and no log."""
    region = region_id(table.table_id, partition)
    ssts = tuple(replace(sst, key=new_key(sst.key, region)) for sst in kept.ssts)
    return replace(
        kept, region=region, version=1, owner=RESTORE, nonce=nonce, table=table.as_stored(), ssts=ssts,
        stays=(),
    )  # fmt: skip


def is_from_before(contents: Contents, first_token: int) -> bool:
    """Whether its regions were owned before a cluster began. One that no datanode has opened yet says nothing."""
    epochs = [one.manifest.epoch for one in contents.regions if one.manifest.epoch and one.manifest.owner != RESTORE]
    return bool(epochs) and max(epochs) < first_token


def new_key(key: str, region: int) -> str:
    """The name of a region's file in another region."""
    return f"{sst_folder(region)}{key.rpartition('/')[2]}"

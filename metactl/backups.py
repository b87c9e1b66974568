"""What backups need of the world: the store that they are in, that of the cluster, and the cluster itself."""

import os
import shutil
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

import click
import msgspec

from groundwork.client.routes import RouteClient
from groundwork.client.same_store import check_same_store
from groundwork.core.errors import BadInput, StoreUnavailable, Trimmed, Unknown
from groundwork.core.ids import Lane
from groundwork.core.manifest import Manifest
from groundwork.core.ports import Chunk, Clock, LogReader, ObjectStore, Workers
from groundwork.lanes.objects import ObjectsLog
from groundwork.lanes.places import LaneLimits
from groundwork.lanes.reader import read_lane
from groundwork.objects import open_object_store
from groundwork.objects.directory import DirectoryStore
from groundwork.objects.generations import PREFIX, check_begun
from groundwork.objects.sites import SitesStore
from groundwork.runtime.accounts import check_not_root_in, who
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import ClusterId, ObjectStoreConfig, TlsConfig, load_config
from groundwork.runtime.disk import exists, is_folder
from groundwork.runtime.extras import brought_by
from groundwork.runtime.mounts import check_mounted
from groundwork.runtime.workers import ThreadWorkers
from metactl.asking import Unreachable
from metactl.context import Settings, read_context
from metactl.stores import room, statuses
from metasrv_backup.archive import NotInStore
from metasrv_backup.cluster import RunningCluster
from metasrv_backup.core.behind import RESUMABLE
from metasrv_backup.core.documents import RECORDS, Record
from metasrv_backup.core.ports import Logged
from metasrv_backup.kept_log import KeptLog
from metasrv_backup.patience import PATIENCE_MS, PatientStore, unless_it_hangs
from metasrv_backup.shelf import Shelf

if TYPE_CHECKING:
    from datanode_agent.engine.offline import Offline

T = TypeVar("T")
THREADS = 8
SLOWNESS = 8  # a put has time for 1 Mbit/s at once: a command does not live to learn that its line is thin
PROOF_BYTES = 1 << 20  # its record, and the page
SAID_MS, PASSES_MS = 30_000, 1_000
IN_KAFKA = "if its log is in Kafka, only datanodes read it"
SYSTEM_FILES = (Path("/etc/metasrv/metasrv.toml"), Path("/etc/metasrv/datanode.toml"))  # as the unit may read them


class StoreSettings(msgspec.Struct, frozen=True):
    """What is read of the configuration file of a datanode, or of metasrv."""

    cluster_id: ClusterId
    object_store: ObjectStoreConfig
    tls: TlsConfig | None = None
    log_store: str = ""  # only a datanode says it


class LanesHere(ObjectsLog):
    """Read by who was not told where datanodes keep their log, and has time."""

    def __init__(self, store: ObjectStore, clock: Clock, workers: Workers) -> None:
        super().__init__(store, clock, workers, LaneLimits(append_ms=PATIENCE_MS))

    async def read(self, lane: Lane, start: int, end: int | None) -> AsyncIterator[Chunk]:
        """As the port has it. Raises Trimmed for a lane that was never opened in this store, too."""
        async with aclosing(self._chunks(lane, start, end)) as chunks:
            while (chunk := await unless_it_hangs(anext(chunks, None), lambda _: None)) is not None:
                yield chunk

    async def _chunks(self, lane: Lane, start: int, end: int | None) -> AsyncGenerator[Chunk, None]:
        opened, *_ = await self._places.fetch_run(lane, 0, 1, self._places.deadline_ms())
        if opened is None and await self._patiently(partial(self._places.highest, lane, 1)) is None:
            raise NotInStore(f"lane {lane} is not in the object store: {IN_KAFKA}")
        if opened is None:
            raise Trimmed(f"the first object of lane {lane} was deleted, and others may be gone with it")
        async for chunk in self._rest(lane, max(start, 1)) if end is None else super().read(lane, start, end):
            yield chunk

    async def _patiently(self, call: Callable[[], Coroutine[None, None, T]]) -> T:
        return await self._places.patiently(call, self._places.deadline_ms())

    async def _highest(self, lane: Lane, start: int) -> int:
        """An error page can look like an empty listing. So this one begins at an object that should be there."""
        for known in (start - 1, 0):
            if (highest := await self._places.highest(lane, known)) is not None:
                return highest
        raise StoreUnavailable(f"the store lists nothing of lane {lane}, and has its first object")

    async def _rest(self, lane: Lane, start: int) -> AsyncIterator[Chunk]:
        """At least as far as the next owner would read: a deleted object is not taken for the end."""
        highest = await self._patiently(partial(self._highest, lane, start))
        if highest < start:
            return
        async with aclosing(read_lane(self._places, lane, start, None)) as chunks:
            async for chunk in chunks:
                yield chunk
                start = chunk.position + 1
                if start > highest:  # its owner may write faster than this reads
                    return
        if start < highest:  # only the objects behind a gap can tell a deleted one from a put that is on its way
            async for chunk in super().read(lane, start, await self.end_of(lane)):
                yield chunk


class StoreLogs:
    """The Logs port, by the code that datanodes replay with: it is slow to load, and few backups need it."""

    def __init__(self, lanes: LogReader, workers: Workers) -> None:
        self._lanes, self._workers = lanes, workers

    async def flushed(self, manifests: Sequence[Manifest]) -> AsyncGenerator[Logged, None]:
        """As the port has it."""
        if not manifests:
            return
        with brought_by("datanode"):
            # On a busy host this takes many seconds, in which the loop has to go on copying the log.
            await self._workers.run(partial(import_module, "datanode_agent.engine.offline"))
            from datanode_agent.engine.offline import as_flushed, read_offline
        async with aclosing(read_offline(self._lanes, manifests)) as regions:
            async for found in regions:
                yield Logged(*await self._workers.run(partial(as_flushed, self._counting(found))))

    def _counting(self, found: "Offline") -> "Offline":
        return found


class KeptLogs(StoreLogs):
    """The LogsBehind port, on what was copied."""

    def __init__(self, kept: KeptLog, workers: Workers) -> None:
        super().__init__(kept, workers)
        self._kept = kept

    async def behind(self, record: Record, manifests: Iterable[Manifest]) -> Sequence[Manifest]:
        """As the port has it."""
        return await self._kept.behind(record, manifests)

    def _counting(self, found: "Offline") -> "Offline":
        """Up to the last epoch that is known: with a later one it may have been in another lane before."""
        manifest, rows = found.manifest, found.rows
        known = found._replace(rows=[row for row in rows if row.epoch <= manifest.epoch])
        if manifest.nonce == RESUMABLE and len(known.rows) < len(rows):  # the next backup must not go on behind them
            return known._replace(lacks="its log goes on under an owner that the follower has not noted")
        return known


class Surroundings(NamedTuple):
    """A running cluster with its object store."""

    cluster: RunningCluster
    cluster_id: str
    store: PatientStore
    lanes: LanesHere  # the log of its datanodes
    without: Callable[[str], ObjectStore]  # what is left of the object store when the store at this address is lost
    room: Callable[[], int | None]  # the bytes that are free in it; None where nobody can say. It may take seconds
    check: Callable[[], None]  # raises BadInput where the configuration names another object store by now


def place(text: str, endpoint: str) -> ObjectStoreConfig:
    """Where backups are: a directory, or s3://BUCKET/PREFIX. Raises BadInput."""
    if ":/" not in text:  # s3:/BUCKET is a slip, and no folder
        return ObjectStoreConfig(directory=str(Path(text).resolve()))
    bucket, _, prefix = text.removeprefix("s3://").partition("/")
    if not text.startswith("s3://") or not bucket:
        raise BadInput("PLACE", f"{text!r} is neither a directory nor of the form s3://BUCKET/PREFIX")
    return ObjectStoreConfig(s3_bucket=bucket, s3_prefix=prefix.rstrip("/"), s3_endpoint=endpoint)


class World:
    """For one command, on its event loop."""

    def __init__(self) -> None:
        self.clock = SystemClock()
        self.workers = ThreadWorkers("backup", THREADS)
        self._said_ms = self._failed_ms = float("-inf")  # when it was last said why it waits; when it last had to
        self._fails_since_ms = 0.0
        self._own = ObjectStoreConfig()  # that of the cluster

    async def shelf(self, text: str, endpoint: str, new: bool = False, changes: bool = False) -> Shelf:
        """The backups in that place. Raises BadInput where none can be: only a `new` one may be empty.

        Where nothing `changes`, its disk may be one that is only read.
        """
        config, store = await self._on_a_worker(partial(self._open, text, endpoint, new, changes))
        shelf = Shelf(PatientStore(store, self.clock, self._waits), text, on_a_disk=bool(config.directory))
        if await shelf.store.list(PREFIX):
            raise BadInput("PLACE", f"{text} is the object store of a cluster, not one for backups: name another place")
        if new and _share_a_disk(config.directory, self._own.directory):
            _say(f"{text} is on the disk that has the data, too, and is lost with it: better keep backups elsewhere")
        return shelf

    def _open(self, text: str, endpoint: str, new: bool, changes: bool) -> tuple[ObjectStoreConfig, ObjectStore]:
        config = place(text, endpoint)
        if config.directory:
            _check_there(Path(config.directory), new)
        try:
            if config.directory:
                only_read = not new and not changes
                if not only_read:
                    check_not_root_in(Path(config.directory) / RECORDS, "PLACE")
                store: ObjectStore = DirectoryStore(Path(config.directory), self.workers, only_read, mends=True)
            else:
                store = open_object_store(config, self.workers, slowness=SLOWNESS)
        except BadInput as error:
            if not error.field.startswith("object_store"):
                raise
            # The error names a setting of a configuration file. Here the user has typed that as PLACE.
            raise BadInput("PLACE", str(error).removeprefix(f"{error.field}: ")) from error
        return config, store

    async def _on_a_worker(self, work: Callable[[], T]) -> T:
        """For the first look at a directory, which may hang."""
        return await unless_it_hangs(self.workers.run(work), self._waits)

    def check_room(self, text: str, endpoint: str) -> None:
        """Raises BadInput where that place is too full for the record of a proof: it would be read for nothing."""
        room = _room(place(text, endpoint), None)
        if room is not None and room < PROOF_BYTES:
            raise BadInput("PLACE", f"{text} is full, and a proof leaves its record there: make room first, perhaps by"
                           " `metactl backup prune`")  # fmt: skip

    def _waits(self, why: str) -> None:
        """Now and then: each request is tried again and again, and the next one may reach another site."""
        now_ms = self.clock.now_ms()
        if now_ms - self._failed_ms > SAID_MS:
            self._fails_since_ms = now_ms
        self._failed_ms = now_ms
        if now_ms - self._fails_since_ms > PASSES_MS and now_ms - self._said_ms > SAID_MS:
            _say(f"waits, and goes on by itself once this is mended: {why}")
            self._said_ms = now_ms

    @asynccontextmanager
    async def cluster(self, settings: Settings, config: Path | None) -> AsyncIterator[Surroundings]:
        """The cluster that the options name, with the store of its configuration. Raises BadInput, Unreachable."""
        addresses, _ = settings.addresses()
        path = config or _configuration()
        found = load_config(path, StoreSettings)
        await self._on_a_worker(partial(_check_account, found.object_store))
        self._own = found.object_store
        opening = partial(
            open_object_store, found.object_store, self.workers, found.tls, slowness=SLOWNESS,
            cluster_id=found.cluster_id,
        )  # fmt: skip
        store = await self._on_a_worker(opening) if found.object_store.directory else opening()
        routes = RouteClient(addresses, found.cluster_id, settings.tls, self.clock)
        patient = PatientStore(store, self.clock, self._waits)
        check = partial(_check_same, path, found)
        cluster = RunningCluster(routes, settings.tls, self.clock, who(), _say, check)
        await routes.start()
        try:
            try:
                await routes.ready(1000 * settings.deadline_s)
            except Unknown as error:
                raise Unreachable(str(error)) from error
            await check_begun(patient, found.cluster_id)
            await check_same_store(store, routes.calls)
            lanes = LanesHere(store, self.clock, self.workers)
            room = partial(_room, found.object_store, settings.tls)
            yield Surroundings(cluster, found.cluster_id, patient, lanes, partial(_without, store, found), room, check)
        finally:
            await cluster.close()
            await routes.stop()


def _check_same(path: Path, known: StoreSettings) -> None:
    """A standalone that moves into another store writes that down, and goes on there."""
    if load_config(path, StoreSettings).object_store != known.object_store:
        raise BadInput("--config", f"{path} names another object store by now: do this again, to go on from there")


def _without(store: ObjectStore, settings: StoreSettings, address: str) -> ObjectStore:
    """All of it where objects are in no site."""
    left = [site for site in settings.object_store.sites if site != address]
    return SitesStore(left, settings.tls, without=address) if address else store


def _room(config: ObjectStoreConfig, tls: TlsConfig | None) -> int | None:
    """The bytes that an object store takes, as far as anybody can say."""
    if config.directory:
        return shutil.disk_usage(config.directory).free
    return room(statuses(config.sites, tls).values()) if config.sites else None


def _share_a_disk(place: str, data: str) -> bool:
    """Whether both are folders on one file system, as where the disk for backups is not mounted."""
    return bool(place and data) and Path(place).stat().st_dev == Path(data).stat().st_dev


def _check_there(place: Path, new: bool) -> None:
    """To open a directory would make it, or put something there. Backups that are there can be read on any disk."""
    lacking = not new and not is_folder(place / RECORDS)
    if new or lacking:
        check_mounted(place, "PLACE")
    if lacking:
        why = f"there are no backups in {place}" if is_folder(place) else f"there is no directory {place}"
        raise BadInput("PLACE", why)


def _configuration() -> Path:
    """A configuration file with the object store of the cluster. Raises BadInput where none is known."""
    context = read_context()
    own = [Path(context.folder) / name for name in ("datanode.toml", "dn-1.toml")] if context is not None else []
    found = next((path for path in (*own, *SYSTEM_FILES) if exists(path)), None)
    if found is None:
        raise BadInput("--config", "name the configuration file of a datanode: the cluster's object store is in it")
    return found


def has_log_in_kafka(config: Path | None) -> bool:
    """By that configuration, or by that of a datanode beside it. A log that was deleted looks the same in the store."""
    path = config or _configuration()
    readable = (one for one in (path, path.with_name("datanode.toml")) if os.access(one, os.R_OK))
    return any(load_config(one, StoreSettings).log_store == "kafka" for one in readable)


def _check_account(config: ObjectStoreConfig) -> None:
    """What another account puts there the datanodes could not delete."""
    if not config.directory:
        return
    try:
        owner = Path(config.directory).stat().st_uid
    except OSError as error:
        raise BadInput("--config", f"cannot use the object store {config.directory}: {error.strerror}") from error
    if owner != os.geteuid():
        raise BadInput(
            "--config",
            f"the object store {config.directory} belongs to another account, and this would leave files there that it"
            f" cannot delete: type the same behind `sudo -u '#{owner}'`",
        )


def _say(text: str) -> None:
    click.echo(text, err=True)

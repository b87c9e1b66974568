"""A standalone on a local disk becomes a cluster of three sites, each with a disk of its own (docs/sites.md).

The store of the standalone's site takes its large files where they are, and the other two copy them in the background.
What is small goes through the log of the stores, as all that they are given, and is in two sites at once.

Root types this. Whatever the standalone's folder or its settings name is read and written as the owner of that folder.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

import uvloop

from datanode_agent.config import DatanodeConfig
from datanode_agent.config import load as load_datanode
from datanode_agent.logs import open_kafka
from groundwork.core.errors import AlreadyExists, BadInput, NotFound
from groundwork.core.ports import Workers
from groundwork.objects import open_object_store
from groundwork.objects.sites import SitesStore
from groundwork.owned import still_to_come
from groundwork.owned.waiting import COME
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.runtime.accounts import Owner, OwnersWorkers
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import KafkaConfig, ObjectStoreConfig, load_config
from groundwork.runtime.disk import exists, is_folder
from groundwork.runtime.workers import ThreadWorkers
from metactl.local.cluster import Cluster
from metactl.local.moving import AT_ONCE, LOOK_S, SETTINGS, Move, Say, name_store, whole
from metactl.local.ports import is_free
from metactl.local.shared import check_here, check_lived_in, generation_in, users_in
from metactl.render import bytes_text
from metactl.stores import statuses
from metasrv.config import MetasrvConfig
from metasrv.config import load as load_metasrv
from metasrv_frontend.config import FrontendConfig
from sitestore.config import SitestoreConfig
from sitestore.config import load as load_store
from sitestore.core.body import LOGGED_BYTES
from sitestore.linking import Linking

OPENING_MS = 1_000  # as promised for the loss of a leader with a datanode: P5 in docs/ARCHITECTURE.md


def plan_of(folder: Path) -> str:
    """What grow() would do, for the question before it. Raises BadInput where that standalone cannot grow."""
    old = may_grow(folder).object_store.directory
    return f"move the data of the standalone in {folder} into the cluster. After that nothing starts on {old} any more"


def grow(
    folder: Path, site: SitestoreConfig, say: Say, may_start: Callable[[], None], here: MetasrvConfig | None = None,
    datanode: DatanodeConfig | None = None,
) -> None:  # fmt: skip
    """Return when the cluster has all that the standalone in `folder` had. Raises BadInput.

    `site` is the store of this machine, `here` the replica of metasrv that will be, and `datanode` a datanode.
    `may_start` is called once the programs of the cluster may be started.
    """
    files, owner = [folder / name for name in SETTINGS], Owner(folder)
    replica = may_grow(folder)
    if here is not None:
        check_same_state(folder, here.generation, here.state == "etcd")
    if datanode is not None:
        check_same_log(folder, datanode.kafka, "log_store")
    if datanode is not None and datanode.kafka is not None:
        uvloop.run(open_kafka(datanode, datanode.kafka, SystemClock()))
    _tell_of_users(folder, replica, say)
    _check(replica, owner, site, say)
    others = [address for name, address in site.peers.items() if name != site.node_id]
    objects = ObjectStoreConfig(sites=(site.peers[site.node_id], *others), tls=(here or site).tls)
    with _as(owner):
        its_datanode = Path(load_datanode(files[1]).data_dir)
    whole("--config", _move(replica, its_datanode, owner, site, objects, say, may_start, _kept_out(here, replica)))
    name_store(files, objects)
    say(
        f"delete {replica.object_store.directory} once `metactl stores` says that any one site may be lost: what the "
        "cluster deletes keeps its room as long as that is there"
    )


def _kept_out(here: MetasrvConfig | None, standalone: MetasrvConfig) -> set[str]:
    """The replica of this machine, where the standalone has its port: it cannot start before that has ended."""
    port = standalone.listen.rpartition(":")[2]
    if here is None or here.listen.rpartition(":")[2] != port or is_free(int(port)):
        return set()
    return {here.node_id}


@contextlib.contextmanager
def _as(owner: Owner) -> Iterator[None]:
    """As Owner.acting. Raises BadInput for what that account cannot do, but for a lock that another has."""
    try:
        with owner.acting():
            yield
    except BlockingIOError:
        raise
    except OSError as error:
        raise BadInput(
            "FOLDER",
            f"its owner cannot use {error.filename} ({error.strerror}). If you did not put that there, somebody may "
            "have taken over the standalone. Else mend it, and type the same again",
        ) from error


def settings_of(folder: Path) -> MetasrvConfig:
    """Those of the metadata of a standalone. Raises BadInput."""
    if not exists(folder / SETTINGS[0]):
        raise BadInput("FOLDER", f"{folder} is not the --data of a standalone: it lacks {SETTINGS[0]}")
    with _as(Owner(folder)):
        return load_metasrv(folder / SETTINGS[0])


def start_from(folder: Path, cluster: Cluster, say: Say) -> None:
    """Start a cluster on this machine that goes on with what the standalone in `folder` had. Raises BadInput."""
    cluster.layout.write()
    stores = [member.name for member in cluster.layout.of("store")]
    for name in stores:
        cluster.spawn(name)
    cluster.wait_ready(stores)
    others = [member.name for member in cluster.layout.members if member.kind != "store"]

    def start_the_others() -> None:
        while others:
            cluster.spawn(others.pop(0))

    datanode = load_datanode(cluster.layout.config_path(cluster.layout.of("datanode")[0].name))
    grow(folder, load_store(cluster.layout.config_path(stores[0])), say, start_the_others, datanode=datanode)
    start_the_others()  # a move that was as good as done before does not ask for them


def may_grow(folder: Path) -> MetasrvConfig:
    """The settings of a standalone that has its data on this disk. Raises BadInput."""
    replica = settings_of(folder)
    with _as(Owner(folder)):
        check_here(folder.resolve(), Path(replica.data_dir))
        if replica.state != "store":
            raise BadInput("FOLDER", f"{folder} has the settings of a cluster: name the --data of the standalone")
        if replica.object_store.sites:
            raise BadInput("FOLDER", "its data are in the stores of three sites already: start the cluster")
        if not replica.object_store.directory:
            raise BadInput("FOLDER", "its data are not on this disk: start the cluster on the store where they are")
        check_lived_in(replica.object_store)
    return replica


def check_same_log(folder: Path, kafka: KafkaConfig | None, option: str) -> None:
    """Raises BadInput where the cluster would look for the standalone's log in another place: no region would open."""
    with _as(Owner(folder)):
        own = load_datanode(folder / SETTINGS[1]).kafka
    if (own is None) != (kafka is None):
        where = "beside its objects" if own is None else f"in Kafka, at {','.join(own.bootstrap_servers)}"
        raise BadInput(option, f"the standalone has its log {where}: give the cluster the same")


def check_same_state(folder: Path, generation: int, in_etcd: bool) -> None:
    """Raises BadInput where the replicas would not go on with the standalone's metadata, once it has ended for good."""
    if in_etcd:
        raise BadInput("state", "a standalone grows into replicas that use their own disks: move into etcd afterwards")
    replica = settings_of(folder)
    with _as(Owner(folder)):
        own = generation_in(replica.object_store, replica.cluster_id)
    if own != generation:
        raise BadInput(
            "generation",
            f"the standalone is of {own}, and the cluster of {generation}: write `generation = {own}` into every "
            "metasrv.toml of the cluster, and type `metactl grow`",
        )


def _tell_of_users(folder: Path, replica: MetasrvConfig, say: Say) -> None:
    with _as(Owner(folder)):
        file = load_config(folder / SETTINGS[2], FrontendConfig).users_file
        if file or users_in(replica.object_store):
            say(
                "users do not come along, and a frontend without a users_file lets everybody in who reaches it: give "
                f"each a copy of {file or folder / 'users'} before it starts"
            )


def _check(replica: MetasrvConfig, owner: Owner, site: SitestoreConfig, say: Say) -> None:
    if site.cluster_id != replica.cluster_id:
        raise BadInput(
            "cluster_id", f"write {replica.cluster_id}, that of the standalone, into all files of the cluster"
        )
    if site.witness == site.node_id:
        raise BadInput("witness", "this store keeps no files: make another one the witness")
    replies = _stores(site, say)
    if not is_folder(Path(site.data_dir)):
        raise BadInput("data_dir", f"there is no {site.data_dir}: type this on the host of {site.node_id}")
    device = Path(site.data_dir).stat().st_dev
    with _as(owner):
        files = list(_files(Path(replica.object_store.directory)))
    size = sum(file.st_size for file in files)
    stay = (f.st_size for f in files if f.st_size > LOGGED_BYTES and (f.st_dev, f.st_uid) == (device, owner.uid))
    copied = size - sum(stay)
    for reply in replies:
        _check_room(reply, copied if reply.node_id == site.node_id else size)


def _stores(site: SitestoreConfig, say: Say) -> Collection[pb.StatusReply]:
    """What the stores say of themselves, as soon as all three are ready."""
    told: list[str] = []
    while True:
        found = statuses(list(site.peers.values()), site.tls, needs_all=True)
        ready = [reply for reply in found.values() if reply is not None and not reply.waits_for]
        if len(ready) == len(found):
            return ready
        waiting = [address for address, reply in found.items() if reply not in ready]
        if waiting != told:
            say(f"waits until all three stores are ready: {', '.join(waiting)}")
        told = waiting
        time.sleep(LOOK_S)


def _check_room(reply: pb.StatusReply, size: int) -> None:
    """What the store has already is of an attempt that was interrupted."""
    room = reply.free_bytes - reply.reserve_bytes + reply.bytes - reply.lacking_bytes
    if room < size and not reply.witness:
        raise BadInput(
            "FOLDER",
            f"{bytes_text(size)} of it must be copied to {reply.node_id}, which has room for {bytes_text(max(0, room))}"
            " beyond its reserve_bytes: make room there, and type the same again",
        )


def _files(folder: Path) -> Iterator[os.stat_result]:
    """All below it, while some come and go."""
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            if path.is_file():
                yield path.stat()


class Growth(Move):
    """`may_start` is called once the programs of the cluster may be started: they wait for all of it."""

    TRIES_TARGET = False  # the stores of the sites are our own
    NOT_EMPTY = (
        "--config",
        "a cluster has begun in these stores, as it does where metasrv is started too early. If it has nothing that you"
        " need, stop all its programs, empty the data_dir of each, and start the stores alone",
    )

    def __init__(
        self, replica: MetasrvConfig, datanode: Path, owner: Owner, workers: Workers, target: SitesStore,
        linking: Linking, say: Say, may_start: Callable[[], None], kept_out: Collection[str],
    ) -> None:  # fmt: skip
        with _as(owner):
            source = open_object_store(replica.object_store, OwnersWorkers(workers, owner))
        super().__init__(replica, datanode, source, target, workers, say)
        self._owner, self._timing, self._kept_out = owner, replica.timing, frozenset(kept_out)
        self._files, self._linking, self._may_start = Path(replica.object_store.directory), linking, may_start
        self._process = ""  # of the store of this site

    def _in_folder(self) -> contextlib.AbstractContextManager[None]:
        return _as(self._owner)

    async def put(self, key: str) -> None:
        """A large file stays where it is."""
        if not self._is_large(key):
            await super().put(key)
            return
        with contextlib.suppress(NotFound, AlreadyExists):  # deleted meanwhile; done before, and nobody answered
            await self._patiently(lambda: self._linking.create(key, self._files / key))

    def _is_large(self, key: str) -> bool:
        with self._in_folder():
            try:
                return (self._files / key).stat().st_size > LOGGED_BYTES
            except FileNotFoundError:  # deleted meanwhile
                return False

    def _stands_alone(self, key: str) -> bool:
        """A large file is lost by itself."""
        return super()._stands_alone(key) or self._is_large(key)

    async def _mirror(self) -> int:
        """The store of this site alone may have a large file. Where it has started anew, its folder may be empty."""
        self._process = self._process or (await self._patiently(self._linking.status)).process
        while True:
            count = await super()._mirror()
            process = (await self._patiently(self._linking.status)).process
            if process == self._process:
                return count
            self._process, self._in_doubt = process, True

    async def ready(self) -> str:
        """When all replicas of metasrv wait."""
        await self.target.delete(await self.target.list(COME))  # who waited for an earlier attempt may have stopped
        self._may_start()
        while (missing := await still_to_come(self._to, self.clock)) is None or missing - self._kept_out:
            self.waits_for(f"{', '.join(sorted(missing or {'metasrv'}))} to be started with an empty data_dir")
            await asyncio.sleep(LOOK_S)
        more_s = (self._timing.election_ms_max + self._timing.lease_ms + OPENING_MS) / 1000
        start = f"the start of {', '.join(missing)}, and " if missing else ""
        return f"{start}up to {more_s:.1f} s more, until the cluster has a leader and its regions are open"


async def _move(
    replica: MetasrvConfig, datanode: Path, owner: Owner, site: SitestoreConfig, objects: ObjectStoreConfig, say: Say,
    may_start: Callable[[], None], kept_out: Collection[str],
) -> None:  # fmt: skip
    with contextlib.closing(ThreadWorkers("object-store", 2 * AT_ONCE)) as workers:
        target, linking = SitesStore(objects.sites, site.tls), Linking(site, workers, owner)
        try:
            await Growth(replica, datanode, owner, workers, target, linking, say, may_start, kept_out).run()
        finally:
            await linking.close()
            await target.close()

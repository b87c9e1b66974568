"""The cluster's generation markers in the object store: who may begin generation n is decided by put-if-absent.

`cluster/generations/{n:010d}` is a small JSON file that names the cluster. A bootstrap takes generation 1; who begins
again from an older state takes the next one. Tokens of lower generations are refused everywhere (T20). A datanode opens
no lane in a store that holds no marker of its cluster: nobody else would ever read what it acknowledged there.

`cluster/generations/{n:010d}.set-back` says that the stores began again by themselves under generation n. Its metasrv
may know of flushes that they lack, and would have the logs trimmed that are the only copy of those rows.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Protocol

import msgspec
from zlib_ng.zlib_ng import crc32

from groundwork.core.errors import (
    OR_DAMAGED,
    AlreadyExists,
    BadInput,
    Damaged,
    ForeignCluster,
    NotFound,
    StoreUnavailable,
)
from groundwork.objects.manifests import Readable

PREFIX = "cluster/generations/"
SET_BACK = ".set-back"
FORMAT = "metasrv-generation"
VERSION = 1


class Marker(msgspec.Struct, frozen=True, omit_defaults=True):
    """The body of a generation marker. `by`: "etcd", or the one replica that began it, where others must not.

    `home` says, for people, where the first generation keeps its log. Replicas with two logs would be two clusters.
    """

    format: str
    version: int
    cluster_id: str
    generation: int
    by: str = ""
    home: str = ""
    crc: str = ""  # empty in one of release 0.5, and in one that a person has corrected

    def checksum(self) -> str:
        """Of these fields in every version, so that damage is not taken for another cluster or a newer release."""
        return f"{crc32(msgspec.json.encode((self.version, self.cluster_id, self.by, self.home))):08x}"


class Store(Readable, Protocol):
    """What it takes of an object store to begin one."""

    async def create(self, key: str, body: bytes) -> None:
        """As ObjectStore.create."""
        ...


def key_of(generation: int) -> str:
    return f"{PREFIX}{generation:010d}"


async def newest(store: Readable, cluster_id: str) -> int:
    """The highest generation that has begun; 0 for none. Raises ForeignCluster where another cluster lives here."""
    return await _newest_of(store, await store.list(PREFIX), cluster_id)


def _markers(keys: Sequence[str]) -> list[str]:
    return [key for key in keys if key.removeprefix(PREFIX).isdecimal()]  # not a person's copies


async def _newest_of(store: Readable, keys: Sequence[str], cluster_id: str) -> int:
    return (await _read(store, markers[-1], cluster_id)).generation if (markers := _markers(keys)) else 0


async def note_set_back(store: Store) -> None:
    """Let no datanode serve before the next generation."""
    if markers := _markers(await store.list(PREFIX)):
        with suppress(AlreadyExists):  # the stores begin again once more
            await store.create(markers[-1] + SET_BACK, b"")


async def begin(store: Store, cluster_id: str, generation: int, by: str = "", home: str = "") -> None:
    """Take a generation, or find that the same has done so before, and was interrupted.

    Raises ForeignCluster where the store is another cluster's; BadInput where another replica has begun this
    generation, anybody a later one, or nobody the one before, and where rows show that the first one had gone on.
    """
    begun = await newest(store, cluster_id)
    check_not_over(begun, generation)
    if begun < generation - 1:
        raise BadInput("object_store", f"it has no generation {generation - 1} of cluster {cluster_id}: name its store")
    key, marker = key_of(generation), Marker(FORMAT, VERSION, cluster_id, generation, by, home)
    try:
        await store.create(key, msgspec.json.encode(msgspec.structs.replace(marker, crc=marker.checksum())))
    except AlreadyExists:
        other = await _read(store, key, cluster_id)
        _check_same(other, by)
        if generation == 1 and (await store.list("regions/") or await store.list("lanes/")):
            # From an empty state it would give out the same ids and tokens once more, over rows that are there.
            raise BadInput(
                "data_dir",
                f"no replica has the metadata of cluster {cluster_id}, whose rows are in this object store. If that "
                "cluster runs elsewhere, leave it alone. Else put back the data_dir of any replica and run "
                "`metasrv begin-again`, or restore a backup into a new cluster",
            ) from None
        if home and other.home and other.home != home:
            raise BadInput(
                by or "peers",
                f"the cluster has begun {other.home}, and this replica would begin a second one {home}: give all "
                "replicas the same settings. If the first beginning was the mistake, begin anew: with empty "
                "folders for all replicas, and an empty object store",
            ) from None


def _check_same(marker: Marker, by: str) -> None:
    if marker.by != by:
        who = marker.by or "a metasrv that keeps its state elsewhere"
        raise BadInput("--generation", f"{who} has begun generation {marker.generation}: go on there") from None


async def check_free(store: Readable, cluster_id: str, generation: int, by: str) -> None:
    """Raise BadInput where another has begun this generation, or anybody a later one. It changes nothing."""
    begun = await newest(store, cluster_id)
    check_not_over(begun, generation)
    if begun == generation:
        _check_same(await _read(store, key_of(begun), cluster_id), by)


async def begun_by(store: Readable, cluster_id: str, generation: int) -> str:
    """As its marker has it, which must be there."""
    return (await _read(store, key_of(generation), cluster_id)).by


def check_not_over(begun: int, generation: int) -> None:
    """Raise BadInput where a later generation has begun: others went on without who is of this one."""
    if begun > generation:
        raise BadInput(
            "generation",
            f"{begun} has begun, and this replica is of {generation}. Write `generation = {begun}` into its "
            "configuration. If its data_dir is the one that `begin-again` made for it, keep that. Otherwise the "
            "cluster goes on without its state: move its data_dir aside, and start it with an empty one while the "
            "others run",
        )


async def check_begun(store: Readable, cluster_id: str, to_serve: bool = False) -> None:
    """Raise BadInput where the cluster, which has begun, has not begun in this store; ForeignCluster where another has.

    `to_serve`: also where the store was set back since. StoreUnavailable: not known, ask again.
    """
    keys = await store.list(PREFIX)
    begun = await _newest_of(store, keys, cluster_id)
    if to_serve and key_of(begun) + SET_BACK in keys:
        raise BadInput(
            "object_store",
            "its stores have begun again, and metasrv has not. It would have logs deleted whose rows are nowhere else: "
            "stop all metasrv, and type `metasrv begin-again` on one host",
        )
    if begun == 0:
        raise BadInput(
            "object_store",
            f"it holds no {PREFIX} of cluster {cluster_id}: name the same store in all files of the cluster",
        )


async def _read(store: Readable, key: str, cluster_id: str) -> Marker:
    try:
        marker = msgspec.json.decode(await store.get(key), type=Marker)
    except NotFound as error:  # the store has just named it, and markers are never deleted
        raise StoreUnavailable(f"{key} is said to exist, and cannot be read yet") from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Damaged(f"{key} is not a generation marker: {error}. {_cure(key, cluster_id)}") from error
    if marker.crc and marker.crc != marker.checksum():
        raise Damaged(f"{key} fails its checksum. {_cure(key, cluster_id)}")
    if marker.version > VERSION:
        raise BadInput(
            "object_store", f"{key} is of version {marker.version}, newer than {VERSION}: upgrade metasrv. {OR_DAMAGED}"
        )
    if marker.format != FORMAT or key_of(marker.generation) != key:
        raise Damaged(f"{key} is damaged: it says {marker.format!r} {marker.generation}. {_cure(key, cluster_id)}")
    if marker.cluster_id != cluster_id:
        raise ForeignCluster(
            f"cluster_id: the object store belongs to cluster {marker.cluster_id}, this is {cluster_id}: "
            "correct cluster_id, or use an object store (or prefix) of its own"
        )
    return marker


def _cure(key: str, cluster_id: str) -> str:
    whole = msgspec.json.encode(Marker(FORMAT, VERSION, cluster_id, int(key.removeprefix(PREFIX)))).decode()
    return f'If this is the store of cluster {cluster_id}, correct it to {whole}, and keep its "by" if it has one'

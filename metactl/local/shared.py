"""What a local cluster or a standalone finds in a shared store before it starts: whose data it is, and who may come in.

metadata/users/{n:020d}    the users of a standalone, as a users_file; the newest counts
"""

import contextlib
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

import uvloop

from groundwork.core.errors import AlreadyExists, BadInput, StoreUnavailable
from groundwork.core.ids import Lane, numbered, region_id
from groundwork.core.ports import ObjectStore
from groundwork.lanes.format import ObjectKind, decode_object
from groundwork.lanes.places import LaneStore
from groundwork.objects import connected, generations, open_object_store
from groundwork.objects.manifests import newest_manifest
from groundwork.owned import cluster_of
from groundwork.owned.ended import is_elsewhere
from groundwork.owned.log import FIRST
from groundwork.owned.waiting import MOVING
from groundwork.runtime.config import ObjectStoreConfig
from groundwork.runtime.disk import is_folder
from groundwork.runtime.workers import ThreadWorkers

T = TypeVar("T")
USERS = "metadata/users/"
REGIONS_ASKED = 16  # for where their log is: that is the same for all


def cluster_in(objects: ObjectStoreConfig, new: str = "") -> str:
    """The cluster id of the standalone that lives or lived there, else `new`, which begins there. Raises BadInput."""

    async def ask(store: ObjectStore) -> str:
        if new and await store.list(MOVING):
            raise BadInput(
                "--store",
                "a standalone is on its way into it, and not all of it is there: let the command that moves it "
                "finish, or type that again",
            )
        return await cluster_of(store, new)

    return _ask(objects, ask)


def check_here(folder: Path, data_dir: Path) -> None:
    """The settings name whole paths, so those of a copy name the original. Raises BadInput."""
    in_utf8 = Path(os.fsdecode(str(data_dir.parent).encode()))
    if in_utf8 != data_dir.parent and is_folder(in_utf8):
        raise BadInput(
            "--data",
            f"its settings name {in_utf8} in UTF-8, and this locale has another encoding, so the data would not be "
            "found: set LC_ALL=C.UTF-8",
        )
    own = folder / data_dir.name
    if is_folder(own) and not (is_folder(data_dir) and own.samefile(data_dir)):
        raise BadInput(
            "--data",
            f"it was copied or moved: write {folder} instead of {data_dir.parent} into its *.toml files. If its log is "
            "in Kafka, start no copy: it would delete the log of the original",
        )


def check_lived_in(objects: ObjectStoreConfig) -> None:
    """For a standalone that has its settings: its log began before they were written. Raises BadInput."""
    gone = objects.directory and not is_folder(Path(objects.directory))  # to open it would make it
    if gone or _ask(objects, lambda store: store.get_many([FIRST]))[0] is None:
        raise BadInput(
            "object_store",
            f"{objects.directory or 'it'} has no {FIRST}, and this standalone had one there: mount its store, or put "
            "it back. To begin anew, or to restore a backup, name an empty folder by --data",
        )


def check_none_lives_in(objects: ObjectStoreConfig) -> None:
    """Before a standalone begins with metadata on its own disk: it would take those of the store. Raises BadInput."""
    if _ask(objects, lambda store: store.get_many([FIRST]))[0] is not None:
        raise BadInput(
            "state",
            "the metadata of this standalone are in its object store, and no other machine could take over without "
            'them: write `state = "store"` into its metasrv.toml again',
        )


def check_log(objects: ObjectStoreConfig, in_kafka: bool) -> None:
    """Before a first start in a store. Raises BadInput where its regions need a log that is in the other place."""

    async def ask(store: ObjectStore) -> bool | None:
        lanes = await _lanes_needed(store)
        firsts = zip(lanes, await store.get_many([LaneStore.key(lane, 0) for lane in lanes]), strict=True)
        opened = (body and decode_object(body, lane, 0).kind is ObjectKind.OPEN for lane, body in firsts)
        return not any(opened) if lanes else None

    if _ask(objects, ask) in (None, in_kafka):
        return
    where, do = ("beside its objects", "leave out --log") if in_kafka else ("in Kafka", "give --log and --log-brokers")
    raise BadInput("--log", f"the log of what lives in this store is {where}, so no region would open: {do}")


async def _lanes_needed(store: ObjectStore) -> list[Lane]:
    """The lanes that a sample of the regions in this store would have to replay."""
    folders = sorted({tuple(key.split("/")[1:3]) for key in await store.list("regions/")})
    lanes = set[Lane]()
    for table, partition in folders[-REGIONS_ASKED:]:
        manifest = await newest_manifest(store, region_id(int(table), int(partition)))
        if manifest is not None and not manifest.tombstone:
            lanes.update(stay.lane for stay in manifest.stays if not stay.done)
    return list(lanes)


def generation_in(objects: ObjectStoreConfig, cluster_id: str) -> int:
    """That of the standalone which lives there. Raises BadInput, ForeignCluster."""
    return _ask(objects, lambda store: generations.newest(store, cluster_id)) or 1


def needs_its_cluster(objects: ObjectStoreConfig) -> bool:
    """Whether a cluster has the metadata of what is there on disks of its own. Raises BadInput."""
    return _ask(objects, is_elsewhere)


def users_in(objects: ObjectStoreConfig, new: str = "") -> str:
    """The users that the store holds, "" for none. Those of `new` take their place first. Raises BadInput."""

    async def ask(store: ObjectStore) -> str:
        while True:
            keys = numbered(await store.list(USERS), USERS)
            held = (await store.get(keys[-1])).decode() if keys else ""
            if held == new or not new:
                return held
            number = int(keys[-1].removeprefix(USERS)) + 1 if keys else 1
            with contextlib.suppress(AlreadyExists):  # somebody else changed them at this moment: look again
                await store.create(f"{USERS}{number:020d}", new.encode())

    return _ask(objects, ask)


def _ask(objects: ObjectStoreConfig, question: Callable[[ObjectStore], Awaitable[T]]) -> T:
    async def ask() -> T:
        with contextlib.closing(ThreadWorkers("object-store", 1)) as workers:
            async with connected(open_object_store(objects, workers)) as store:
                return await question(store)

    try:
        return uvloop.run(ask())
    except StoreUnavailable as error:
        raise BadInput("--store", str(error)) from error

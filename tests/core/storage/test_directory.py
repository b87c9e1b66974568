"""The directory store against the disk: order of syncs, full and failing disks, what a crash leaves."""

import asyncio
import errno
import os
import shutil
import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from datanode_agent.agent.folder import DataFolder
from groundwork.core.errors import AlreadyExists, BadInput, Damaged, NotFound, StoreUnavailable
from groundwork.objects import open_object_store
from groundwork.objects.copying import copy_object
from groundwork.objects.directory import PIECE_BYTES, DirectoryStore
from groundwork.objects.s3 import ObstoreStore
from groundwork.raft.config import RaftConfig
from groundwork.raft.storage import open_storage
from groundwork.runtime.config import ObjectStoreConfig, load_config
from groundwork.runtime.disk import Disk
from tests.sim.workers import InlineWorkers


@pytest.fixture
def store(tmp_path: Path) -> DirectoryStore:
    """A store in an empty folder."""
    return DirectoryStore(tmp_path, InlineWorkers())


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """What is asked of the kernel, in order: syncs by what they sync, links and renames."""
    seen: list[str] = []
    fsync, link, replace = os.fsync, os.link, os.replace

    def spy_fsync(descriptor: int) -> None:
        seen.append(f"sync {Path(f'/proc/self/fd/{descriptor}').readlink()}")
        fsync(descriptor)

    def spy_link(source: str, target: str) -> None:
        seen.append(f"link {target}")
        link(source, target)

    def spy_replace(source: str, target: str) -> None:
        seen.append(f"rename {target}")
        replace(source, target)

    monkeypatch.setattr(os, "replace", spy_replace)
    monkeypatch.setattr(os, "fsync", spy_fsync)
    monkeypatch.setattr(os, "fdatasync", spy_fsync)
    monkeypatch.setattr(os, "link", spy_link)
    return seen


def test_a_name_is_not_visible_before_its_bytes_are_durable(store: DirectoryStore, calls: list[str]) -> None:
    """The bytes are synced, then the link makes the name, then the folder is synced; new folders before that."""
    root = store.root
    asyncio.run(store.create("a/b/one", b"x"))
    assert calls[:2] == [f"sync {root}", f"sync {root}/a"]
    assert calls[2].startswith(f"sync {root}/.tmp/")
    assert calls[3:] == [f"link {root}/a/b/one", f"sync {root}/a/b"]
    calls.clear()
    asyncio.run(store.create("a/b/two", b"x"))
    assert [c.split("/.tmp/")[0] for c in calls] == [f"sync {root}", f"link {root}/a/b/two", f"sync {root}/a/b"]
    calls.clear()
    asyncio.run(store.delete(["a/b/one", "a/b/two"]))
    assert calls == [f"sync {root}/a/b"]


def test_a_folder_in_which_an_object_was_found_is_durable(store: DirectoryStore, calls: list[str]) -> None:
    """The next owner of a region syncs no folder above it. An empty one may be that of a process that was killed."""
    root = store.root
    asyncio.run(store.create("a/b/one", b"x"))
    Path(root, "a", "empty").mkdir()
    other = DirectoryStore(Path(root), InlineWorkers())
    assert asyncio.run(other.list("a/")) == ["a/b/one"]
    calls.clear()
    asyncio.run(other.create("a/b/two", b"x"))
    assert calls[1:] == [f"link {root}/a/b/two", f"sync {root}/a/b"]
    calls.clear()
    asyncio.run(other.create("a/empty/one", b"x"))
    assert calls[:2] == [f"sync {root}", f"sync {root}/a"]


def test_a_record_of_a_data_folder_replaces_the_old_one_once_it_is_durable(tmp_path: Path, calls: list[str]) -> None:
    """Which folder this is, and which registration holds: a power loss leaves the old record or the new one."""
    folder = DataFolder(tmp_path, "c" * 32, "dn-1")
    folder.open()
    calls.clear()
    folder.registered(7)
    folder.close()
    name = tmp_path / "incarnation"
    assert calls == [f"sync {name}.tmp", f"rename {name}.json", f"sync {tmp_path}"]


def test_a_name_that_exists_is_durable_too_once_that_is_said(store: DirectoryStore, calls: list[str]) -> None:
    """AlreadyExists may mean one's own attempt, whose folder was never synced: it is synced first."""
    asyncio.run(store.create("a/one", b"x"))
    calls.clear()
    with pytest.raises(AlreadyExists):
        asyncio.run(store.create("a/one", b"y"))
    assert calls[-1] == f"sync {store.root}/a"


def _new_replica(folder: Path) -> None:
    config = RaftConfig(cluster_id="7" * 32, node_id="m1", peers={"m1": "127.0.0.1:1"}, data_dir=folder)
    open_storage(config, Disk()).close()


@pytest.mark.parametrize(
    "begin",
    [
        lambda folder: DirectoryStore(folder, InlineWorkers()),
        lambda folder: DataFolder(folder, "7" * 32, "dn-1").open(),
        _new_replica,
    ],
    ids=["object store", "data folder", "journal"],
)
def test_p1_a_new_folder_outlasts_a_power_loss(
    calls: list[str], tmp_path: Path, begin: Callable[[Path], object]
) -> None:
    """P1: what is durable in it would be gone with its own name."""
    begin(tmp_path / "new" / "folder")
    assert {f"sync {tmp_path}", f"sync {tmp_path}/new"} <= set(calls)


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EIO])
def test_a_failed_write_leaves_no_name(
    store: DirectoryStore, monkeypatch: pytest.MonkeyPatch, number: int, tmp_path: Path
) -> None:
    """T10: on a full or failing disk a create raises StoreUnavailable, and neither name nor temporary file is left."""
    write = os.write

    def torn(descriptor: int, data: memoryview) -> int:
        if len(data) <= 500:
            raise OSError(number, os.strerror(number))
        return write(descriptor, data[:500])

    with monkeypatch.context() as patch:
        patch.setattr(os, "write", torn)
        with pytest.raises(StoreUnavailable, match="outcome is not known"):
            asyncio.run(store.create("a/one", b"x" * 900))
    with pytest.raises(NotFound):
        asyncio.run(store.get("a/one"))
    assert list((tmp_path / ".tmp").iterdir()) == []
    asyncio.run(store.create("a/one", b"y"))
    assert asyncio.run(store.get("a/one")) == b"y"


def test_after_a_failed_folder_sync_nothing_in_it_is_promised(
    store: DirectoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A second sync may succeed although the first one's writes are gone: that folder takes no creates any more."""
    asyncio.run(store.create("a/one", b"x"))
    fsync = os.fsync

    def failing(descriptor: int) -> None:
        if Path(f"/proc/self/fd/{descriptor}").is_dir():
            raise OSError(errno.EIO, "Input/output error")
        fsync(descriptor)

    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", failing)
        with pytest.raises(StoreUnavailable):
            asyncio.run(store.create("a/two", b"x"))
    for key in ("a/two", "a/three"):
        with pytest.raises(StoreUnavailable, match="earlier sync"):
            asyncio.run(store.create(key, b"x"))
    assert asyncio.run(store.get("a/one")) == b"x"


def test_what_a_crash_leaves_is_no_object(store: DirectoryStore, tmp_path: Path) -> None:
    """A temporary file of a process that died is in no listing and under no name."""
    (tmp_path / ".tmp" / "half").write_bytes(b"half")
    asyncio.run(store.create("a/one", b"x"))
    assert asyncio.run(store.list("")) == ["a/one"]
    os.utime(tmp_path / ".tmp" / "half", (0, 0))
    (tmp_path / ".tmp" / "fresh").write_bytes(b"another process is writing this")
    DirectoryStore(tmp_path, InlineWorkers())
    assert [p.name for p in (tmp_path / ".tmp").iterdir()] == ["fresh"]


def test_a_leftover_that_cannot_be_deleted_keeps_nobody_from_starting(store: DirectoryStore, tmp_path: Path) -> None:
    """A day after it was made, no program that shares the directory started any more."""
    (tmp_path / ".tmp" / "@eaDir").mkdir()  # as a NAS leaves it
    (tmp_path / ".tmp" / "half").write_bytes(b"half")
    for path in (tmp_path / ".tmp").iterdir():
        os.utime(path, (0, 0))
    DirectoryStore(tmp_path, InlineWorkers())
    assert [p.name for p in (tmp_path / ".tmp").iterdir()] == ["@eaDir"]


def test_the_configuration_names_exactly_one_store(tmp_path: Path) -> None:
    """Neither or both is a mistake that must not be guessed at."""
    workers = InlineWorkers()
    assert isinstance(open_object_store(ObjectStoreConfig(directory=str(tmp_path)), workers), DirectoryStore)
    s3 = ObjectStoreConfig(s3_bucket="b", s3_prefix="p", s3_endpoint="http://127.0.0.1:1", s3_region="r")
    assert isinstance(open_object_store(s3, workers), ObstoreStore)
    for config in (ObjectStoreConfig(), ObjectStoreConfig(directory="/x", s3_bucket="b")):
        with pytest.raises(BadInput, match="name one of"):
            open_object_store(config, workers)
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(BadInput, match="cannot use"):
        open_object_store(ObjectStoreConfig(directory=str(tmp_path / "file")), workers)


def test_a_store_that_is_named_twice_counts_once(tmp_path: Path) -> None:
    """Else two stores that refuse a client would be only half of four, and no majority."""
    (tmp_path / "store.toml").write_text('sites = ["b:1", "a:1", "b:1", "c:1"]')
    assert load_config(tmp_path / "store.toml", ObjectStoreConfig).sites == ("b:1", "a:1", "c:1")


def test_an_s3_endpoint_that_is_away_is_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    """T6: a refused connection is StoreUnavailable on every operation, and a create is tried once."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "x")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "y")
    config = ObjectStoreConfig(s3_bucket="b", s3_endpoint="http://127.0.0.1:1", s3_region="r")
    store = open_object_store(config, InlineWorkers())

    async def main() -> None:
        with pytest.raises(StoreUnavailable):
            await store.create("a", b"x")

    asyncio.run(main())


def test_what_another_directory_has_is_copied(tmp_path: Path) -> None:
    """Whole, however large it is, and only where it is what it was: else nothing is left behind."""
    workers = InlineWorkers()
    source, target = DirectoryStore(tmp_path / "source", workers), DirectoryStore(tmp_path / "target", workers)

    async def copy(key: str, crc: int) -> None:
        await copy_object(source, key, target, f"copies/{key}", crc, workers)

    async def main() -> None:
        for size in (0, 5, PIECE_BYTES, 2 * PIECE_BYTES + 5):
            key, body = f"of/{size}", os.urandom(size)
            await source.create(key, body)
            with pytest.raises(Damaged, match=f"{key} was altered"):
                await copy(key, zlib.crc32(body) ^ 1)
            assert not [path for path in (tmp_path / "target").rglob("*") if path.is_file()]
            await copy(key, zlib.crc32(body))
            assert await target.get(f"copies/{key}") == body
            with pytest.raises(AlreadyExists):
                await copy(key, zlib.crc32(body))
            await target.delete([f"copies/{key}"])
        with pytest.raises(NotFound, match="of/nothing does not exist"):
            await copy("of/nothing", 0)

    asyncio.run(main())


@pytest.mark.parametrize("mends", [True, False])
def test_a_deleted_folder_is_made_anew_only_where_that_was_asked_for(tmp_path: Path, mends: bool) -> None:
    """A place of backups goes on. In a cluster the folder may have held the seal of a lane."""

    async def main() -> None:
        store = DirectoryStore(tmp_path, InlineWorkers(), mends=mends)
        await store.create("files/a/first", b"")
        shutil.rmtree(tmp_path / "files")
        for _ in range(2):
            with suppress(StoreUnavailable):
                await store.create("files/a/second", b"")
        assert await store.list("files/") == ["files/a/second"] * mends

    asyncio.run(main())


def test_a_folder_that_could_not_be_opened_once_is_used_on(
    store: DirectoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A moment without free descriptors counted as a failed sync, and no lane could be written until a restart."""
    asyncio.run(store.create("a/one", b"x"))
    opens = os.open

    def failing(path: str, flags: int, *mode: int) -> int:
        if flags & os.O_DIRECTORY:
            raise OSError(errno.EMFILE, "Too many open files", path)
        return opens(path, flags, *mode)

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", failing)
        with pytest.raises(StoreUnavailable, match="Too many open files"):
            asyncio.run(store.create("a/two", b"x"))
    asyncio.run(store.create("a/three", b"x"))

"""A directory keeps room for making room."""

import asyncio
import os
import shutil
from pathlib import Path

import pytest

from groundwork.core.entry import Entry, EntryKind, encode
from groundwork.core.errors import StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.core.manifest import manifest_key, sst_key
from groundwork.lanes.format import HEADER_BYTES
from groundwork.objects.directory import DirectoryStore
from groundwork.objects.reserve import RESERVE_BYTES, Reserve
from tests.integration.small_disk import small_disk
from tests.sim.workers import InlineWorkers

LARGE_DISK = 1 << 40
CANARY_BYTES = HEADER_BYTES + len(encode(Entry(EntryKind.CANARY, 0, 0, 0, 0, 0, b""), Lane("a", 1, 0)))
OBJECTS = {
    "rows": ("lanes/a/1", 1_000), "sst": (sst_key(1, 1, "a"), 1_000), "manifest": (manifest_key(1, 1), 1 << 20),
    "canary": ("lanes/a/2", CANARY_BYTES), "copy": ("copies/a", 1_000),
}  # fmt: skip


@pytest.mark.parametrize(
    ("total", "free", "refused"),
    [
        (LARGE_DISK, RESERVE_BYTES + 1_000, set()),
        (LARGE_DISK, RESERVE_BYTES + 999, {"copy"}),
        (LARGE_DISK, RESERVE_BYTES // 4 * 3 + 1_000, {"copy"}),
        (LARGE_DISK, RESERVE_BYTES // 4 * 3 + 999, {"copy", "rows"}),
        (LARGE_DISK, RESERVE_BYTES // 2 + 1_000, {"copy", "rows"}),
        (LARGE_DISK, RESERVE_BYTES // 2 + 999, {"copy", "rows", "sst"}),
        (100 << 20, 11 << 20, set()),
        (100 << 20, 7 << 20, {"copy", "rows"}),
        (0, 0, set()),  # a file system that tells no size
    ],
)
async def test_what_makes_room_is_refused_last(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, total: int, free: int, refused: set[str]
) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: (total, total - free, free))
    store = DirectoryStore(tmp_path, InlineWorkers(), keeps_reserve=True)
    creates = (store.create(key, bytes(size)) for key, size in OBJECTS.values())
    errors = dict(zip(OBJECTS, await asyncio.gather(*creates, return_exceptions=True), strict=True))
    assert {kind for kind, error in errors.items() if error} == refused
    assert all(isinstance(errors[kind], StoreUnavailable) and "full" in str(errors[kind]) for kind in refused)
    assert await store.list("") == sorted(key for kind, (key, _) in OBJECTS.items() if kind not in refused)
    assert store.refusals_for_room == ("rows" in refused)  # a merge that does not fit says nothing about the lanes


async def test_a_file_does_not_go_by_an_old_look(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = DirectoryStore(tmp_path, InlineWorkers(), keeps_reserve=True)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: (LARGE_DISK, 0, LARGE_DISK))
    assert await store.room_bytes() == LARGE_DISK - RESERVE_BYTES
    monkeypatch.setattr(shutil, "disk_usage", lambda _: (LARGE_DISK, LARGE_DISK, 0))
    with pytest.raises(StoreUnavailable, match="full"):
        await store.create(sst_key(1, 1, "a"), bytes(1_000))
    assert store.is_full
    assert await store.room_bytes() == 0


async def test_the_last_inodes_are_kept_too(tmp_path: Path) -> None:
    """Rows took them all. Then nothing could be read or dropped, and the metric told of gigabytes of room."""
    with small_disk(tmp_path, "size=8g,nr_inodes=200"):
        store = DirectoryStore(tmp_path, InlineWorkers(), keeps_reserve=True)
        with pytest.raises(StoreUnavailable, match="kept for making room"):
            for number in range(200):
                await store.create(f"lanes/a/{number}", bytes(1_000))
        assert await store.room_bytes() == 0
        await store.create(manifest_key(1, 1), bytes(1_000))


@pytest.mark.parametrize("free", [0, -1])
def test_a_disk_that_counts_no_free_inodes_has_room(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, free: int) -> None:
    """CephFS tells how many files it has, and has no limit."""
    monkeypatch.setattr(shutil, "disk_usage", lambda _: (LARGE_DISK, 0, LARGE_DISK))
    with monkeypatch.context() as patch:
        patch.setattr(os, "statvfs", lambda _: os.statvfs_result((4096, 4096, 1, 1, 1, 900, free, free, 0, 255)))
        assert Reserve(str(tmp_path)).look() == LARGE_DISK - RESERVE_BYTES

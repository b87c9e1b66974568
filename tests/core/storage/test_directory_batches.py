"""Many creates in a directory at once: the order of their syncs, when there is one for all, and disks that fail."""

import asyncio
import ctypes
import errno
import os
from pathlib import Path
from typing import Any

import pytest

from groundwork.core.errors import AlreadyExists, StoreUnavailable
from groundwork.objects.batches import ALONE_MAX
from groundwork.objects.directory import DirectoryStore
from groundwork.runtime import file_system
from tests.sim.workers import InlineWorkers

EXT4, FUSE = 0xEF53, 0x65735546
TOGETHER = ("a/1", "a/2", "b/3")


class Kernel:
    """What it says of itself and of the file system, and what it was asked for behind the creates that go alone."""

    def __init__(self, root: Path, patch: pytest.MonkeyPatch) -> None:
        self.kind, self.release, self.unwritten_kib = EXT4, "6.1.0-9-amd64", 40
        self.failing = 0  # which sync of the whole file system fails; the first is 1
        self.calls: list[str] = []
        self.root, self._memory = root / "store", root / "meminfo"
        self.store = DirectoryStore(self.root, Waiting())
        for folder in "ab":
            asyncio.run(self.store.create(f"{folder}/0", b""))
        link, machine = os.link, os.uname()

        def spy_link(source: str, target: str) -> None:
            self.calls.append("link")
            link(source, target)

        patch.setattr(os, "link", spy_link)
        patch.setattr(os, "fsync", lambda _: self.calls.append("fsync"))
        patch.setattr(os, "uname", lambda: os.uname_result((*machine[:2], self.release, *machine[3:])))
        patch.setattr(file_system, "_library", self)
        patch.setattr(file_system, "MEMORY", self._memory)

    def statfs(self, _path: bytes, facts: Any) -> int:
        """As the C library has it."""
        facts[0] = self.kind
        return 0

    def syncfs(self, _descriptor: int) -> int:
        """As the C library has it."""
        self.calls.append("syncfs")
        ctypes.set_errno(errno.EIO)
        return -1 if self.calls.count("syncfs") == self.failing else 0

    def create(self) -> list[type]:
        """What became of the creates of one batch: the type of each error, or of None."""
        self._memory.write_text(f"Cached: 900000 kB\nDirty:  {self.unwritten_kib} kB\nWriteback:  0 kB\n")
        keys = [*(f"a/alone-{number}" for number in range(ALONE_MAX)), *TOGETHER]

        async def main() -> list[BaseException | None]:
            return await asyncio.gather(*(self.store.create(key, key.encode()) for key in keys), return_exceptions=True)

        self.calls.clear()
        results = asyncio.run(main())
        del self.calls[: 3 * ALONE_MAX]
        assert not list((self.root / ".tmp").iterdir())
        return [type(result) for result in results[ALONE_MAX:]]

    def named(self) -> list[str]:
        """Those of the batch that can be read."""
        return [key for key in TOGETHER if (self.root / key).exists() and (self.root / key).read_text() == key]


class Waiting(InlineWorkers):
    """Their callers wait for a turn of the loop, so that several are under way."""

    async def run(self, work: Any) -> Any:
        """See Workers."""
        await asyncio.sleep(0)
        return work()


@pytest.fixture
def kernel(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Kernel:
    """A recent one, on an ext4 that has little to write."""
    return Kernel(tmp_path, monkeypatch)


def test_p1_no_name_of_a_batch_comes_before_its_bytes_are_durable(kernel: Kernel) -> None:
    """P1: one sync for all bytes, then the names, then one sync for those. Each is followed by a flush of the disk."""
    assert kernel.create() == [type(None)] * 3
    assert kernel.calls == ["syncfs", "fsync", "link", "link", "link", "syncfs", "fsync"]
    assert kernel.named() == list(TOGETHER)


@pytest.mark.parametrize(("fact", "value"), [("kind", FUSE), ("release", "5.15.0"), ("unwritten_kib", 500_000)])
def test_each_file_has_its_own_syncs_where_one_for_all_is_unsafe_or_slow(kernel: Kernel, fact: str, value: Any) -> None:
    """It might not write, or not tell of a failure, or wait for half a GB of somebody else."""
    setattr(kernel, fact, value)
    assert kernel.create() == [type(None)] * 3
    assert kernel.calls == ["fsync", "link", "fsync"] * 3


def test_p2_a_batch_replaces_nothing(kernel: Kernel) -> None:
    """P2: who comes second is told so, once the name that he met is durable."""
    (kernel.root / "a/2").write_text("another's")
    assert kernel.create() == [type(None), AlreadyExists, type(None)]
    assert kernel.named() == ["a/1", "b/3"]


def test_where_the_bytes_of_a_batch_fail_none_gets_a_name(kernel: Kernel) -> None:
    """T10: nothing is left behind, and the next attempt may succeed."""
    kernel.failing = 1
    assert kernel.create() == [StoreUnavailable] * 3
    assert kernel.named() == []
    kernel.failing = 0
    assert kernel.create() == [type(None)] * 3


def test_where_the_names_of_a_batch_fail_nothing_in_their_folders_is_promised(kernel: Kernel) -> None:
    """A second sync may succeed although the writes of the first are gone: so not even "it exists" is said."""
    kernel.failing = 2
    assert kernel.create() == [StoreUnavailable] * 3
    kernel.failing = 0
    assert kernel.create() == [StoreUnavailable] * 3


def test_a_file_that_cannot_be_written_fails_alone(kernel: Kernel, monkeypatch: pytest.MonkeyPatch) -> None:
    """T10: it gets no name, and the others of its batch do."""
    write = os.write

    def full(descriptor: int, data: memoryview) -> int:
        if data == b"a/2":
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return write(descriptor, data)

    monkeypatch.setattr(os, "write", full)
    assert kernel.create() == [type(None), StoreUnavailable, type(None)]
    assert kernel.named() == ["a/1", "b/3"]

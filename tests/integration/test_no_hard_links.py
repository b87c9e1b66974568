"""A directory on a file system that has no hard links, as most USB disks are sold."""

import errno
import os
from pathlib import Path

import pytest

from groundwork.core.errors import StoreRefused
from groundwork.objects.directory import DirectoryStore
from tests.sim.workers import InlineWorkers


async def test_it_is_refused_and_not_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def link(source: str, target: str) -> None:
        raise OSError(errno.EPERM, os.strerror(errno.EPERM), source, None, target)

    monkeypatch.setattr(os, "link", link)
    with pytest.raises(StoreRefused, match="no hard link"):
        await DirectoryStore(tmp_path, InlineWorkers()).create("a/b", b"")

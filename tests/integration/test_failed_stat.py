"""A disk that fails to say whether a file is there has not said that there is none."""

import errno
import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from groundwork.core.errors import StoreUnavailable
from groundwork.raft.config import RaftConfig
from groundwork.raft.storage import open_storage
from groundwork.runtime.disk import Disk
from sitestore.bodies import Bodies
from sitestore.core.body import Body, checksum


@contextmanager
def stat_fails(failing: Path) -> Iterator[None]:
    real = os.stat

    def stat(path: Any, **options: Any) -> os.stat_result:
        if str(path) == str(failing):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return real(path, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "stat", stat)
        yield


def test_p1_a_store_keeps_the_bodies_of_a_segment(tmp_path: Path) -> None:
    content, segment = b"a" * 4096, tmp_path / "00000000"
    with closing(Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))) as bodies:
        bodies.write(Body(len(content), checksum(content), 0), content)
        bodies.sync().result()
        with stat_fails(segment), pytest.raises(OSError, match="Input/output error"):
            bodies.write(Body(len(content), checksum(content), len(content)), content)
    assert segment.read_bytes() == content


def test_p1_a_replica_keeps_its_journal(tmp_path: Path) -> None:
    config = RaftConfig("c" * 32, "metasrv-1", {f"metasrv-{n}": f"127.0.0.1:{n}" for n in (1, 2, 3)}, tmp_path)
    with closing(open_storage(config, Disk())) as storage:
        storage.journal.setCurrentTerm(7, "metasrv-2")
        storage.journal.sync()
    with stat_fails(tmp_path / "journal"), pytest.raises(StoreUnavailable, match="the disk failed"):
        open_storage(config, Disk()).close()
    with closing(open_storage(config, Disk())) as storage:
        assert storage.journal.getCurrentTerm() == 7

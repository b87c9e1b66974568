"""A store may write its log, and not its folder of large bodies, as after a restore by hand."""

import errno
import os
from contextlib import ExitStack
from pathlib import Path

import pytest

from groundwork.runtime.disk import Disk
from metasrv.core.stores import Risk, at_risk
from tests.integration.raft.cluster import until
from tests.integration.small_disk import small_disk
from tests.stores import Stores


@pytest.mark.slow
async def test_an_operator_is_told_of_a_store_that_can_keep_no_file(tmp_path: Path) -> None:
    """`doctor` said that any one site may be lost. After such a loss no file would have found two sites."""
    stores, large = Stores(tmp_path), tmp_path / "store-1" / "bodies" / "large"

    def risk() -> Risk | None:
        for name in stores.running:
            stores.leave_room(name, 1 << 40)
        return at_risk({name: store.status() for name, store in stores.running.items()})

    await stores.start()
    try:
        with ExitStack() as stack:
            if os.geteuid():
                large.chmod(0o500)
                stack.callback(large.chmod, 0o700)
            else:  # root may write whatever the mode says
                stack.enter_context(small_disk(large, "ro"))
            found = risk()
            assert found is not None
            assert "no other site may be lost now: store-1: it takes no files: it may not write in" in found.what
        assert risk() is None
        large.rmdir()  # the next file makes it anew
        assert risk() is None
    finally:
        await stores.stop()


@pytest.mark.slow
async def test_an_operator_is_told_of_a_store_whose_files_fail(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its rights are in order, and its log works. It was only said to copy some bodies."""
    stores, write = Stores(tmp_path), Disk.write

    def failing(disk: Disk, descriptor: int, data: bytes, offset: int) -> None:
        if Path(f"/proc/self/fd/{descriptor}").readlink().is_relative_to(tmp_path / "store-1" / "bodies" / "large"):
            raise OSError(errno.EIO, "Input/output error")
        write(disk, descriptor, data, offset)

    monkeypatch.setattr("sitestore.retries.UNWRITTEN_S", 0.0)
    await stores.start()
    try:
        store = stores.running["store-1"]
        with monkeypatch.context() as patched:
            patched.setattr(Disk, "write", failing)
            await stores.client("store-2").create("large", bytes(1 << 20))
            await until(lambda: "could not be written (Input/output error)" in store.waits_for(), "it says so")
        await until(lambda: not (store.waits_for() or store.status().lacking), "it has the file")
    finally:
        await stores.hang_up()
        await stores.stop()

"""A store whose quota is used up has room by its file system, and takes nothing."""

import errno
import os
from pathlib import Path

import pytest

from groundwork.core.errors import StoreUnavailable
from tests.stores import Stores


def _over_quota(*_: object) -> int:
    raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))


@pytest.mark.long
async def test_a_store_that_cannot_write_names_its_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It hears no leader then, and who is told only that looks for the fault in the network."""
    stores = Stores(tmp_path)
    await stores.start()
    store = stores.client()
    await store.create("before", b"x")
    with monkeypatch.context() as patched:
        patched.setattr(os, "pwrite", _over_quota)
        with pytest.raises(StoreUnavailable):
            await store.create("meanwhile", b"x")
        assert any("its quota is used up" in service.waits_for() for service in stores.running.values())
    await stores.stop()

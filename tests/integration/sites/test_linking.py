"""Files of a standalone become bodies of the store in their site."""

from pathlib import Path

import pytest

from groundwork.core.errors import AlreadyExists, NotFound
from groundwork.runtime.accounts import Owner
from groundwork.runtime.workers import ThreadWorkers
from sitestore.core.body import LOGGED_BYTES
from sitestore.linking import Linking
from tests.integration.raft.cluster import until
from tests.stores import Stores


@pytest.mark.slow
async def test_a_file_stays_where_it_is_and_the_others_copy_it(tmp_path: Path) -> None:
    """P1: no byte is copied in its own site; once both others have it, that site may burn."""
    file, body = tmp_path / "file", bytes(range(256)) * (LOGGED_BYTES // 64)
    file.write_bytes(body)
    file.chmod(0o600)
    stores, workers = Stores(tmp_path / "sites"), ThreadWorkers("files", 2)
    await stores.start()
    linking = Linking(stores.configs["store-1"], workers, Owner(tmp_path))
    await linking.create("ssts/1", file)
    assert file.stat().st_nlink == 2
    with pytest.raises(AlreadyExists):
        await linking.create("ssts/1", file)
    with pytest.raises(NotFound):
        await linking.create("ssts/2", tmp_path / "deleted")
    file.unlink()
    await until(lambda: not any(one.status().lacking for one in stores.running.values()), "the others have copied it")
    await stores.lose("store-1")
    client = stores.client("store-2")
    assert await client.get("ssts/1") == body
    await client.close()
    await linking.close()
    await stores.stop()
    workers.close()

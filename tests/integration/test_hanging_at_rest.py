"""A disk hangs under a replica that has nothing to write."""

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx
import pytest

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.consensus import DISK_IS_LATE
from metasrv.core.findings import findings
from tests.integration.metasrv.world import CLUSTER, leader_of, trio
from tests.integration.raft.cluster import until
from tests.sim.admin import AdminClient
from tests.stores import Stores

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("groundwork.raft.dead_disk.TRY_S", 0.05)
    monkeypatch.setattr("groundwork.raft.dead_disk.HANGS_S", 0.5)


@contextmanager
def hanging(folder: Path) -> Iterator[None]:
    """Meanwhile no sync of the lock file of that replica ends."""
    sync, goes_on = os.fdatasync, threading.Event()

    def wait(descriptor: int) -> None:
        if Path(f"/proc/self/fd/{descriptor}").readlink() == folder / "raft" / "lock":
            goes_on.wait()
        sync(descriptor)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fdatasync", wait)
        try:
            yield
        finally:
            goes_on.set()


async def test_doctor_names_the_replica_and_it_goes_on_leading(tmp_path: Path) -> None:
    """It passed for well. After the loss of another site nothing could have been failed over."""
    async with trio(tmp_path) as (services, _), httpx.AsyncClient(timeout=20, trust_env=False) as http:
        leader = await leader_of(services)
        config, before = leader.config, leader.consensus.leadership()
        with hanging(Path(config.data_dir)):
            await until(lambda: leader.waits_for() == DISK_IS_LATE, "it says that its disk hangs")
            calls = ReplicaCalls([config.listen], CLUSTER)
            try:
                found = findings(await AdminClient(calls).status(), None, {}, time.time())
            finally:
                await calls.close()
            assert f"{config.node_id} is not ready, so no other one may be lost: {DISK_IS_LATE}" in [
                one.what for one in found
            ]
            assert "\nmetasrv_raft_no_vote 1.0" in (await http.get(f"http://{config.http_listen}/metrics")).text
        await until(lambda: leader.consensus.leadership() == before, "it is well, and leads in the same term")


async def test_a_store_refuses_nothing_for_it(tmp_path: Path) -> None:
    """On a slow disk the byte waits behind a large file. The store allows for that size, and goes on taking files."""
    stores = Stores(tmp_path)
    await stores.start()
    store = stores.running["store-1"]
    try:
        with hanging(tmp_path / "store-1"):
            await until(lambda: store._raft.leadership().why_none == DISK_IS_LATE, "its byte is late")
            store._agreement.check_disk()  # a put begins with this
            assert store.waits_for() == ""
    finally:
        await stores.stop()

"""A store whose disk hangs still runs, and answers whatever needs no disk."""

import asyncio
import errno
import os
import socket
import threading
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from groundwork.core.consensus import DISK_HANGS
from groundwork.core.errors import StoreUnavailable
from groundwork.objects.site import TIMEOUT_S, Site
from groundwork.objects.sites import SitesStore
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.runtime.disk import Disk
from metasrv.core.stores import told
from sitestore.machine import BODIES_FULL
from tests.integration.raft.cluster import until
from tests.stores import LIMITS, NAMES, Stores

LARGE = bytes(600_000)


@pytest.mark.slow
async def test_a_client_leaves_a_store_whose_disk_hangs_until_it_works(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two stores are well: no put waits for its deadline, and only one fails. The operator is told of the disk."""
    monkeypatch.setattr("groundwork.objects.site.CUT_OFF_S", 0.1)
    stores, go_on = Stores(tmp_path), threading.Event()
    await stores.start()
    leader = stores.running["store-1"].status().leader_id
    name = next(name for name in NAMES if name != leader)
    store, alone, disk = (
        stores.client(name),
        SitesStore([stores.configs[name].listen], None),
        stores.running[name]._disk,
    )
    async with AsyncExitStack() as stack:
        for end in (stores.stop, stores.hang_up, alone.close):
            stack.push_async_callback(end)
        stack.callback(go_on.set)
        await store.list("")
        await until(lambda: all(site.is_there for site in store._sites), "all stores are connected")
        own, sync = store._sites[0], disk.sync
        monkeypatch.setattr(disk, "sync", lambda descriptor: go_on.wait() and sync(descriptor))

        await stores.client(leader).create("mark", b"x")  # now its log waits for the disk
        with pytest.raises(StoreUnavailable, match="hangs"):
            await store.create("under-way", LARGE)
        said = told({name: service.status() for name, service in stores.running.items()})
        assert f"{name}: it hears no leader: its disk hangs" in said
        with pytest.raises(StoreUnavailable, match="takes nothing: its disk hangs"):
            await alone.create("refused", LARGE)

        await until(lambda: own.is_there, "it is no longer passed over for its failure")
        with capture_logs() as logged:  # it takes no copy from another site either: each would wait in its memory
            await store.create("elsewhere", LARGE)
            refusal = f"{name}: this site takes nothing: its disk hangs"
            await until(lambda: any(refusal in line.get("reason", "") for line in logged), "it has refused its copy")
        go_on.set()
        async with asyncio.timeout(TIMEOUT_S):
            while await store._choose() is not own:
                await store.list("")
        await store.create("here-again", LARGE)


@pytest.mark.slow
async def test_a_client_leaves_a_store_whose_bodies_hang_while_its_log_works(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The store passed each ping and each trial. So puts waited for their deadline again and again, unreported."""
    monkeypatch.setattr("groundwork.objects.sites.SILENT_S", 3_600)  # as for a client whose appends are answered
    stores, go_on = Stores(tmp_path), threading.Event()
    await stores.start()
    store, service = stores.client("store-1"), stores.running["store-1"]
    sync = service._disk.sync

    def hang(descriptor: int) -> None:
        if "bodies" in Path(f"/proc/self/fd/{descriptor}").readlink().parts:
            go_on.wait()
        sync(descriptor)

    def metric() -> float | None:
        service._refresh()
        return service._metrics.registry.get_sample_value("sitestore_bodies_hang")

    async with AsyncExitStack() as stack:
        for end in (stores.stop, stores.hang_up):
            stack.push_async_callback(end)
        stack.callback(go_on.set)
        await store.list("")
        await until(lambda: all(site.is_there for site in store._sites), "all stores are connected")
        own, trial = store._sites[0], pb.GetRequest()
        monkeypatch.setattr(service._disk, "sync", hang)

        with pytest.raises(StoreUnavailable, match="hangs"):
            await store.create("under-way", LARGE)
        assert not await own.answers(pb.GetRequest(ping=True))
        assert not await own.answers(trial)
        await store.create("elsewhere", LARGE)
        said = told({name: one.status() for name, one in stores.running.items()})
        assert "no other site may be lost now: store-1: it takes no files: its disk hangs" in said
        assert metric() == 1

        go_on.set()
        await until(lambda: metric() == 0, "its disk works")
        assert await own.answers(trial)


@pytest.mark.slow
async def test_a_client_leaves_a_silent_store_although_it_is_not_connected_to_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They have started again since it last needed them. It took that for a sign that they are away, and waited on."""
    monkeypatch.setattr("groundwork.objects.sites.PING_S", 2.0)  # time to connect, however busy this machine is
    stores = Stores(tmp_path)
    await stores.start()
    async with AsyncExitStack() as stack:
        stack.push_async_callback(stores.stop)
        silent = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        addresses = [f"127.0.0.1:{silent.getsockname()[1]}", stores.configs["store-2"].listen]
        store = SitesStore(addresses, None)
        stack.push_async_callback(store.close)
        store._sites = [Site(address, None) for address in addresses]
        assert await store._hangs(store._sites[0])


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["hang", "have no room"])
async def test_a_log_that_cannot_be_cut(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, trouble: str) -> None:
    """It stops growing while the bodies, on a disk of their own, cannot be written. Then the store catches up."""
    stores, go_on = Stores(tmp_path, replace(LIMITS, journal_entries_max=20, journal_tail_entries=2)), threading.Event()

    class Troubled(Disk):
        """Under the bodies alone."""

        def free_bytes(self, folder: Path) -> int:
            return 0 if trouble == "have no room" and not go_on.is_set() else super().free_bytes(folder)

        def write(self, descriptor: int, data: bytes, offset: int) -> None:
            if not self.free_bytes(tmp_path):
                raise OSError(errno.ENOSPC, "No space left on device")
            super().write(descriptor, data, offset)

        def sync(self, descriptor: int) -> None:
            if trouble == "hang":
                go_on.wait()
            super().sync(descriptor)

    await stores.start()
    async with AsyncExitStack() as stack:
        for end in (stores.stop, stores.hang_up):
            stack.push_async_callback(end)
        stack.callback(go_on.set)
        leader = stores.running["store-1"].status().leader_id
        store, service = stores.client(leader), next(one for name, one in stores.running.items() if name != leader)
        monkeypatch.setattr(service._bodies, "_disk", Troubled())
        for number in range(120):
            await store.create(f"small/{number}", bytes(5_000))
        why = DISK_HANGS if trouble == "hang" else BODIES_FULL
        await until(lambda: why in service.status().waits_for and not service.status().leader_id, "it takes no more")
        assert (service.status().free_bytes == 0) is (trouble == "have no room")
        await store.create("last", bytes(5_000))
        go_on.set()
        await until(lambda: service.status().objects == 121 and not service.status().lacking, "it has caught up")


@pytest.mark.slow
async def test_a_store_whose_reads_hang_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each read waited for its deadline, again and again, and the operator heard that any one site may be lost."""
    monkeypatch.setattr("sitestore.bodies.READ_HANGS_MS", 200)
    stores, go_on, pread = Stores(tmp_path), threading.Event(), os.pread
    await stores.start()
    store = stores.client("store-1")

    def hang(descriptor: int, size: int, offset: int) -> bytes:
        if {"store-1", "bodies"} <= set(Path(f"/proc/self/fd/{descriptor}").readlink().parts):
            go_on.wait()
        return pread(descriptor, size, offset)

    async with AsyncExitStack() as stack:
        for end in (stores.stop, stores.hang_up):
            stack.push_async_callback(end)
        stack.callback(go_on.set)
        await store.list("")
        await until(lambda: all(site.is_there for site in store._sites), "all stores are connected")
        await store.create("large", LARGE)
        monkeypatch.setattr(os, "pread", hang)
        async with asyncio.timeout(TIMEOUT_S / 2):
            assert await store.get_part("large", 0, len(LARGE)) == LARGE
        assert "its disk hangs" in stores.running["store-1"].waits_for()
        go_on.set()
        await until(lambda: not stores.running["store-1"].waits_for(), "it is well again")

"""Calls that come at the same moment share a message: what a store does with those that it cannot take."""

import asyncio
import errno
import os
from pathlib import Path

import pytest

from groundwork.core.errors import StoreUnavailable
from groundwork.objects.sites import MESSAGE_BODY_MAX, SitesStore
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import (
    ObjectsStub,
)
from groundwork.runtime import served_calls
from groundwork.runtime.rpc import aio_channel
from sitestore.api import GET_BYTES_MAX, LISTED_MAX, SHARED_CREATES_MAX
from tests.stores import Stores


@pytest.mark.slow
async def test_full_disks_take_the_marks_of_a_batch(tmp_path: Path) -> None:
    """Those behind an object that is refused, too. And each that is refused is told why."""
    stores = Stores(tmp_path, reserve_bytes=1 << 60)
    await stores.start()
    store = SitesStore([stores.configs["store-1"].listen], None, alone_max=0)
    sizes = (1, 2, 513, 3)
    results = await asyncio.gather(*(store.create(f"k/{size}", bytes(size)) for size in sizes), return_exceptions=True)
    assert [isinstance(result, StoreUnavailable) for result in results] == [False, False, True, False]
    assert "fewer than two sites have" in str(results[2])
    assert await store.list("k/") == ["k/1", "k/2", "k/3"]
    await store.close()
    await stores.stop()


@pytest.mark.slow
async def test_a_body_that_shares_no_message_is_told_of_a_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It goes to the disk before the log is asked. Its refusal has the same words, which say what to do."""
    stores = Stores(tmp_path)
    await stores.start()
    store, body, write = stores.client(), b"large" * MESSAGE_BODY_MAX, os.pwrite

    def no_room(descriptor: int, data: bytes, offset: int) -> int:
        if bytes(data[:10]) == body[:10]:
            raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))
        return write(descriptor, data, offset)

    monkeypatch.setattr(os, "pwrite", no_room)
    with pytest.raises(StoreUnavailable, match="could not write it: its disk is full"):
        await store.create("k", body)
    await stores.stop()


@pytest.mark.slow
async def test_listings_that_do_not_fit_into_one_answer_are_whole_all_the_same(tmp_path: Path) -> None:
    """One answer has a bounded number of keys, however many listings share it."""
    stores = Stores(tmp_path)
    await stores.start()
    store, keys = stores.client(), [f"k/{number:03}" for number in range(90)]
    await asyncio.gather(*(store.create(key, b"") for key in keys))
    count = 2 * LISTED_MAX // len(keys)
    assert await asyncio.gather(*(store.list("k/") for _ in range(count))) == [keys] * count
    async with aio_channel(stores.configs["store-1"].listen, None) as channel:
        reply = await ObjectsStub(channel).List(pb.ListRequest(prefix="k/", also=[pb.ListRequest(prefix="k/")] * count))
    assert sum(len(one.keys) for one in (reply, *reply.also)) == LISTED_MAX
    await stores.hang_up()
    await stores.stop()


@pytest.mark.slow
async def test_objects_that_do_not_fit_into_one_answer_take_no_connections_of_their_own(tmp_path: Path) -> None:
    """The manifests of a wide table are large, and with TLS hundreds of new connections take seconds."""
    stores, more = Stores(tmp_path), 40
    await stores.start()
    store = SitesStore([stores.configs["store-1"].listen], None, alone_max=0)
    bodies = {f"k/{n}": os.urandom(MESSAGE_BODY_MAX) for n in range(GET_BYTES_MAX // MESSAGE_BODY_MAX + more)}
    for key, body in bodies.items():  # on a busy machine, all of them together take longer than one create may
        await store.create(key, body)
    before = len(streams := stores.running["store-1"]._server._streams)
    assert await asyncio.gather(*map(store.get, bodies)) == list(bodies.values())
    assert len(streams) < before + more / 2
    await store.close()
    await stores.stop()


def _delete_files_of(size: int, folder: Path) -> None:
    for path in [path for path in folder.rglob("*") if path.is_file() and path.stat().st_size == size]:
        path.unlink()


@pytest.mark.slow
async def test_p3_an_object_that_cannot_be_read_keeps_no_other_from_it(tmp_path: Path) -> None:
    """P3: one region whose manifest only a site has which is away must not hold up all that are opened with it."""
    stores, size = Stores(tmp_path), MESSAGE_BODY_MAX + 1
    await stores.start()
    await stores.stop("store-3")
    store = SitesStore([stores.configs["store-1"].listen], None, alone_max=0)
    await store.create("small", b"x")
    await store.create("away", bytes(size))
    _delete_files_of(size, tmp_path)
    away, small = await asyncio.gather(store.get("away"), store.get("small"), return_exceptions=True)
    assert isinstance(away, StoreUnavailable)
    assert small == b"x"
    await store.close()
    await stores.stop()


@pytest.mark.slow
async def test_p3_many_batches_at_once_do_not_break_the_connection_to_the_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P3: all datanodes of a site take over regions at the same moment, and their appends use that connection, too."""
    stores, size = Stores(tmp_path), 10
    await stores.start()
    monkeypatch.setattr(served_calls, "CALLS_MAX", 3 * SHARED_CREATES_MAX)
    for name, config in stores.configs.items():  # two of them do not lead
        clients = [SitesStore([config.listen], None, alone_max=0) for _ in range(8 * SHARED_CREATES_MAX)]
        for at, client in enumerate(clients):
            await client.create(f"first/{name}/{at}", b"")
        await asyncio.gather(
            *(client.create(f"k/{name}/{at}/{n}", b"") for at, client in enumerate(clients) for n in range(size))
        )
        for client in clients:
            await client.close()
    await stores.stop()


@pytest.mark.slow
async def test_a_seal_does_not_fail_with_a_batch_that_full_disks_refuse(tmp_path: Path) -> None:
    """Where its first object is refused, all of a batch is."""
    stores = Stores(tmp_path, reserve_bytes=1 << 60)
    await stores.start()
    store = SitesStore([stores.configs["store-1"].listen], None, alone_max=0)
    creates = store.create("regions/1", bytes(513)), store.create("lanes/1", b"seal")
    claim, seal = await asyncio.gather(*creates, return_exceptions=True)
    assert isinstance(claim, StoreUnavailable)
    assert seal is None
    await store.close()
    await stores.stop()

"""All three stores start in empty folders, or on older copies, while their clients run."""

import asyncio
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from groundwork.core.errors import StoreUnavailable
from groundwork.objects.sites import MESSAGE_BODY_MAX, SitesStore
from metasrv.core.stores import STOPPED, told
from sitestore import set_back
from sitestore.set_back import REFUSAL
from tests.authority import Authority
from tests.integration.raft.cluster import until
from tests.stores import Stores

pytestmark = pytest.mark.slow
Call = Callable[[], Awaitable[object]]


@asynccontextmanager
async def _clients(stores: Stores, *of_cluster: bool) -> AsyncIterator[list[SitesStore]]:
    """Those of the first store alone, each as a datanode has it, or as a backup. All stores stop in the end."""
    first = stores.configs["store-1"]
    clients = [SitesStore([first.listen], None, cluster_id=first.cluster_id if one else "") for one in of_cluster]
    await stores.start()
    try:
        yield clients
    finally:
        await asyncio.gather(*(client.close() for client in clients), stores.stop())


async def _outcome(call: Call) -> str:
    """Once the client has its connection back: "done", or the refusal of stores that were set back."""
    while True:
        try:
            await call()
        except StoreUnavailable as error:
            if REFUSAL in str(error):
                return REFUSAL
            await asyncio.sleep(0.01)
        else:
            return "done"


async def _set_back(stores: Stores, store: SitesStore, folder: Path) -> None:
    """They go on from a copy in that folder, which lacks what this client wrote behind it."""
    await store.create("old", b"rows")
    await stores.stop()
    shutil.copytree(stores.folder, folder)
    await stores.start()
    assert await _outcome(lambda: store.list("lane/")) == "done"
    for number in range(20):
        await store.create(f"lane/{number}", b"rows")
    await stores.move(folder)


async def test_p1_stores_that_have_all_become_empty_refuse_who_knew_them(tmp_path: Path) -> None:
    """P1: all three were started with a wrong data_dir, and acknowledged rows behind a hole in each log."""
    stores, large = Stores(tmp_path), bytes(MESSAGE_BODY_MAX + 1)
    async with _clients(stores, True, False) as (store, backup):
        calls: list[Call] = [
            lambda: store.create("small", b"rows"), lambda: store.create("large", large), lambda: store.list(""),
            lambda: store.get("kept"), lambda: store.get_part("kept", 0, 1), lambda: store.delete(["gone"]),
        ]  # fmt: skip
        await store.create("kept", b"rows")
        assert await store.list("") == await backup.list("") == ["kept"]
        await stores.move(tmp_path / "wrong")
        assert await _outcome(lambda: backup.list("")) == "done", "it may have been forgotten, so it stops nobody"
        assert [await _outcome(call) for call in calls] == [REFUSAL] * len(calls)
        await stores.move(tmp_path)
        assert [await _outcome(call) for call in calls] == ["done"] * len(calls)


async def test_p1_older_copies_refuse_everybody_while_a_datanode_has_seen_more(tmp_path: Path) -> None:
    """P1: they acknowledged rows behind a hole, and the logs that they flushed were trimmed in the right folders."""
    stores = Stores(tmp_path / "right")
    async with _clients(stores, True, True) as (store, restarted):
        await _set_back(stores, store, tmp_path / "older")
        assert await _outcome(lambda: store.create("lane/20", b"rows")) == REFUSAL
        assert await _outcome(lambda: restarted.create("seal", b"")) == REFUSAL
        found = {name: service.status() for name, service in stores.running.items()}
        assert told(found) == f"{STOPPED}, since {REFUSAL}"
        await stores.move(tmp_path / "right")
        assert await _outcome(lambda: store.create("lane/20", b"rows")) == "done"
        assert len(await store.list("lane/")) == 21


async def test_p1_older_copies_do_not_catch_up_by_their_own_sweeps(tmp_path: Path) -> None:
    """P1: each sweep is a change. After enough of them the copies passed for the right folders."""
    stores = Stores(tmp_path / "right")
    configs = list(stores.configs.values())
    store = SitesStore([one.listen for one in configs], None, cluster_id=configs[0].cluster_id)
    await stores.start()
    try:
        await _set_back(stores, store, tmp_path / "older")
        while any(service.waits_for() != REFUSAL for service in stores.running.values()):
            assert await _outcome(lambda: store.list("")) == REFUSAL
        for _ in range(40):
            for service in stores.running.values():
                await service._sweeper.sweep_once()
        assert await _outcome(lambda: store.create("lane/20", b"rows")) == REFUSAL
    finally:
        await asyncio.gather(store.close(), stores.stop())


async def test_older_copies_go_on_once_the_datanode_that_saw_more_has_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also where nobody restarts the stores."""
    monkeypatch.setattr(set_back, "REMEMBERED_S", 0.2)
    stores = Stores(tmp_path / "right")
    async with _clients(stores, True, True) as (store, restarted):
        await _set_back(stores, store, tmp_path / "older")
        assert await _outcome(lambda: store.list("")) == REFUSAL
        await until(lambda: not stores.running["store-1"].waits_for(), "it has forgotten that datanode")
        assert await restarted.list("") == ["old"]


async def test_one_store_that_is_new_does_not_say_that_all_are_empty(tmp_path: Path) -> None:
    """It is asked before the others have filled it."""
    stores = Stores(tmp_path)
    async with _clients(stores, True) as (store,):
        await store.create("kept", b"rows")
        await store.list("")
        await stores.stop("store-2", "store-3")
        await stores.lose("store-1")
        alone, said = asyncio.create_task(stores.start("store-1")), ""
        while "leader" not in said and REFUSAL not in said:
            with pytest.raises(StoreUnavailable) as refused:
                await store.create("small", b"rows")
            said = str(refused.value)
            await asyncio.sleep(0.01)
        await asyncio.gather(alone, stores.start("store-2", "store-3"))
        assert (REFUSAL in said, await _outcome(lambda: store.create("small", b"rows"))) == (False, "done")


async def test_the_log_says_who_has_seen_more(tmp_path: Path) -> None:
    """Once, by its certificate. It may be a datanode that was forgotten when the cluster was set up anew."""
    authority = Authority(tmp_path)
    stores = Stores(tmp_path, tls=authority.issue)
    first = stores.configs["store-1"]
    store = SitesStore([first.listen], authority.issue("dn-7"), cluster_id=first.cluster_id)
    await stores.start()
    try:
        await store.create("kept", b"rows")
        await store.list("")
        await stores.move(tmp_path / "wrong")
        with capture_logs() as logged:
            assert [await _outcome(lambda: store.list("")) for _ in range(2)] == [REFUSAL] * 2
    finally:
        await asyncio.gather(store.close(), stores.stop())
    (who,) = [line["seen_by"] for line in logged if line["event"] == "stores_were_set_back"]
    assert "dn-7" in who


async def test_a_revision_of_an_earlier_generation_does_not_count(tmp_path: Path) -> None:
    """Stores that have begun again may have less. metasrv goes on with them."""
    stores = Stores(tmp_path)
    async with _clients(stores, True) as (store,):
        await store.create("kept", b"rows")
        await store.list("")
        stores.begin_generation(2)
        await stores.move(tmp_path / "next")
        assert [await _outcome(lambda: store.list("")) for _ in range(2)] == ["done", "done"]

"""A leader that is starved, or behind a bad line, and is still heard in time."""

import asyncio
import itertools
import threading
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from groundwork.core.errors import StoreUnavailable
from sitestore.api import Operators, Sites
from sitestore.slow_leader import Round, is_slow
from tests.integration.raft.cluster import until
from tests.stores import NAMES, Stores

LATE_S = 0.4
QUICK = Round(0.002, 0.002, 0.004)


@asynccontextmanager
async def late_leader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Stores, str]]:
    """Three stores whose leader answers the others late, and the name of one of those."""
    slow: list[object] = []

    def late(call: Any, part: str) -> Any:
        async def answer(self: Any, request: Any, context: Any) -> Any:
            await asyncio.sleep(LATE_S if getattr(self, part) in slow else 0)
            return await call(self, request, context)

        return answer

    monkeypatch.setattr(Sites, "Propose", late(Sites.Propose, "_agreement"))
    monkeypatch.setattr(Operators, "Status", late(Operators.Status, "_consensus"))
    stores = Stores(tmp_path)
    await stores.start()
    async with AsyncExitStack() as stack:
        for end in (stores.stop, stores.hang_up):
            stack.push_async_callback(end)
        leader = stores.running["store-1"].status().leader_id
        slow += stores.running[leader]._agreement, stores.running[leader]._raft
        yield stores, next(name for name in NAMES if name != leader)


@pytest.mark.slow
async def test_a_leader_that_answers_late_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every write of every site waited for it, for ever, while two others were well."""
    async with late_leader(tmp_path, monkeypatch) as (stores, other):
        store, numbers = stores.client(other), itertools.count()
        async with asyncio.timeout(40):
            while stores.running[other].status().leader_id != other:
                with suppress(StoreUnavailable):
                    await store.create(f"key-{next(numbers)}", b"x")


@pytest.mark.slow
async def test_a_site_whose_disk_is_slower_still_does_not_take_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would hand the leadership back for the sake of its disk, and ask for it again."""
    async with late_leader(tmp_path, monkeypatch) as (stores, other):
        service = stores.running[other]
        stores.slow_down(other, 2 * LATE_S)
        await stores.client(service.status().leader_id).create("key", b"x")
        await until(lambda: service._raft.last_sync_s() >= 2 * LATE_S, "it has synced that")
        assert not await service._slow_leader._replace()


@pytest.mark.slow
async def test_a_site_that_is_behind_does_not_take_over(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A leader that hands over takes no write until the other has caught up."""
    async with late_leader(tmp_path, monkeypatch) as (stores, other):
        service = stores.running[other]
        leader = service.status().leader_id
        await stores.client(leader).create("first", b"x")
        await until(lambda: service.status().revision == stores.running[leader].status().revision, "it has that")
        ends = threading.Event()  # until its next sync does, nobody knows that its disk is slow
        monkeypatch.setattr(service._disk, "sync", lambda _: ends.wait())
        try:
            for key in ("second", "third"):
                await stores.client(leader).create(key, b"x")
            assert not await service._slow_leader._replace()
        finally:
            ends.set()


@pytest.mark.parametrize(
    ("rounds", "verdict"),
    [
        ([Round(0.3, 0.002, 0.3)] * 3, True),
        ([Round(0.2, 0.002, 0.004), Round(0.002, 0.002, 0.4)] * 3, True),  # its line loses packets
        ([Round(0.3, 0.3, 0.6)] * 10, False),  # all are far apart, or slow
        ([Round(0.3, 0.002, 0.004)] * 10, False),  # one line is bad: the leader would take it back
        ([Round(1.0, 1.0, 1.0)] * 10, False),  # this site is the sick one, or the third is away
        ([Round(0.9, 0.002, 0.9), *[QUICK] * 9], False),  # one pause
        ([Round(0.2, 0.2, 0.2), *[Round(0.2, 0.002, 0.2)] * 3], False),  # all lines lose packets
    ],
)
def test_only_a_leader_that_is_slow_for_both_others_is_slow(rounds: list[Round], verdict: bool) -> None:
    """A change of leader costs writers a pause, so it must be worth it."""
    assert is_slow(rounds) == verdict

"""A leader that is starved, or behind a bad line, and is still heard in time."""

import asyncio
import itertools
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

from groundwork.core.errors import StoreUnavailable
from sitestore.api import Operators, Sites
from sitestore.slow_leader import Round, is_slow
from tests.stores import NAMES, Stores

QUICK = Round(0.002, 0.002, 0.004)


@pytest.mark.slow
async def test_a_leader_that_answers_late_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every write of every site waited for it, for ever, while two others were well."""
    slow: list[object] = []

    def late(call: Any, part: str) -> Any:
        async def answer(self: Any, request: Any, context: Any) -> Any:
            await asyncio.sleep(0.4 if getattr(self, part) in slow else 0)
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
        other = next(name for name in NAMES if name != leader)
        store, numbers = stores.client(other), itertools.count()
        async with asyncio.timeout(30):
            while stores.running[other].status().leader_id != other:
                with suppress(StoreUnavailable):
                    await store.create(f"key-{next(numbers)}", b"x")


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

"""Calls that come at the same moment: which of them go together, and on how many threads."""

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from groundwork.core.errors import NotFound, StoreUnavailable
from groundwork.objects.batches import ALONE_MAX, BATCH_BYTES_MAX, BATCH_MAX, BODY_BYTES_MAX, Batches, BatchWorkers
from groundwork.objects.directory import DirectoryStore
from groundwork.runtime.workers import ThreadWorkers

WAIT_S = 30.0  # for what comes at once, unless the code is wrong


@pytest.fixture
def run_async() -> Callable[[Coroutine[Any, Any, None]], None]:
    """In real time: a loop in virtual time does not wait for threads."""
    return asyncio.run


class Doubler:
    """It notes how it was asked. Of a batch it does only the first `done_max`."""

    def __init__(self, done_max: int = BATCH_MAX) -> None:
        self.alone: list[int] = []
        self.together: list[list[int]] = []
        self.goes_on = asyncio.Event()
        self.goes_on.set()
        self.batches = Batches(self._one, self._many)
        self._done_max = done_max

    async def _one(self, number: int) -> int:
        self.alone.append(number)
        await asyncio.sleep(0)
        await self.goes_on.wait()
        return 2 * number

    async def _many(self, numbers: list[int]) -> Sequence[int | Exception]:
        self.together.append(numbers)
        await self.goes_on.wait()
        if -2 in numbers:
            raise StoreUnavailable("all of them")
        return [NotFound("this one") if number == -1 else 2 * number for number in numbers[: self._done_max]]

    def begin(self, *numbers: int) -> "list[asyncio.Task[int]]":
        """One call for each, in the same turn of the loop."""
        return [asyncio.create_task(self.batches.call(number)) for number in numbers]


async def test_few_go_alone_and_the_others_in_batches_of_a_bounded_size() -> None:
    """And once they are done, the next one goes alone again."""
    doubler, count = Doubler(), ALONE_MAX + BATCH_MAX + 5
    assert await asyncio.gather(*doubler.begin(*range(count))) == [2 * number for number in range(count)]
    assert [len(batch) for batch in doubler.together] == [BATCH_MAX, 5]
    await doubler.batches.call(7)
    assert doubler.alone == [*range(ALONE_MAX), 7]


async def test_a_batch_has_a_bounded_number_of_bytes() -> None:
    """A large body goes alone."""
    doubler, fit = Doubler(), BATCH_BYTES_MAX // BODY_BYTES_MAX
    sizes = [BODY_BYTES_MAX] * (ALONE_MAX + fit + 3) + [BODY_BYTES_MAX + 1]
    await asyncio.gather(*(doubler.batches.call(size, size=size) for size in sizes))
    assert [len(batch) for batch in doubler.together] == [fit, 3]
    assert doubler.alone[ALONE_MAX:] == [BODY_BYTES_MAX + 1]


async def test_p1_nobody_joins_a_batch_that_has_begun() -> None:
    """P1: it may have read already, and would not show what was acknowledged since."""
    doubler = Doubler()
    doubler.goes_on.clear()
    calls = doubler.begin(*range(ALONE_MAX), 20, 21)
    while not doubler.together:  # noqa: ASYNC110  # one turn of the loop after the other
        await asyncio.sleep(0)
    calls += doubler.begin(22, 23)
    await asyncio.sleep(0)
    doubler.goes_on.set()
    async with asyncio.timeout(WAIT_S):
        await asyncio.gather(*calls)
    assert doubler.together == [[20, 21], [22, 23]]


async def test_what_a_batch_leaves_out_goes_alone() -> None:
    """Once, and nothing else does: a create must not be repeated."""
    doubler = Doubler(done_max=1)
    assert (await asyncio.gather(*doubler.begin(*range(ALONE_MAX), 20, 21, 22)))[ALONE_MAX:] == [40, 42, 44]
    assert doubler.alone[ALONE_MAX:] == [21, 22]


@pytest.mark.parametrize(("bad", "told"), [(-1, [int, NotFound]), (-2, [StoreUnavailable, StoreUnavailable])])
async def test_an_error_goes_to_those_whom_it_is_for(bad: int, told: list[type]) -> None:
    """That of one call to its caller, that of the batch to all. Nothing is tried again."""
    doubler = Doubler()
    results = await asyncio.gather(*doubler.begin(*range(ALONE_MAX), 20, bad), return_exceptions=True)
    assert [type(result) for result in results[ALONE_MAX:]] == told
    assert len(doubler.alone) == ALONE_MAX


async def test_a_caller_that_gives_up_leaves_the_others_their_answers() -> None:
    """Before its batch begins it is left out, and afterwards its result is dropped."""
    doubler = Doubler()
    doubler.goes_on.clear()
    *_, early, late, patient = calls = doubler.begin(*range(ALONE_MAX), 20, 21, 22)
    await asyncio.sleep(0)
    early.cancel()
    await asyncio.sleep(0)
    assert doubler.together == [[21, 22]]
    late.cancel()
    doubler.goes_on.set()
    async with asyncio.timeout(WAIT_S):
        assert await patient == 44
    await asyncio.wait(calls)


async def test_slow_work_is_shared_by_threads() -> None:
    """A disk that takes long for each item is asked for several at once. Each item has its own result or error."""
    several = threading.Event()
    arrived: list[int] = []

    def work(number: int) -> int:
        arrived.append(number)
        if len(arrived) >= 8:
            several.set()
        assert several.wait(WAIT_S / 8)
        return 12 // number

    with closing(ThreadWorkers("test", 32)) as workers:
        error, *results = await BatchWorkers(workers).each(work, range(200))
    assert isinstance(error, ZeroDivisionError)
    assert results == [12 // number for number in range(1, 200)]


async def test_an_item_that_hangs_holds_up_no_other_batch() -> None:
    """The next batch begins when all items of this one have a thread."""
    free = threading.Event()
    with closing(ThreadWorkers("test", 4)) as workers:
        together = BatchWorkers(workers)
        hanging = asyncio.create_task(together.each(lambda number: number or free.wait(WAIT_S), [0, 1]))
        await asyncio.sleep(0)
        assert await together.each(str, [2, 3]) == ["2", "3"]
        assert not hanging.done()
        free.set()
        assert await hanging == [True, 1]


async def test_p3_lanes_do_not_wait_for_the_batches_of_a_takeover(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P3: the regions that a datanode has already go on taking writes, however long the claims of the others take."""
    free, link = threading.Event(), os.link

    def late(source: str, target: str) -> None:
        if "/regions/" in target:
            free.wait(2 * WAIT_S)
        link(source, target)

    monkeypatch.setattr(os, "link", late)
    with closing(ThreadWorkers("test", 32)) as workers:
        store = DirectoryStore(tmp_path, workers)
        claims = asyncio.gather(*(store.create(f"regions/{number}", b"") for number in range(3 * ALONE_MAX)))
        async with asyncio.timeout(WAIT_S):
            await asyncio.gather(store.create("lanes/a/1", b""), store.create("lanes/b/1", b""))
        free.set()
        await claims


def test_a_store_serves_one_loop_after_the_other(tmp_path: Path) -> None:
    """Also where a loop ended just before a batch was to begin."""
    left: list[asyncio.Task[list[str]]] = []

    async def leave(store: DirectoryStore) -> None:
        left.extend(asyncio.create_task(store.list("k/")) for _ in range(2 * ALONE_MAX))

    async def ask(store: DirectoryStore) -> None:
        async with asyncio.timeout(WAIT_S):
            assert not any(await asyncio.gather(*(store.list("k/") for _ in range(2 * BATCH_MAX))))

    with closing(ThreadWorkers("test", 4)) as workers:
        store = DirectoryStore(tmp_path, workers)
        for main in (leave, ask, ask):
            asyncio.run(main(store))

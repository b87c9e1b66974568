"""Batches of small calls to an object store. A datanode that takes over regions makes many such calls at once.

While few calls are under way, each goes by itself and waits for no other.
"""

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Generic, TypeVar

from groundwork.core.ports import Workers

A = TypeVar("A")
R = TypeVar("R")
_Answer = asyncio.Future[tuple[R] | None]  # None: the call was left out of its batch
ALONE_MAX = 8
BATCH_MAX = 256  # callers go on with the results of one batch while the next one is done
URGENT_FOLDERS = ("lanes/", "probes/")  # appends, seals and probes never wait for a batch, nor fail with one
BODY_BYTES_MAX = 256 << 10  # a larger object is created by itself. The manifest of a wide table may have half of it
BATCH_BYTES_MAX = 4 << 20
LOOK_S = 0.02  # how often the progress of a batch is checked
QUICK_ITEMS = 100  # fewer items between two checks, while the event loop is idle, mean that the disk is slow
STARVED_ITEMS = 16  # fewer items, while the event loop is busy, mean that it keeps the thread from running
THREADS_MAX = 24  # a datanode has 32 threads for its store, and appends need some of them
HELPED_ITEMS = 4  # a thread that was added for a busy event loop does so many items, since the loop may soon be idle


class Batches(Generic[A, R]):
    """`one` does one call. `many` does several, and returns the result or the error of each.

    It may return fewer, where it has certainly not begun the last ones. Those go by themselves then.
    """

    def __init__(
        self, one: Callable[[A], Awaitable[R]], many: Callable[[list[A]], Awaitable[Sequence[R | Exception]]],
        alone_max: int = ALONE_MAX,
    ) -> None:  # fmt: skip
        self._one, self._many, self._alone_max = one, many, alone_max
        self._under_way = 0
        self._next: list[tuple[A, _Answer[R]]] | None = None  # the batch that has not begun yet
        self._next_bytes = 0
        self._tasks: set[asyncio.Task[None]] = set()

    async def call(self, asked: A, key: str = "", size: int = 0) -> R:
        """Do one call for `key`, with a body of that size.

        It joins no batch that has begun, so a read sees all that was acknowledged before.
        """
        if key.startswith(URGENT_FOLDERS) or size > BODY_BYTES_MAX:
            return await self._one(asked)
        self._under_way += 1
        try:
            answer = await self._join(asked, size) if self._under_way > self._alone_max else None
            return await self._one(asked) if answer is None else answer[0]
        finally:
            self._under_way -= 1

    def _join(self, asked: A, size: int) -> "_Answer[R]":
        loop = asyncio.get_running_loop()
        if self._next is None or len(self._next) == BATCH_MAX or self._next_bytes + size > BATCH_BYTES_MAX:
            batch: list[tuple[A, _Answer[R]]] = []
            self._next, self._next_bytes = batch, 0
            task = loop.create_task(self._do(batch), name="batch")
            self._tasks.add(task)
            task.add_done_callback(lambda _: self._ended(task, batch))
        answer: _Answer[R] = loop.create_future()
        self._next.append((asked, answer))
        self._next_bytes += size
        return answer

    def _ended(self, task: "asyncio.Task[None]", batch: "list[tuple[A, _Answer[R]]]") -> None:
        """Close a batch whose task has ended. If that was cancelled, its callers are cancelled, too."""
        self._tasks.discard(task)
        self._next = None if self._next is batch else self._next
        for _, answer in batch:
            if not answer.done():
                answer.cancel()

    async def _do(self, batch: "list[tuple[A, _Answer[R]]]") -> None:
        if self._next is batch:
            self._next = None
        batch = [(asked, answer) for asked, answer in batch if not answer.cancelled()]
        try:
            results = await self._many([asked for asked, _ in batch]) if len(batch) > 1 else []
        except Exception as error:  # noqa: BLE001  # it belongs to the callers, who wait for it
            results = [error] * len(batch)
        for at, (_, answer) in enumerate(batch):
            if answer.cancelled():
                continue
            if at >= len(results):
                answer.set_result(None)
            elif isinstance(result := results[at], Exception):
                answer.set_exception(result)
            else:
                answer.set_result((result,))


class BatchWorkers:
    """Runs the blocking work of batches on worker threads, one batch after another.

    A batch starts with one thread, because many threads with short system calls contend for the interpreter lock.
    More threads are added where a slow disk or a busy event loop holds it up.
    """

    def __init__(self, workers: Workers) -> None:
        self._workers = workers
        self._turn = asyncio.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None

    def batches(self, work: Callable[[A], R]) -> Batches[A, R]:
        """Batches whose calls each run `work` on these threads."""
        return Batches(lambda item: self._workers.run(lambda: work(item)), lambda items: self.each(work, items))

    async def each(self, work: Callable[[A], R], items: Sequence[A]) -> list[R | Exception]:
        """Run `work` for each item, and return its result or its error."""
        left = deque(enumerate(items))
        results: dict[int, R | Exception] = {}

        def take(count: int) -> None:
            for _ in range(count):
                try:
                    at, item = left.popleft()
                except IndexError:
                    return
                try:
                    results[at] = work(item)
                except Exception as error:  # noqa: BLE001  # it is the result of this item
                    results[at] = error

        def thread(count: int) -> "asyncio.Task[None]":
            return asyncio.create_task(self._workers.run(lambda: take(count)))

        if self._loop is not (loop := asyncio.get_running_loop()):  # a lock belongs to one loop
            self._loop, self._turn = loop, asyncio.Lock()
        async with self._turn:
            running = {thread(len(items))}
            while left and running:
                before, busy_s = len(left), time.thread_time()
                ended, running = await asyncio.wait(running, timeout=LOOK_S)
                await asyncio.gather(*ended)  # raises where the workers are closed
                is_busy = time.thread_time() - busy_s > LOOK_S / 4
                if before - len(left) < (STARVED_ITEMS if is_busy else QUICK_ITEMS):
                    helpers = min(len(left), THREADS_MAX - len(running))
                    running |= {thread(HELPED_ITEMS if is_busy else len(left)) for _ in range(helpers)}
        await asyncio.gather(*running)  # an item that hangs does not keep the next batch waiting
        return [results[at] for at in range(len(items))]

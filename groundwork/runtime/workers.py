"""The Workers port on a pool of threads.

Not asyncio's run_in_executor: that takes a lock, a chain of two futures and a wake-up of the loop for every call (15 us
of processor time where this takes 3). Here all that is done by the time the loop wakes up is delivered in one go.
"""

import asyncio
import sys
import threading
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any, NamedTuple, TypeVar

import structlog

log = structlog.get_logger()
T = TypeVar("T")
SWITCH_S = 0.0005
AGAIN_S = 0.1  # after a thread could not be started
WARN_S = 60.0  # between two lines about that


def take_short_turns() -> None:
    """Let a thread that waits for the interpreter have it soon. With Python's own 5 ms, waits add up within a request.

    And those 5 ms begin anew with each turn of the loop: so beside one that is never idle a worker could wait for ever.
    """
    sys.setswitchinterval(SWITCH_S)


class _Done(NamedTuple):
    answer: "asyncio.Future[Any]"
    value: Any
    error: BaseException | None


class _Deliveries:
    """What the threads finished for one loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._done: deque[_Done] = deque()
        self._called = False

    def put(self, done: _Done) -> None:
        """From a thread. One call of the loop takes all that is there; the flag is lowered before it looks."""
        self._done.append(done)
        if not self._called:
            self._called = True
            try:
                self.loop.call_soon_threadsafe(self._deliver)
            except RuntimeError:
                self._done.clear()  # the loop is closed: nobody waits any more

    def _deliver(self) -> None:
        self._called = False
        while self._done:
            answer, value, error = self._done.popleft()
            if answer.done():
                continue  # its caller was cancelled
            if error is None:
                answer.set_result(value)
            else:
                answer.set_exception(error)


class _Job(NamedTuple):
    deliveries: _Deliveries
    answer: "asyncio.Future[Any]"


class ThreadWorkers:
    """At most `threads` threads, started as they are needed. To be used from one loop at a time."""

    def __init__(self, name: str, threads: int) -> None:
        self._name = name
        self._threads_max = threads
        self._threads: list[threading.Thread] = []
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self._work: dict[asyncio.Future[Any], Callable[[], Any]] = {}  # of the jobs that no thread has taken yet
        self._deliveries: _Deliveries | None = None
        self._unfinished: list[None] = []  # a count that threads change without a lock, of abandoned work too
        self._again: asyncio.TimerHandle | None = None
        self._warn_at_s = 0.0
        self._closed = False

    async def run(self, work: Callable[[], T]) -> T:
        """Run `work` in the pool. Work whose caller is cancelled before a thread took it is not done."""
        answer = self.start(work)
        try:
            return await answer
        except asyncio.CancelledError:
            self._work.pop(answer, None)  # with the data that it holds: the threads may hang for hours
            raise
        finally:
            del answer  # else an error, this frame and the answer would keep each other until the collector comes

    def start(self, work: Callable[[], T]) -> "asyncio.Future[T]":
        """As run(), for who waits without a task."""
        if self._closed:
            raise RuntimeError(f"the workers {self._name} are closed")
        loop = asyncio.get_running_loop()
        if self._deliveries is None or self._deliveries.loop is not loop:
            self._deliveries = _Deliveries(loop)
        answer: asyncio.Future[T] = loop.create_future()
        self._unfinished.append(None)
        self._work[answer] = work
        self._jobs.put(_Job(self._deliveries, answer))
        self._grow(loop)
        return answer

    def _grow(self, loop: asyncio.AbstractEventLoop) -> None:
        """Start the threads that are needed. While the machine gives none (TasksMax, memory), the work waits."""
        while not self._closed and len(self._threads) < min(len(self._unfinished), self._threads_max):
            thread = threading.Thread(target=self._serve, name=f"{self._name}_{len(self._threads)}", daemon=True)
            try:
                thread.start()
            except RuntimeError as error:
                if loop.time() >= self._warn_at_s:
                    self._warn_at_s = loop.time() + WARN_S
                    log.warning("thread_not_started", workers=self._name, why=str(error), means="it is tried again")
                if self._again is not None:
                    self._again.cancel()
                self._again = loop.call_later(AGAIN_S, self._grow, loop)
                return
            self._threads.append(thread)
        self._again = None

    def close(self, *, wait: bool = True) -> None:
        """Stop, and wait for the work that was given; or not, where it may be cut off by the process's end."""
        self._closed = True
        for _ in self._threads:
            self._jobs.put(None)
        for thread in self._threads if wait else ():
            thread.join()

    def _serve(self) -> None:
        while (job := self._jobs.get()) is not None:
            deliveries, answer = job
            work = self._work.pop(answer, None)
            if work is None or answer.cancelled():
                self._unfinished.pop()
                continue
            try:
                done = _Done(answer, work(), None)
            except BaseException as error:  # noqa: BLE001  # whatever it is belongs to the caller, who waits for it
                done = _Done(answer, None, error)
            self._unfinished.pop()
            deliveries.put(done)
            del job, deliveries, answer, work, done  # a thread that waits keeps nothing alive

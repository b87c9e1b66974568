"""The threads behind the Workers port: every caller gets its own outcome, and nobody waits for nothing."""

import asyncio
import threading
import weakref

import pytest
from structlog.testing import capture_logs

from groundwork.runtime.workers import ThreadWorkers


def test_outcomes_reach_their_callers() -> None:
    """Values and errors of many calls at once go to whoever asked for them, from one loop after another."""

    async def scenario() -> None:
        def fail() -> None:
            raise ValueError("mine")

        values = await asyncio.gather(*(workers.run(lambda n=n: n * n) for n in range(500)))  # type: ignore[misc]
        assert values == [n * n for n in range(500)]
        with pytest.raises(ValueError, match="mine"):
            await workers.run(fail)

    workers = ThreadWorkers("test", 3)
    asyncio.run(scenario())
    asyncio.run(scenario())
    workers.close()


def test_cancelled_work_is_not_begun() -> None:
    """What waits for a thread when its caller is cancelled is never done; what runs is finished, and close waits."""
    done: list[str] = []

    async def scenario() -> None:
        begun, gate = threading.Event(), threading.Event()

        def first() -> None:
            begun.set()
            gate.wait(10)
            done.append("first")

        tasks = [asyncio.ensure_future(workers.run(work)) for work in (first, lambda: done.append("second"))]
        await asyncio.to_thread(begun.wait, 10)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        gate.set()
        await workers.run(lambda: done.append("third"))

    workers = ThreadWorkers("test", 1)
    asyncio.run(scenario())
    workers.close()
    assert done == ["first", "third"]


def test_work_that_outlives_its_loop() -> None:
    """A thread whose loop is closed when it is done goes on with other work; after close, run refuses."""

    async def give_up() -> None:
        task = asyncio.ensure_future(workers.run(lambda: gate.wait(10)))
        await asyncio.sleep(0.01)
        task.cancel()

    async def again() -> int:
        return await workers.run(lambda: 7)

    gate = threading.Event()
    workers = ThreadWorkers("test", 1)
    asyncio.run(give_up())
    gate.set()
    assert asyncio.run(again()) == 7
    workers.close()
    with pytest.raises(RuntimeError, match="closed"):
        asyncio.run(again())


def test_work_that_hangs_and_was_given_up_holds_up_no_other() -> None:
    """Its thread is still busy, so the next work gets another one."""

    async def scenario() -> None:
        hanging = workers.start(lambda: (begun.wait(10), gate.wait(10)))
        begun.wait(10)
        hanging.cancel()
        await asyncio.sleep(0)
        assert await workers.run(lambda: threading.current_thread().name) == "test_1"

    workers, begun, gate = ThreadWorkers("test", 2), threading.Barrier(2), threading.Event()
    asyncio.run(scenario())
    gate.set()
    workers.close()


def test_work_that_was_given_up_holds_no_data() -> None:
    """While all threads hang, each request that timed out left its body in the queue."""

    async def scenario() -> None:
        workers, go_on, body = ThreadWorkers("test", 1), threading.Event(), memoryview(b"body")
        hanging, kept = workers.start(lambda: go_on.wait(20)), weakref.ref(body)
        try:
            async with asyncio.timeout(0):
                await workers.run(body.tobytes)
        except TimeoutError:
            del body
        await asyncio.sleep(0)  # the turn that woke this task still has the error
        assert kept() is None
        go_on.set()
        assert await hanging
        workers.close()

    asyncio.run(scenario())


def test_work_waits_while_no_thread_can_be_started(monkeypatch: pytest.MonkeyPatch) -> None:
    """A thread that had not begun kept its place in the pool, so all later work waited for ever."""

    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    async def scenario() -> None:
        with monkeypatch.context() as lack:
            lack.setattr(threading.Thread, "start", refuse)
            answers = [workers.start(lambda: "done") for _ in range(3)]
        async with asyncio.timeout(10):
            assert await asyncio.gather(*answers) == 3 * ["done"]

    workers = ThreadWorkers("test", 2)
    asyncio.run(scenario())
    workers.close()


def test_a_lack_of_threads_is_not_logged_for_each_burst(monkeypatch: pytest.MonkeyPatch) -> None:
    """A pool that had some of its threads wrote a line each time that they were all busy."""

    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    async def scenario() -> None:
        await workers.run(int)
        monkeypatch.setattr(threading.Thread, "start", refuse)
        for _ in range(20):
            burst = [workers.start(lambda: permits.acquire(timeout=20)) for _ in range(2)]
            permits.release(2)
            await asyncio.gather(*burst)
            await workers.run(int)
        monkeypatch.undo()

    workers, permits = ThreadWorkers("test", 2), threading.Semaphore(0)
    with capture_logs() as logs:
        asyncio.run(scenario())
    workers.close()
    assert [line["event"] for line in logs] == ["thread_not_started"]

"""`metactl ... --wait`, while the replica that took the change is cut off from the others."""

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from queue import SimpleQueue
from typing import Any, TypeVar
from unittest.mock import patch

from groundwork.client.replica_calls import ReplicaCalls
from metactl import following
from metactl.asking import Metasrv
from tests.sim.clock import SimClock
from tests.sim.hosts import CLUSTER
from tests.sim.traps.stage import Stage
from tests.sim.traps.told import told

R = TypeVar("R")
WITHIN_MS = 30_000


class _Client(Metasrv):
    """That of `metactl`, on virtual time: its thread and the simulator take turns."""

    def __init__(self, calls: ReplicaCalls) -> None:
        self._calls, self.sender, self._deadline_s = calls, calls.sender, 10.0
        self._asked = SimpleQueue[tuple[Coroutine[Any, Any, Any], Future[Any]] | None]()

    def _run(self, work: Coroutine[Any, Any, R]) -> R:
        answer = Future[R]()
        self._asked.put((work, answer))
        return answer.result()

    def sleep(self, seconds: float) -> None:
        self._run(asyncio.sleep(seconds))

    def monotonic(self) -> float:
        async def now() -> float:
            return self._calls.clock.now_ms() / 1000

        return self._run(now())

    async def runs(self, command: Callable[[], None]) -> None:
        with ThreadPoolExecutor(1) as thread, patch.object(following, "time", self):
            ended = thread.submit(command)
            ended.add_done_callback(lambda _: self._asked.put(None))
            while asked := self._asked.get():
                try:
                    asked[1].set_result(await asked[0])
                except Exception as error:  # noqa: BLE001  the thread raises it
                    asked[1].set_exception(error)
        ended.result()


async def _waits_for_a_drain(stage: Stage) -> None:
    first, others, body = stage.followers[0], [stage.leader, stage.followers[1]], {"node_id": stage.an_owner().name}
    calls = ReplicaCalls([f"{one.name}:4001" for one in (first, *others)], CLUSTER, None, SimClock(loop=stage.loop))
    done = await calls.operate("drain", body, "ann", 5_000)
    await stage.until(lambda: first.service.machine.state.revision >= done.revision, 1, "it has applied the drain")
    stage.cut(first, *others)
    client = _Client(calls)
    client.sender.revision = done.revision
    try:
        await client.runs(lambda: following.follow(client, "drain", body, done, WITHIN_MS))
    finally:
        assert not stage.regions_on(stage.node(body["node_id"]))
    await calls.close()


@told(seed=1)
async def test_who_waits_for_a_drain_leaves_a_replica_that_is_cut_off(stage: Stage) -> None:
    """It waited until its time was over, and said "not done" of a datanode that had long been empty."""
    await stage.asks(_waits_for_a_drain(stage))

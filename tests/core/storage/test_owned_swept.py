"""A standalone looks whether the store has its log, while its own snapshot takes the place of the last record."""

import asyncio

from groundwork.owned import OwnedLog
from tests.core.storage.test_owned_log import CLUSTER, Commands
from tests.sim.clock import SimClock, run_sim
from tests.sim.objects import Bucket, SimObjectStore


def test_a_record_that_it_deletes_itself_is_no_loss() -> None:
    """Else a slow request makes it tell its operator that the store has lost the log."""

    async def main() -> None:
        held: list[asyncio.Event] = []

        async def slow(operation: str, key: str, when: str) -> None:
            if held:
                await held.pop().wait()

        log = OwnedLog(SimObjectStore(Bucket(), gate=slow), SimClock(), Commands(), CLUSTER, "A")
        await log.take_over()
        await log.append([b"one"])
        held.append(arrives := asyncio.Event())
        looks = asyncio.create_task(log.is_intact())
        await asyncio.sleep(1)
        await log.compact()
        arrives.set()
        assert await looks

    run_sim(main())

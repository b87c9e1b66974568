"""A record of the owned log is damaged while its owner runs, and has all of the state in memory."""

import asyncio

import pytest

from groundwork.core.errors import StoreUnavailable
from groundwork.owned import OwnedLog, StoreConsensus
from groundwork.owned.log import LOG
from groundwork.owned.node import INTACT_S
from tests.core.storage.test_owned_log import CLUSTER, RECORDS_MAX, Commands, World
from tests.sim.clock import SimClock, run_sim
from tests.sim.objects import SimObjectStore


@pytest.mark.parametrize("unreadable", [False, True], ids=["altered", "unreadable"])
@pytest.mark.parametrize(("at", "more"), [(1, 20), (2, 20), (3, 0)], ids=["its mark", "an older one", "the last one"])
def test_the_owner_goes_on_and_so_does_the_next(at: int, more: int, unreadable: bool) -> None:
    """An older one ended each owner at its second snapshot. The last one ended it at once, and none started again."""

    async def main() -> None:
        world, ended, key = World(), list[str](), f"{LOG}{at:020d}"

        async def gate(operation: str, asked: str, _: str) -> None:
            if unreadable and (operation, asked) == ("get", key) and world.bucket.objects.get(key, b"")[-3:] == b"rot":
                raise StoreUnavailable(f"get {key}: Input/output error")

        log = OwnedLog(SimObjectStore(world.bucket, gate=gate), SimClock(), Commands(), CLUSTER, "A", RECORDS_MAX)
        node = StoreConsensus(log, "A", fatal=lambda why, _: ended.append(why))
        await node.start()

        async def write(count: int) -> None:
            for _ in range(count):
                world.acked.append(b"%d" % len(world.acked))
                await node.propose(world.acked[-1])
                await asyncio.sleep(INTACT_S if len(world.acked) > 2 else 0)

        await write(2)
        world.bucket.objects[key] += b"rot"
        await write(more)
        await asyncio.sleep(2 * INTACT_S)
        async with asyncio.timeout(60):
            await node.confirm()
        await asyncio.sleep(1)
        await node.stop()
        assert not ended
        assert len([key for key in world.bucket.objects if key.startswith(LOG)]) <= 3 + RECORDS_MAX
        await world.check()

    run_sim(main())

"""A replica that is held up while it begins, until the two others have been a cluster and have given that up."""

import asyncio

import pytest

from groundwork.owned import OwnedLog
from tests.core.storage.test_owned_log import CLUSTER, Commands, World
from tests.sim.clock import SimClock, run_sim
from tests.sim.objects import SimObjectStore

NAMES = ("metasrv-1", "metasrv-2", "metasrv-3")


@pytest.mark.parametrize("standalone_runs", [False, True])
def test_a_late_replica_does_not_end_what_was_exported(standalone_runs: bool) -> None:
    """The standalone starts, or goes on: else the operator deletes the folders of the cluster, and nothing starts."""

    async def main() -> None:
        world, wakes = World(), asyncio.Event()

        async def sleeps(operation: str, key: str, when: str) -> None:
            if key == "metadata/snapshots/":
                await wakes.wait()

        def log(is_late: bool = False) -> OwnedLog:
            store = SimObjectStore(world.bucket, gate=sleeps if is_late else None)
            return OwnedLog(store, SimClock(), Commands(), CLUSTER, "a replica")

        await world.live("A", 7)
        late = asyncio.create_task(log(is_late=True).end(NAMES[2], NAMES))
        await asyncio.gather(*(log().end(name, NAMES) for name in NAMES[:2]))
        await asyncio.sleep(10)
        world.acked.append(b"of the cluster")
        await log().go_on(len(world.acked), len(world.acked), list(world.acked))
        if standalone_runs:
            await world.live("B", 1)
        wakes.set()
        await asyncio.sleep(10)
        if standalone_runs:
            await world.owners["B"].look()
        await world.live("C", 1)
        late.cancel()

    run_sim(main())

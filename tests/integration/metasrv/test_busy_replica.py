"""Watchers of routes take turns, and none waits so long for its turn that it takes the stream for dead."""

import asyncio
import itertools

from groundwork.client.routes import STALL_MS
from metasrv.api.route_news import WORK_IN_SNAPSHOT_MAX, RouteNews
from tests.core.metasrv.world import World
from tests.sim.clock import SimLoop, run_sim


def test_a_thousand_watchers_of_a_busy_replica_hear_something_before_they_give_up() -> None:
    """Each turn of the loop takes 50 ms. A watcher that gives up begins its snapshot again, behind all others."""

    async def story() -> None:
        world, loop = World(), asyncio.get_running_loop()
        assert isinstance(loop, SimLoop)
        world.add("dn-1", "site-1/zone-a", capacity=100_000)
        world.run(600)
        world.create_table("long", 2 * WORK_IN_SNAPSHOT_MAX)
        news = RouteNews(world.machine)

        async def longest_silence_s() -> float:
            heard_s = [loop.time()] + [loop.time() async for _ in news.told(0)]
            return max(after - before for before, after in itertools.pairwise(heard_s))

        hearing = asyncio.gather(*(longest_silence_s() for _ in range(1_000)))
        while not hearing.done():
            loop.work(0.05)
            await asyncio.sleep(0)
        assert max(await hearing) < STALL_MS / 1_000

    run_sim(story())

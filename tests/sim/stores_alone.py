"""Three stores, a writer with a ledger in each site, and nobody else: more faults for the same processor time."""

import asyncio
import random

from groundwork.objects.sites import SitesStore
from tests.integration.sites.stage import SITES, Writer, body_of
from tests.sim.frontends import FrontendHost
from tests.sim.history import STORES_S
from tests.sim.processes import SimProcess
from tests.sim.stores import nearest
from tests.sim.world import SETTLE_S, World

PACE_S = 0.3


class User(FrontendHost):
    """A machine that uses the stores. What its writer was promised outlives it."""

    def __init__(self, world: "StoresAlone", site: int) -> None:
        super().__init__(world, f"user-{site}", site)
        self._alone = world
        self.writer = Writer(site, SitesStore([], None), world.there, PACE_S)
        self.writes = False

    async def run(self, process: SimProcess) -> str:
        """Write until that is enough."""
        self.writer.store = SitesStore(nearest(self), None, self.world.sizes.logged_bytes)
        self.ready = True
        self.writes = self._alone.writing
        if self.writes:
            await self.writer.run()
        self.writes = False
        await asyncio.Event().wait()
        return "stopped"

    async def reads(self, keys: list[str]) -> list[str]:
        """Which of these it finds, whole."""
        found = await self.ask(lambda: self.writer.store.get_many(keys))
        return [key for key, body in zip(keys, found, strict=True) if body == body_of(key)]


class StoresAlone(World):
    """See the module docstring. `run()` once."""

    def __init__(self, seed: int, layout: str = "") -> None:
        chance = random.Random(f"{seed}/alone")
        super().__init__(seed, chance.uniform(5, 25), layout or chance.choice(("sites", "pair")))
        self.there: list[set[str]] = []
        self.writing = True
        self.users = [User(self, site) for site in SITES]
        self.metasrvs, self.datanodes, self.frontends = [], [], [*self.users]
        nemesis = self.nemesis
        kinds = nemesis.of_machines + 2 * nemesis.sites.of_stores
        nemesis.only(chance.sample(kinds, chance.choice((2, 4, 8))), chance.choice((0.3, 1.0, 2.0)))

    def locality(self, name: str) -> str:
        """One of each in each site."""
        return f"site-{name[-1]}/zone-a"

    async def _main(self) -> None:
        for host in self.machines:
            host.start()
        if not await self.holds_within(self.stored.bear_a_loss, STORES_S):
            self.fail(f"the stores did not begin within {STORES_S} s")
            return
        await self._what_happens()
        self.nemesis.rest()
        await self.well()
        await self.ends_writing()
        keys = sorted(set[str]().union(*self.there))
        for user in self.users:
            lost = sorted(set(keys).difference(await user.reads(keys)))
            if lost:
                self.fail(f"P1: {user.name} does not find {len(lost)} of {len(keys)} objects: {lost[:5]}")
        await self.well()
        self.stored.at_the_end()

    async def _what_happens(self) -> None:
        self.nemesis.start(self.active_s)
        self.rot.start()
        await asyncio.sleep(self.active_s)

    async def well(self) -> None:
        """Until any one site may be lost, and no store lacks anything."""
        if not await self.holds_within(
            lambda: self.stored.bear_a_loss() and self.stored.converged(), STORES_S + SETTLE_S
        ):
            told = self.stored.how_they_are()
            self.fail(f"the stores do not have everything {STORES_S + SETTLE_S:.0f} s after all faults ended: {told}")

    async def ends_writing(self) -> None:
        """Nothing is written or deleted any more."""
        self.writing = False
        for user in self.users:
            user.writer.end()
        if not await self.holds_within(lambda: all(u.ready and not u.writes for u in self.users), STORES_S):
            self.fail(f"writers do not come to an end: {[user.writer.reason for user in self.users]}")
        self.clients.history.writes = sum(user.writer.acks for user in self.users)

"""What the nemesis does to the stores of three sites that share nothing, where a cluster has them.

Any one of them may burn whenever `metactl stores` says that any one may be lost: the nemesis takes it at its word.
"""

import shutil
from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.sim.nemesis import Nemesis
    from tests.sim.stores import StoreHost


class SiteFaults:
    """Besides what befalls every machine."""

    def __init__(self, nemesis: "Nemesis") -> None:
        self._nemesis, self._world, self._chance = nemesis, nemesis.world, nemesis.chance
        self.of_stores: list[Callable[[], None]] = [
            self.burns, self.burn_in_turn, self.all_lose_power, self.full, self.hangs, self.fails, self.unlinked,
        ]  # fmt: skip
        self.kinds = [*self.of_stores, self.site_burns, self.cut_off]

    def burn(self, host: "StoreHost", down_s: float) -> None:
        """Its disk is lost, and comes back empty."""
        self._nemesis.fault("store_burns", host.name, down_s)
        host.wanted = False
        host.crash(True)
        self._world.stored.loses_its_disk(host)
        self._nemesis.later(down_s, host.start)

    def burns(self) -> None:
        """The disk of one is lost, and comes back empty."""
        if self._world.stored.bear_a_loss():
            self.burn(self._chance.choice(self._world.stores), self._chance.choice((0.0, self._nemesis.for_s())))

    def burn_in_turn(self) -> None:
        """One after the other, each as soon as the one before has everything again."""
        left = self._chance.sample(self._world.stores, 3)

        def next_one() -> None:
            if self._world.stored.bear_a_loss():
                self.burn(left.pop(), 0.1)
            if left:
                self._nemesis.later(0.1, next_one)

        next_one()

    def site_burns(self) -> None:
        """Everything in a site is gone, with the disks of its store and of its metasrv."""
        nemesis, world = self._nemesis, self._world
        store = self._chance.choice(world.stores)
        [metasrv] = [h for h in world.metasrvs if world.locality(h.name) == world.locality(store.name)]
        if not world.stored.bear_a_loss() or not nemesis.disks.others_whole(metasrv):
            return
        down_s = nemesis.for_s()
        for host in world.machines:
            if host is not store and world.locality(host.name) == world.locality(store.name):
                nemesis.fault("site_burns", host.name, down_s)
                host.wanted = False
                host.crash(True)
                nemesis.later(down_s, host.start)
        shutil.rmtree(metasrv.raft_folder)
        metasrv.flipped = False  # a damaged file burns with the others
        self.burn(store, down_s)

    def all_lose_power(self) -> None:
        """All stores at once, and what none of them had synced is gone."""
        for host in self._world.stores:
            self._nemesis.fault("all_stores_lose_power", host.name)
            host.crash(True)

    def full(self) -> None:
        """The disk of one is full for a while, or those of two."""
        for_s = self._nemesis.for_s()
        for host in self._chance.sample(self._world.stores, self._chance.choice((1, 1, 2))):
            if host.up:
                self._nemesis.fault("store_full", host.name, for_s)
                host.disk.full = True
                self._nemesis.later(for_s, self._nemesis.disks.heal, host)

    def hangs(self) -> None:
        """The next sync of one store's log does not return for a while."""
        self._nemesis.disks.hangs(self._chance.choice(self._world.stores))

    def fails(self) -> None:
        """The syncs of one store fail, until it has ended itself."""
        self._nemesis.disks.fails(self._chance.choice(self._world.stores))

    def cut_off(self) -> None:
        """A datanode does not reach the store of its own site any more, or is not heard by it, or neither."""
        node = self._chance.choice(self._world.datanodes)
        [store] = [s for s in self._world.stores if self._world.locality(s.name) == self._world.locality(node.name)]
        self._cut(node.name, store.name)

    def unlinked(self) -> None:
        """The link between two of them is gone, both ways or one, while the third one hears both."""
        one, other = self._chance.sample(self._world.stores, 2)
        self._cut(one.name, other.name)

    def _cut(self, one: str, other: str) -> None:
        nemesis, chance = self._nemesis, self._chance
        one, other = chance.sample((one, other), 2)
        both = chance.random() < 0.5
        for at_s in [0.0] if chance.random() < 0.6 else [chance.uniform(0, 4) for _ in range(4)]:
            nemesis.later(at_s, nemesis.cut, "store_cut", one, [other], both)

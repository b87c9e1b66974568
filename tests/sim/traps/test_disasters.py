"""Disasters of a whole cluster over three sites, in virtual time; tests/disasters/ has the same on processes."""

import asyncio
import shutil
from collections.abc import Callable
from functools import partial

from metasrv.core.stores import told
from tests.disasters import DISASTERS, LOST, OF_A_PAIR, SLOW_S, play, ways
from tests.sim.clients import DEADLINE_MS
from tests.sim.history import HEALED, STORES_S
from tests.sim.hosts import DatanodeHost, Host, ReplicaHost
from tests.sim.traps.stage import Stage
from tests.sim.traps.told import add_long_test

# A user in a site that is cut off waits for his deadline before he goes to another frontend.
WRITES_S = HEALED.seconds + STORES_S + DEADLINE_MS / 1000
WELL_S = 30.0
AGAIN_S = (0.2, 0.6)  # TCP sends again what was lost so much later, and all that is behind it waits


class Simulated:
    """Does the steps of disasters.toml."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._lossy: set[tuple[str, str]] = set()
        self._slow: set[tuple[str, str]] = set()
        self._delay = stage.fabric.delay
        stage.fabric.delay = self._late_s  # type: ignore[method-assign]

    def _late_s(self, source: str, target: str) -> float:
        late_s = self._delay(source, target) + (SLOW_S if (source, target) in self._slow else 0.0)
        if (source, target) in self._lossy and self._stage.chance.random() < LOST:
            late_s += self._stage.chance.uniform(*AGAIN_S)
        return late_s

    def _site(self, site: int | str) -> list[Host]:
        return [h for h in self._stage.machines if self._stage.locality(h.name).startswith(f"site-{site}/")]

    def _replicas(self, site: str) -> list[ReplicaHost]:
        return [host for host in self._site(site) if isinstance(host, ReplicaHost)]

    def _each(self, texts: tuple[str, ...], do: Callable[[str, str], object]) -> None:
        for start, end in (way for text in texts for way in ways(text)):
            for source in self._site(start):
                for target in self._site(end):
                    do(source.name, target.name)

    async def kill(self, site: str) -> None:
        """See disasters.toml, here and below."""
        self._stage.kill(*self._site(site))

    async def start(self, site: str) -> None:
        for host in self._site(site):
            host.start()

    async def burn(self, site: str) -> None:
        self._stage.power_off(*self._site(site))
        shutil.rmtree(self._stage.folder / f"metasrv-{site}")
        self._stage.stored.loses_its_disk(self._stage.stores[int(site) - 1])

    async def upgrade(self, site: str) -> None:
        stage = self._stage
        for host in (*stage.stores, *stage.datanodes, *stage.frontends, *stage.metasrvs):
            if host in self._site(site):
                await self._restart(host)

    async def _restart(self, host: Host) -> None:
        """Only a datanode can be asked to stop here; the others are killed."""
        stage, starts = self._stage, host.starts
        if isinstance(host, DatanodeHost) and host.process is not None:
            stage.befalls("stop_gracefully", host, silent_s=WELL_S)
            host.process.call(host.agent.stop)
        else:
            stage.kill(host, again=True)
        await stage.until(lambda: host.starts > starts, WELL_S, f"{host.name} starts again")
        await self.well()

    async def sleep(self, site: str) -> None:
        for host in self._site(site):
            self._stage.pause(host)

    async def wake(self, site: str) -> None:
        for host in self._site(site):
            self._stage.resume(host)

    async def fill(self, site: str) -> None:
        for host in self._replicas(site):
            self._stage.befalls("disk_full", host)
            host.disk.full = True

    async def room(self, site: str) -> None:
        for host in self._replicas(site):
            host.disk.full = False

    async def cut(self, *texts: str) -> None:
        for host in self._stage.machines:
            self._stage.befalls("cut", host, silent_s=60.0)
        self._each(texts, self._stage.fabric.block)

    async def lossy(self, *texts: str) -> None:
        for host in self._stage.datanodes:
            self._stage.befalls("lossy", host, silent_s=60.0)
        self._each(texts, lambda source, target: self._lossy.add((source, target)))

    async def slow(self, *texts: str) -> None:
        for host in self._stage.datanodes:
            self._stage.befalls("slow_links", host, silent_s=60.0)
        self._each(texts, lambda source, target: self._slow.add((source, target)))

    async def clock(self, site: str, seconds: str) -> None:
        for host in self._site(site):
            self._stage.befalls("clock_jumps", host)
            host.clock.set_wall(host.clock.wall_ms() - int(host.clock.now_ms()) + 1000 * int(seconds))

    async def flap(self, *texts: str) -> None:
        for _ in range(10):
            await self.cut(*texts)
            await asyncio.sleep(0.3)
            self._stage.mend_links()
            await asyncio.sleep(0.2)

    async def mend(self) -> None:
        self._lossy.clear()
        self._slow.clear()
        self._stage.mend_links()

    async def wait(self, seconds: str) -> None:
        await self._stage.passes(float(seconds))

    async def writes(self) -> None:
        await self._stage.writes_go_on(WRITES_S, since="the last step")

    async def refused(self) -> None:
        stage, history = self._stage, self._stage.clients.history
        before = {key: set(numbers) for key, numbers in history.attempted.items()}
        await stage.passes(2 * DEADLINE_MS / 1000)
        stage.befalls("away", *(host for host in stage.datanodes if not host.up))  # nobody could fail them over yet
        for key in stage.clients.keys:
            begun = history.attempted[key] - before[key]
            assert begun, f"nobody has tried to write {key}"
            assert not begun & history.acked[key], "one site alone acknowledges"
        said = told({store.name: store.status() for store in stage.stores})
        assert said.startswith("nothing can be written or read until two sites answer"), said

    async def well(self) -> None:
        stage = self._stage

        def is_well() -> bool:
            ready = stage.checks.all_well() and not any(host.service.waits_for() for host in stage.metasrvs)
            return ready and stage.stored.bear_a_loss()

        await stage.until(is_well, WELL_S, "all is well")


async def _befalls(stage: Stage, steps: str) -> None:
    """P1, P2: whatever befalls one site, or the links; and a refusal where two of three are away."""
    await play(Simulated(stage), steps)


for _name, _steps in DISASTERS.items():
    add_long_test(_name, partial(_befalls, steps=_steps), datanodes=(1, 1, 2, 2), layout="sites")
for _name, _steps in OF_A_PAIR.items():
    add_long_test(f"pair: {_name}", partial(_befalls, steps=_steps), datanodes=(1, 1, 2, 2), layout="pair")

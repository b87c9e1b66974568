"""The site that leads the stores is sick, and not dead: it is heard in time, so no election replaces it.

The simulator knows no processor time, so these are played on processes alone.
"""

import asyncio
import signal
import statistics
from collections.abc import Iterator

import pytest

from tests.disasters.network import Network
from tests.disasters.processes import ON_PROCESSES, Processes

pytestmark = ON_PROCESSES
STOPPED_S, RUNS_S = 0.25, 0.03  # in turns; followers wait longer than that for a leader
WRITES = 20  # of which the median is printed


class Sick(Processes):
    """The cluster of the disasters, with steps that make a site slow. `mend` ends these too."""

    _starving: "asyncio.Task[None] | None" = None

    async def starve(self, site: str) -> None:
        """Its store gets a tenth of the processor time, in bursts."""

        async def in_turns() -> None:
            while True:
                self.cluster.signal([f"store-{site}"], signal.SIGSTOP)
                try:
                    await asyncio.sleep(STOPPED_S)
                finally:
                    self.cluster.signal([f"store-{site}"], signal.SIGCONT)
                await asyncio.sleep(RUNS_S)

        self._starving = asyncio.create_task(in_turns())

    async def worn(self, site: str) -> None:
        """Its programs start again, with a disk that `drag` can make slow."""
        await self._preload(site, "disk.c", DISK_IS_SLOW=self._folder / "disk-is-slow")

    async def drag(self) -> None:
        """Each sync of that disk takes 0.3 s longer."""
        (self._folder / "disk-is-slow").touch()

    async def replaced(self, site: str) -> None:
        """All three follow another store."""
        await self._until(
            "another store leads", lambda: len(now := self._leaders()) == 1 and not now & {"", f"store-{site}"}
        )

    async def timed(self, site: str) -> None:
        """Print how long writes to the regions of that site take now."""
        routes = (await asyncio.to_thread(self._metasrv.routes, self._load.table.name)).routes
        regions = {route.region_id for route in routes if route.locality.startswith(f"site-{site}/")}
        since = len(self._load.acks)

        def took_ms() -> list[float]:
            return [ack.at_ms - ack.sent_ms for ack in self._load.acks[since:] if ack.region_id in regions]

        assert regions, f"site {site} has lost its regions"
        await self._until("they take writes", lambda: len(took_ms()) >= WRITES)
        print(f"a write to site {site} takes {statistics.median(took_ms()):.0f} ms")

    async def mend(self) -> None:
        await super().mend()
        (self._folder / "disk-is-slow").unlink(missing_ok=True)
        if self._starving is not None:
            self._starving.cancel()
            await asyncio.wait([self._starving])


@pytest.fixture
def cluster(network: Network, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sick]:
    """A new one for each test: a store that has taken over does not do so again for a minute."""
    processes = Sick(tmp_path_factory.mktemp("sick"), network)
    with processes.cluster:
        processes.begin()
        yield processes
        processes.end()
    network.mend()


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param("lead 3, timed 1, slow 1-3 2-3", id="its line is slow"),
        pytest.param("lead 3, timed 1, starve 3", id="it is starved"),
        pytest.param("worn 3, lead 3, timed 1, drag", id="its disk is slow"),
    ],
)
def test_a_sick_site_does_not_go_on_leading(cluster: Sick, steps: str) -> None:
    """Else each write of the healthy sites waits for it, for ever. Times are printed, since machines are noisy."""
    asyncio.run(cluster.befalls(f"{steps}, replaced 3, writes, timed 1"))

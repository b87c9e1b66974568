"""The layout of one machine: a standalone on a bucket, and a second machine on which somebody starts it as well.

The first one may be dead by then, asleep, or at work. Each start replaces whoever ran before, also the start by a
service manager after a crash. Users go to whichever answers, so they meet one that has not heard of its end yet.
"""

import asyncio
import random
import shutil
from collections.abc import Awaitable, Callable

import grpc.aio
from prometheus_client import CollectorRegistry

from groundwork.core.consensus import Consensus, StateMachine
from groundwork.owned import OwnedLog, StoreConsensus
from groundwork.owned.node import EXIT_REPLACED
from groundwork.runtime.config import ObjectStoreConfig
from groundwork.runtime.process import Serving
from metactl.local.standalone import Standalone
from metasrv.config import MetasrvConfig
from metasrv.service import Service
from tests.sim.frontends import FrontendHost
from tests.sim.history import Bound
from tests.sim.hosts import TIMING, DatanodeHost, Host, MetasrvHost, NoHttp
from tests.sim.processes import SimProcess
from tests.sim.world import World

LAST_DIGIT = 5
REPLICA = "metasrv-1"
# A second for the start, two beats and a tick to be heard and judged, one for seal, claim, replay and the new route,
# and one for what had backed off. Nobody is elected, and nobody waits for a lease.
STARTED = Bound(1.0 + 2 * 0.9 + 0.1 + 1.0 + 1.0, "all faults had ended")


class Part:
    """The datanode or the frontend, as a program."""

    def __init__(self, run: Callable[[], Awaitable[int]], stop: Callable[[], None]) -> None:
        self._run, self.stop = run, stop

    def waits_for(self) -> str:
        """Nobody asks here."""
        return ""

    async def run(self) -> int:
        """See Program."""
        return await self._run()


class Machine(DatanodeHost, FrontendHost, MetasrvHost):
    """All three programs in one process. It has no journal: the metadata are in the bucket."""

    whole: Standalone | None = None

    def __init__(self, world: World, number: int, records_max: int) -> None:
        super().__init__(world, f"machine-{number}", number)
        self.node_id, self._records_max = "dn-1", records_max

    @property
    def replica_address(self) -> str:
        """Where its metasrv listens."""
        return f"{self.name}:4001"

    def prepare(self, process: SimProcess) -> None:
        """See DatanodeHost and FrontendHost."""
        self.ready, self.whole = False, None
        self.world.nemesis.befell(self.name)  # a start ends the registration before it
        process.on_crash.append(self._tell_users)
        DatanodeHost.prepare(self, process)

    def crash(self, power_lost: bool = False) -> None:
        """See Host."""
        Host.crash(self, power_lost)

    async def run(self, process: SimProcess) -> str:
        """What metactl/local/standalone.py puts together."""
        self.make_agent((self.replica_address,), is_standalone=True)
        closed = asyncio.Event()

        async def doors() -> int:
            await self.open_doors([self.replica_address])
            await closed.wait()
            self.ready = False
            return 0

        parts = (self._replica(process), Part(lambda: self.serve(process), self.agent.stop), Part(doors, closed.set))
        self.whole = Standalone(parts, lambda: 0, print)
        status = await self.whole.run()
        if status:
            self.world.fail(f"{self.name} ended with the status {status}")
        return "stopped"

    def _replica(self, process: SimProcess) -> Serving:
        world = self.world
        config = MetasrvConfig(
            cluster_id=self.cluster, node_id=REPLICA, locality=world.locality(self.name), state="store",
            data_dir=str(world.folder / self.name), listen=self.replica_address, http_listen=f"{self.name}:4101",
            peers={REPLICA: self.replica_address}, object_store=ObjectStoreConfig(directory="/unused"), timing=TIMING,
            policy=world.sizes.policy,
        )  # fmt: skip
        store = world.store_of(self, process)

        def end(reason: str, status: int) -> None:
            world.trace.note(self.name, "fatal", reason=reason)
            if status == EXIT_REPLACED:
                world.trace.marks["standalone_replaced"] += 1
                self.wanted = False
            else:
                world.trace.error(self.name, reason)
            process.crash()

        def owned(machine: StateMachine, server: grpc.aio.Server, registry: CollectorRegistry) -> Consensus:
            world.checks.watch(self.name, machine, reads_again=True)
            log = OwnedLog(store, self.clock, machine, self.cluster, self.name, self._records_max)
            return StoreConsensus(log, REPLICA, fatal=end)

        self.service = Service(config, self.clock, store, owned, NoHttp)
        return Serving(self.service)


class Standalones(World):
    """See the module docstring. `run()` once."""

    def __init__(self, seed: int) -> None:
        chance = random.Random(f"{seed}/standalones")
        self.both: list[Machine] = []
        super().__init__(seed, chance.uniform(5, 20), "standalone")
        records_max = chance.choice((2, 8, 500))
        self.both = [Machine(self, 1, records_max), Machine(self, 2, records_max)]
        self._are(self.both)
        for machine in self.both:
            machine.faults.latency_ms = self.latency_ms
        self.healed = STARTED
        nemesis = self.nemesis
        kinds = [
            nemesis.kill, nemesis.power_loss, nemesis.crash_at_an_effect, nemesis.pause, nemesis.clock_jumps,
            self._stops, self._burns, self._starts_together, *nemesis.store.kinds,
        ]  # fmt: skip
        takeovers = [self._takes_over, self._replaces_a_zombie]
        nemesis.only(chance.sample(kinds, chance.choice((1, 3, 8))) + takeovers, chance.choice((0.3, 0.6, 1.5)))

    def _are(self, machines: list[Machine]) -> None:
        self.metasrvs, self.datanodes, self.frontends = [*machines], [*machines], [*machines]

    @property
    def hosts(self) -> list[Host]:
        """See World."""
        return [*self.both]

    @property
    def machines(self) -> list[Host]:
        """See World."""
        return self.hosts

    @property
    def replica_addresses(self) -> list[str]:
        """See World."""
        return [machine.replica_address for machine in self.both]

    def locality(self, name: str) -> str:
        """Both have the same settings."""
        return "site-1/zone-a"

    async def _main(self) -> None:
        self.both[0].start()
        self.clients.start()
        self.operators.start()
        self.backups.start()
        if not await self.holds_within(self.clients.prepared, STARTED.seconds):
            self.fail(f"the standalone did not begin within {STARTED.seconds} s: {self.clients.why}")
            return
        self.nemesis.start(self.active_s)
        await asyncio.sleep(self.active_s)
        await self._ends_well()

    def _converged(self) -> bool:
        """Of the two that were started when the faults ended, one is left."""
        left = [machine for machine in self.both if machine.wanted]
        if len(left) == 1:
            self._are(left)
        return len(left) == 1 and self.checks.converged()

    # ---------------------------------------------------------------- faults of this layout

    def _starts(self, machine: Machine) -> None:
        self.clients.looks(3.0)
        machine.start()

    def _takes_over(self) -> None:
        """Somebody starts it on the machine where none runs."""
        for machine in self.both:
            if not machine.up:
                self.nemesis.fault("takes_over", machine.name)
                self._starts(machine)

    def _starts_together(self) -> None:
        """Both machines come up within a few requests to the store."""
        self.nemesis.fault("starts_together", "both")
        for machine in self.both:
            machine.crash()
            self.later(self.nemesis.chance.uniform(0.0, 0.1), self._starts, machine)

    def _replaces_a_zombie(self) -> None:
        """P2: the clock of the one that runs all but stands still. It neither beats nor sees its lease end."""
        self.clocks_lie = True
        for machine in self.both:
            if machine.up:
                for_s = self.nemesis.for_s()
                self.nemesis.fault("zombie", machine.name, for_s)
                machine.clock.set_rate(0.02)
                self.nemesis.later(for_s, machine.clock.set_rate, 1.0)
        self._takes_over()

    def _stops(self) -> None:
        """SIGTERM, and a start when it has ended."""
        machine = self.nemesis.chance.choice(self.both)
        if machine.up and machine.process is not None and machine.whole is not None:
            self.nemesis.fault("stop_gracefully", machine.name)
            machine.process.call(machine.whole.stop)

    def _burns(self) -> None:
        """A machine is gone with its disk. A new one takes its place."""
        machine = self.nemesis.chance.choice(self.both)
        self.nemesis.fault("disk_lost", machine.name)
        machine.crash(power_lost=True)
        shutil.rmtree(self.folder / machine.name, ignore_errors=True)

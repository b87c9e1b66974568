"""A standalone on a bucket becomes a cluster, and that a standalone again, round and round, while faults go on.

The operator does what docs/standalone.md says, at his own pace, and types again what ended with an error. Service
managers start every program that he has not stopped for good. Users go to whichever frontend is up, and make tables.
"""

import asyncio
import functools
import random
import shutil
from typing import Any

from prometheus_client import CollectorRegistry

from groundwork.core.consensus import StateMachine
from groundwork.core.errors import MetasrvError
from groundwork.objects.keys import METADATA
from groundwork.raft import EmbeddedRaft, RaftConfig
from metasrv.core.machine import Machine as Metadata
from metasrv.core.replicated.audit import Outcome
from metasrv.growth import GrownRaft
from tests.sim.clients import COLUMNS
from tests.sim.disk import SimLogThread
from tests.sim.frontends import FrontendGone, FrontendHost
from tests.sim.hosts import DatanodeHost, Host, MetasrvHost
from tests.sim.nemesis import ALL
from tests.sim.operators import DEADLINE_MS
from tests.sim.processes import SimProcess
from tests.sim.standalones import Machine
from tests.sim.world import BEGIN_S, World

LAST_DIGIT = 1
STEP_S = 40.0  # for the transition that is under way when the faults end, with all the operator's own pauses
HOUR_MS = 3_600_000
TABLES_MAX = 8
GIVEN_UP = "were given up by `metactl meta export`"
# Why a program may refuse to start: the other form has the metadata.
REFUSALS = ("a cluster lives there", "whose metadata is on the disks", GIVEN_UP)


class Service(Host):
    """A program that nobody starts while the operator has it disabled."""

    is_enabled = False

    def start(self) -> None:
        """See Host."""
        if self.is_enabled:
            super().start()


class Standalone(Service, Machine):
    """The one machine."""


class Datanode(Service, DatanodeHost):
    """One of the cluster."""


class Frontend(Service, FrontendHost):
    """One of the cluster."""


class Replica(Service, MetasrvHost):
    """One that looks for a standalone in the store, as metasrv/main.py has it."""

    def raft(
        self, process: SimProcess, config: RaftConfig, machine: StateMachine, registry: CollectorRegistry
    ) -> EmbeddedRaft:
        """See MetasrvHost. What a closed cluster refuses is not checked: the standalone uses those revisions again."""
        assert isinstance(machine, Metadata)
        unchecked = machine.apply
        self.world.checks.watch(self.name, machine)
        checked, restore = machine.apply, machine.restore

        def apply(revision: int, command: bytes) -> Outcome:
            return (unchecked if machine.state.closed else checked)(revision, command)

        def begins(*given: Any) -> None:
            restore(*given)
            if not machine.state.closed:
                self.world.checks.agreement.goes_on_from(machine)

        # As in Checks.watch(), the real methods run, and the checkers look on.
        machine.apply, machine.restore = apply, begins  # type: ignore[method-assign,assignment]
        raft = GrownRaft(config, machine, self.world.store_of(self, process), self.clock, registry, self.cluster, 1)
        raft._disk, raft._thread, raft._fatal = self.disk, SimLogThread(self.disk), self.fatal(process)
        return raft


class Transitions(World):
    """See the module docstring. `run()` once."""

    def __init__(self, seed: int) -> None:
        chance = self._plot = random.Random(f"{seed}/transitions")
        self._slips = random.Random(f"{seed}/slips")
        self._all: list[Service] = []
        super().__init__(seed, chance.uniform(8, 30), "transitions")
        self._standalone = Standalone(self, 1, chance.choice((2, 8, 500)))
        self._replicas = [Replica(self, f"metasrv-{n}", n) for n in (1, 2, 3)]
        self._datanodes = [Datanode(self, f"dn-{n}", n) for n in (1, 2)]
        self._frontends = [Frontend(self, "frontend-1", 1)]
        self._cluster: list[Service] = [*self._replicas, *self._datanodes, *self._frontends]
        self._all = [self._standalone, *self._cluster]
        self.metasrvs = [*self._replicas]
        self.datanodes, self.frontends = [*self._datanodes, self._standalone], [*self._frontends, self._standalone]
        for host in self._all:
            host.faults.latency_ms = self.latency_ms
        self._is_cluster = chance.random() < 0.25  # from its first day on
        self._goes_on = True
        self._doing = ""
        self._tables: dict[str, int] = {}  # that were acknowledged, with their ids
        nemesis = self.nemesis
        kinds = [
            nemesis.kill, nemesis.power_loss, nemesis.crash_at_an_effect, nemesis.pause, nemesis.kill_leader,
            nemesis.pause_leader, nemesis.kill_all_replicas, nemesis.partition_leader, nemesis.one_way,
            nemesis.clock_jumps, nemesis.transfer, nemesis.migrate, nemesis.drain, self._stops, nemesis.disks.lost,
            nemesis.disks.full, nemesis.disks.hangs, *nemesis.store.kinds,
        ]  # fmt: skip
        kinds = [*chance.sample(kinds, chance.choice((1, 3, 8))), self._starts_standalone]
        nemesis.only(kinds, chance.choice((0.2, 0.5, 1.0)))

    @property
    def hosts(self) -> list[Host]:
        """See World."""
        return [host for host in self._all if not isinstance(host, Frontend)]

    @property
    def machines(self) -> list[Host]:
        """See World."""
        return [*self._all]

    @property
    def replica_addresses(self) -> list[str]:
        """See World."""
        return [replica.address for replica in self._replicas]

    def ended_badly(self, host: Host, how: str) -> None:
        """See World."""
        if any(why in how for why in REFUSALS):
            self.trace.marks["refused_for_the_other_form"] += 1
        else:
            super().ended_badly(host, how)

    async def _main(self) -> None:
        self.nemesis.befell(ALL, self.active_s + BEGIN_S + 2 * STEP_S)  # each transition ends all datanodes
        for host in self._cluster if self._is_cluster else [self._standalone]:
            self._enable(host)
        self.clients.start()
        self.operators.start()
        if not await self.holds_within(self.clients.prepared, BEGIN_S):
            self.fail(f"it did not begin within {BEGIN_S} s: {self.clients.why}")
            return
        self.nemesis.start(self.active_s)
        tasks = [asyncio.create_task(self._operate()), asyncio.create_task(self._make_tables())]
        for task in tasks:
            task.add_done_callback(self.clients.failed)
        await asyncio.sleep(self.active_s)
        self._goes_on = False
        self.nemesis.rest()
        if not await self.holds_within(lambda: all(task.done() for task in tasks), STEP_S):
            ends = {host.name: host.ends[-1] for host in self._all if host.ends and not host.up}
            self.fail(f"{STEP_S} s after all faults ended the operator still waits for {self._doing}: {ends}")
            return
        self._keep_one_form()
        await self._ends_well()
        if any(host.up for host in self.metasrvs):
            self._check_tables()

    def _keep_one_form(self) -> None:
        if self._is_cluster:
            self._all.remove(self._standalone)
            self.datanodes.remove(self._standalone)
            self.frontends.remove(self._standalone)
        else:
            self.metasrvs, self.datanodes, self.frontends = [self._standalone], [self._standalone], [self._standalone]

    # ---------------------------------------------------------------- the operator

    async def _operate(self) -> None:
        while self._goes_on:
            await self._hesitate()
            await (self._go_back() if self._is_cluster else self._grow())

    async def _hesitate(self) -> None:
        await asyncio.sleep(self._plot.uniform(0.0, self._plot.choice((0.05, 1.0, 4.0))))

    def _does(self, what: str) -> None:
        self._doing = what
        self.trace.note("operator", "waits_for", what=what)

    def _enable(self, host: Service) -> None:
        host.is_enabled = True
        host.start()

    async def _grow(self) -> None:
        self._does("the cluster")
        self._lie_in_wait()
        within_s = self._plot.choice((0.05, 2.0))
        for host in self._plot.sample(self._cluster, len(self._cluster)):
            await asyncio.sleep(self._plot.uniform(0.0, within_s / 3))
            self._enable(host)
        ended = len(self._replicas[0].ends)
        while not any(map(_leads, self._replicas)):
            if any(GIVEN_UP in how for how in self._replicas[0].ends[ended:]):  # that says to start the standalone
                ended = len(self._replicas[0].ends)
                self._enable(self._standalone)
            await asyncio.sleep(0.1)
        self._is_cluster = True
        self.trace.marks["became_a_cluster"] += 1

    async def _go_back(self) -> None:
        self._does("the export")
        self._lie_in_wait()
        await self.operators.spawn(self._export(self._plot.random() < 0.2))
        self._does("the standalone")
        if self._plot.random() < 0.3:
            self.operators.spawn(self._export_once())
        starting = asyncio.create_task(self._start_standalone())
        await self._remove_cluster()
        if self._goes_on and self._slips.random() < 0.25:  # he does not wait, and starts the next cluster
            self.trace.marks["grows_at_once"] += 1
            self._enable(self._standalone)
            starting.cancel()
            await self._grow()
        else:
            await starting
            self._is_cluster = False
            self.trace.marks["became_a_standalone"] += 1

    async def _export(self, pauses: bool) -> None:
        if pauses:  # the standalone has to end that
            try:
                await self.operators.admin.pause("cluster", HOUR_MS, "a move", request_id=self._id())
            except MetasrvError as error:
                self.trace.note("operator", "pause_refused", why=error)
        while not await self._export_once():
            await self._hesitate()

    async def _export_once(self) -> bool:
        try:
            await self.operators.admin.export(request_id=self._id(), deadline_ms=DEADLINE_MS)
        except MetasrvError as error:
            self.trace.note("operator", "export_refused", why=error)
            return False
        return True

    def _id(self) -> str:
        return f"{self._plot.getrandbits(64):016x}"

    async def _start_standalone(self) -> None:
        """He starts it again where it says that it was replaced."""
        await self._hesitate()
        while not _leads(self._standalone) or not self._has_gone_on():
            self._enable(self._standalone)
            await asyncio.sleep(0.5)

    def _has_gone_on(self) -> bool:
        """Whether the process of the standalone is not one from before the cluster, which has slept since."""
        closed = max(replica.service.machine.state.closed for replica in self._replicas if hasattr(replica, "service"))
        return self._standalone.service.machine.state.revision > closed

    async def _remove_cluster(self) -> None:
        await self._hesitate()
        if self._slips.random() < 0.25:  # its hosts boot once more, with the folders that they had
            self.trace.marks["closed_cluster_started"] += 1
            for replica in self._replicas:
                replica.crash()
            await asyncio.sleep(self._slips.uniform(1.0, 6.0))
        await self._hesitate()
        for host in self._plot.sample(self._cluster, len(self._cluster)):
            await asyncio.sleep(self._plot.uniform(0.0, 0.5))
            self.trace.note("operator", "removes", on=host.name)
            host.is_enabled = False
            host.crash()
            shutil.rmtree(self.folder / host.name, ignore_errors=True)
            vars(host).pop("disk", None)  # it remembers what was not synced of these files

    # ---------------------------------------------------------------- faults of this layout

    def _starts_standalone(self) -> None:
        """Its machine boots, whoever has the metadata."""
        if not self._standalone.up:
            self.nemesis.fault("starts_standalone", self._standalone.name)
            self._enable(self._standalone)

    def _stops(self) -> None:
        """SIGTERM to the standalone, and a start when it has ended."""
        machine = self._standalone
        if machine.up and machine.process is not None and machine.whole is not None:
            self.nemesis.fault("stop_gracefully", machine.name)
            machine.process.call(machine.whole.stop)

    def _lie_in_wait(self) -> None:
        """A transition is a few dozen requests to the store: chance alone would seldom meet one of them."""
        for host in (self._standalone, *self._replicas):
            if self._goes_on and self._plot.random() < 0.4:
                host.holds = functools.partial(self._ambush, host, [self._plot.randint(0, 60)])

    async def _ambush(self, host: Host, left: list[int], operation: str, key: str, when: str) -> None:
        left[0] -= key.startswith(METADATA)
        if left[0] >= 0 or host.process is None:
            return
        host.holds, for_s = None, self._plot.uniform(0.1, self._plot.choice((3.0, 12.0)))
        kind = self._plot.choice(("dies", "sleeps", "is_cut_off", "puts_late"))
        self.nemesis.fault(f"in_transition_{kind}", host.name, for_s, at=f"{when} {operation} {key}")
        if kind == "dies":
            host.process.crash_after = 0
        elif kind == "sleeps":
            self.later(0.0, host.process.pause)
            self.later(for_s, host.process.resume)
        elif kind == "is_cut_off":
            host.faults.unreachable = True
            self.later(for_s, setattr, host.faults, "unreachable", False)
        else:
            host.faults.late_puts, host.faults.late_ms = 1, for_s * 1000

    # ---------------------------------------------------------------- tables

    async def _make_tables(self) -> None:
        chance, number = random.Random(f"{self.seed}/tables"), 0
        while self._goes_on and len(self._tables) < TABLES_MAX:
            await asyncio.sleep(chance.uniform(0.0, self.active_s / TABLES_MAX))
            number += 1
            name, frontend = f"table_{number}", chance.choice(self.frontends)
            try:
                self._tables[name] = await frontend.ask(functools.partial(_create, frontend, name))
            except (MetasrvError, FrontendGone) as error:
                self.trace.note("client", "table_not_made", name=name, why=error)

    def _check_tables(self) -> None:
        """P1: each table that was acknowledged is there, under its id."""
        held = {table.name: table_id for table_id, table in self.checks._newest().tables.items()}
        for name, table_id in self._tables.items():
            if held.get(name) != table_id:
                self.fail(f"P1: {name} was made with the id {table_id}, and at the end it has {held.get(name)}")


async def _create(frontend: FrontendHost, name: str) -> int:
    table = await frontend.routes.create_table(
        name, COLUMNS, partition_columns=("key",), partitions=1, request_id=name, deadline_ms=2_000
    )
    return table.table_id


def _leads(host: MetasrvHost) -> bool:
    """What `metactl status` shows: a leader, with metadata that are not given up."""
    if not host.up or not hasattr(host, "service"):
        return False
    return host.service.consensus.leadership().is_leader and not host.service.waits_for()

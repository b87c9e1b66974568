"""Three sites that share nothing, in the place of the one bucket: the real stores on machines of their own.

Datanodes and metasrv use them as in production, each that of its own site first. What the stores agree on is told to
the checkers of the cluster at the moment when it takes effect, as a bucket does.
"""

import asyncio
import random
import shutil
from collections import Counter, deque
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from groundwork.core.consensus import StateMachine
from groundwork.core.errors import MetasrvError
from groundwork.objects.sites import SitesStore
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.raft import EmbeddedRaft, RaftConfig
from metasrv.core.stores import told
from sitestore.config import SitestoreConfig
from sitestore.core import commands
from sitestore.core.body import Body
from sitestore.core.commands import Create, Name, Outcome
from sitestore.environment import Environment
from sitestore.machine import Machine
from sitestore.pace import Pace
from sitestore.service import Service
from tests.sim.disk import SimLogThread
from tests.sim.hosts import APPEND_PERIOD_MS, NoHttp, ReplicaHost
from tests.sim.objects import SimObjectStore
from tests.sim.processes import RUNNING, SimProcess
from tests.sim.workers import InlineWorkers

if TYPE_CHECKING:
    from tests.sim.hosts import Host
    from tests.sim.world import World

T = TypeVar("T")
GATHER_S = 0.01
LATE_S = 0.3  # how much later the thread of the bodies may do what it is told


class _Asked(Future):  # type: ignore[type-arg]  # generic in annotations only
    """Who blocks for it has it done at once."""

    def __init__(self, catch_up: Callable[[], None]) -> None:
        super().__init__()
        self._catch_up = catch_up

    def result(self, timeout: float | None = None) -> Any:
        """See Future."""
        self._catch_up()
        return super().result(0)


class LateWriter(Executor):
    """The one thread that writes bodies, in virtual time: it does everything in order, and a little later."""

    def __init__(self, chance: random.Random) -> None:
        self._chance = chance
        self._asked: deque[tuple[Callable[[], Any], _Asked]] = deque()

    def submit(self, work: Callable[..., Any], /, *args: Any, **kwargs: Any) -> "Future[Any]":
        """See Executor."""
        asked = _Asked(self._catch_up)
        self._asked.append((lambda: work(*args, **kwargs), asked))
        asyncio.get_running_loop().call_later(self._chance.uniform(0, LATE_S), self._catch_up)
        return asked

    def _catch_up(self) -> None:
        while self._asked:
            work, asked = self._asked.popleft()
            try:
                asked.set_result(work())
            except Exception as error:  # noqa: BLE001  it belongs to who asked
                asked.set_exception(error)


class Readers(InlineWorkers):
    """The workers of one store."""

    def close(self) -> None:
        """There are no threads."""


class StoreHost(ReplicaHost):
    """The store of one site."""

    service: Service | None = None  # of the process that runs

    @property
    def address(self) -> str:
        """Where it listens."""
        return f"{self.name}:4003"

    @property
    def bodies(self) -> Path:
        """Where its bodies are."""
        return self.world.folder / self.name / "bodies"

    def prepare(self, process: SimProcess) -> None:
        """See Host."""
        super().prepare(process)
        self.service = None

    async def run(self, process: SimProcess) -> str:
        """sitestore/main.py's, over simulated surroundings."""
        world = self.world
        config = SitestoreConfig(
            cluster_id=self.cluster, node_id=self.name, data_dir=str(world.folder / self.name), listen=self.address,
            http_listen=f"{self.name}:4103", peers={h.name: h.address for h in world.stores},
            witness="store-3" if world.layout == "pair" else None,
        )  # fmt: skip

        def consensus(config: RaftConfig, machine: StateMachine, registry: CollectorRegistry) -> EmbeddedRaft:
            assert isinstance(machine, Machine)
            world.stored.watch(self.name, machine)
            config = replace(config, append_period_ms=APPEND_PERIOD_MS, limits=world.sizes.raft)
            thread = SimLogThread(self.disk)
            fatal = self.fatal(process)
            return EmbeddedRaft(config, machine, registry=registry, disk=self.disk, thread=thread, fatal=fatal)

        around = Environment(self.disk, Readers(), LateWriter(self.chance), consensus, NoHttp)
        service = self.service = Service(config, False, around)
        service._copies._copying = Pace(world.sizes.copied_bytes_a_second)
        await service.start()
        await asyncio.gather(service.failed(), self._sweep(service))
        return "stopped"

    async def _sweep(self, service: Service) -> None:
        """As it does by itself, and far more often."""
        while True:
            await asyncio.sleep(self.chance.uniform(0.5, 1.5) * self.world.sizes.sweep_s)
            await service._sweeper.sweep_once()

    def status(self) -> pb.StatusReply | None:
        """What it says of itself, as `metactl stores` asks for it; None where it does not answer."""
        answers = self.process is not None and self.process.state == RUNNING
        return self.service.status() if answers and self.service is not None else None


def nearest(host: "Host") -> list[str]:
    """The addresses of the stores as a machine is told them, that of its own site first."""
    world = host.world
    return [s.address for s in sorted(world.stores, key=lambda s: world.locality(s.name) != world.locality(host.name))]


class NodeStore:
    """The stores as one node has them: what befalls its calls to a bucket befalls these."""

    def __init__(self, host: "Host", node: SimObjectStore) -> None:
        self._node, sizes = node, host.world.sizes
        cluster_id = host.world.stores[0].cluster
        self._sites = SitesStore(nearest(host), None, sizes.logged_bytes, "", sizes.alone_max, cluster_id)
        self._gathers = not sizes.alone_max
        self._leaving: asyncio.Event | None = None

    async def _with_others(self) -> None:
        """Calls that are some milliseconds apart go on in the same turn of the loop, and so as a batch."""
        if self._leaving is None or self._leaving.is_set():
            self._leaving = asyncio.Event()
            asyncio.get_running_loop().call_later(GATHER_S, self._leaving.set)
        await self._leaving.wait()

    async def _ask(self, operation: str, key: str, asked: Coroutine[Any, Any, T]) -> T:
        try:
            await self._node.leave(operation, key)
            if self._gathers and key.startswith("regions/"):
                await self._with_others()
        except BaseException:
            asked.close()
            raise
        try:
            answer = await asked
        except MetasrvError:
            await self._node.reply(operation, key)
            raise
        await self._node.reply(operation, key)
        return answer

    async def create(self, key: str, body: bytes | memoryview) -> None:
        """See ObjectStore."""
        await self._ask("create", key, self._sites.create(key, body))

    async def get(self, key: str) -> bytes:
        """See ObjectStore."""
        return await self._ask("get", key, self._sites.get(key))

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        """See ObjectStore."""
        return await self._ask("get", key, self._sites.get_part(key, start, end))

    async def get_many(self, keys: Sequence[str]) -> Sequence[bytes | None]:
        """See ObjectStore."""
        return await self._ask("get", keys[0], self._sites.get_many(keys)) if keys else []

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        """See ObjectStore."""
        return await self._ask("list", prefix, self._sites.list(prefix, start_after))

    async def delete(self, keys: Sequence[str]) -> None:
        """See ObjectStore."""
        if keys:
            await self._ask("delete", keys[0], self._sites.delete(keys))


class Stored:
    """What the stores agreed on, and what each of them has."""

    def __init__(self, world: "World") -> None:
        self._world = world
        self._did: dict[int, tuple[bytes, Outcome]] = {}
        self.are_set_back = False  # all of them, by a story: what they apply meanwhile is thrown away
        self._burnt = Counter[str]()  # by file, how many of its copies were lost with their disks

    def loses_its_disk(self, store: StoreHost) -> None:
        """Its folder is gone. A file that was there has been in that site, also if it gets its name only now."""
        self._burnt.update(path.name for path in store.bodies.glob("large/*"))
        self._world.rot.burns(store)
        shutil.rmtree(self._world.folder / store.name)

    def watch(self, name: str, machine: Machine) -> None:
        """Hold each apply of this store against what the others applied."""
        apply = machine.apply

        def checked(revision: int, command: bytes) -> Outcome:
            did = (command, apply(revision, command))
            if self.are_set_back:
                return did[1]
            if revision not in self._did:
                self._did[revision] = did
                if did[1] is Outcome.DONE:
                    self._takes_effect(commands.decode(command))
            elif self._did[revision] != did:
                self._world.fail(f"{name} applied something else at revision {revision} than a store before it")
            return did[1]

        machine.apply = checked  # type: ignore[method-assign]

    def _takes_effect(self, command: commands.Command) -> None:
        put = self._world.bucket.on_put
        if put is None or not isinstance(command, (Create, Name)):
            return
        if isinstance(command, Create):
            put(command.key, command.body)
            return
        paths = [store.bodies / "large" / command.file for store in self._world.stores]
        found = [body for path in paths if path.exists() and len(body := path.read_bytes()) == command.size]
        if len(found) + self._burnt[command.file] < 2:
            self._world.fail(f"P1: {command.key} gets its name, and {len(found)} sites hold it")
        if found:
            put(command.key, found[0])

    def bear_a_loss(self) -> bool:
        """Whether `metactl stores` says so, and no damage misleads it that no store has met. Then it must be true."""
        said = told({store.name: store.status() for store in self._world.stores})
        if not said.startswith("any one site may be lost") or self._world.rot.hides_a_last_copy():
            return False
        services = [store.service for store in self._world.stores if store.service is not None]
        newest = max((service._machine.names for service in services), key=lambda names: names.revision)
        for key, body in newest.bodies():
            if body.file and len(self._holders(body.file)) < 2:
                self._world.fail(f"P1: {said!r}, and {key} is in {self._holders(body.file)} only")
        return True

    def _holders(self, file: str) -> list[str]:
        damaged = [damage.store for damage in self._world.rot.left() if damage.body.file == file]
        return [s.name for s in self._world.stores if s not in damaged and (s.bodies / "large" / file).exists()]

    def converged(self) -> bool:
        """Each store is up, and has everything.

        Sweeps are commands as well, and a store may hear that one was committed when the next one comes: revisions
        may differ for ever.
        """
        if self._world.rot.left():
            return False
        found = [store.status() for store in self._world.stores]
        well = [status for status in found if status is not None and not (status.lacking or status.waits_for)]
        if len(well) < len(found) or len({(status.objects, status.bytes) for status in well}) > 1:
            return False
        # One that is a moment behind may have the same figures. With the same revision it has to have the same names.
        names = [store.service._machine.names for store in self._world.stores]
        return len({one.revision for one in names}) < 2 or all(one.bodies() == names[0].bodies() for one in names)

    def how_they_are(self) -> list[str]:
        """The damage that is left, and what each store says of itself."""
        damaged = [f"{damage.key} is damaged in {damage.store.name}" for damage in self._world.rot.left()]
        return [*damaged, *(str(store.status()).replace("\n", " ") for store in self._world.stores)]

    def at_the_end(self) -> None:
        """Everything has healed: all have the same names, and every body is on the disk of each but a witness."""
        if not self.converged():
            self._world.fail(f"the stores lack something at the end: {self.how_they_are()}")
            return
        names = [dict(store.service._machine.names.bodies()) for store in self._world.stores]
        if any(other != names[0] for other in names):
            self._world.fail("the stores have different names")
        for alarm in self._world.rot.false_alarms():
            self._world.fail(alarm)
        for store in self._world.stores:
            if store.service._machine.is_witness:
                continue
            missing = [key for key, body in names[0].items() if not _is_whole(store.service, body)]
            if missing:
                self._world.fail(f"P1: {store.name} says that it lacks nothing, and lacks {missing[:5]}")


def _is_whole(service: Service, body: Body) -> bool:
    return all(service._bodies.read(body, number) is not None for number in range(body.pieces))

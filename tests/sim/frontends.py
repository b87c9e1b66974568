"""The frontends: a machine each, with a route cache, faults and partitions of its own. Users ask either of them."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

from groundwork.client.routes import RouteClient
from groundwork.core.errors import MetasrvError
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.regions.datanodes import Datanodes
from metasrv_frontend.regions.owners import Owners
from metasrv_frontend.regions.route_waits import RouteWaits
from metasrv_frontend.regions.scanner import RegionReader
from metasrv_frontend.regions.writer import RegionWriter
from tests.sim.hosts import CLUSTER, Host
from tests.sim.processes import SimProcess

if TYPE_CHECKING:
    from tests.sim.world import World

T = TypeVar("T")
PATIENCE_S = 10.0  # a user's own time-out; an answer comes before it unless the frontend is suspended


class FrontendGone(Exception):
    """The frontend died over a request, or does not answer: nobody knows what became of it."""


class FrontendHost(Host):
    """A frontend's write and scan path; its HTTP is not simulated."""

    routes: RouteClient
    writer: RegionWriter
    scanner: RegionReader
    ready = False

    def __init__(self, world: "World", name: str, number: int) -> None:
        super().__init__(world, name, number)
        self._asked: dict[asyncio.Future[Any], None] = {}

    def prepare(self, process: SimProcess) -> None:
        """Its users learn when it dies."""
        self.ready = False
        process.on_crash.append(self._tell_users)
        process.on_crash.append(lambda: self.gone(process))

    async def run(self, process: SimProcess) -> str:
        """See Host."""
        await self.open_doors(self.world.replica_addresses)
        await asyncio.Event().wait()
        return "stopped"

    async def open_doors(self, metasrv: list[str]) -> None:
        """What metasrv_frontend/service.py puts together, but for HTTP."""
        metrics = Metrics()
        self.routes = RouteClient(metasrv, CLUSTER, None, self.clock, self.name)
        waits, nodes = RouteWaits(self.routes, self.clock), Datanodes(CLUSTER, None)
        self.writer = RegionWriter(self.routes, waits, nodes, self.clock, metrics)
        self.scanner = RegionReader(Owners(self.routes, waits, self.clock, metrics), waits, nodes, metrics)
        await self.routes.start()
        self.ready = True

    async def ask(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """A user's request, handled in this process. Raises FrontendGone, and what the work raises."""
        process = self.process
        if process is None or not process.alive or not self.ready:
            raise FrontendGone(self.name)
        answer: asyncio.Future[T] = self.world.loop.create_future()
        self._asked[answer] = None

        def done(task: "asyncio.Task[T]") -> None:
            self._asked.pop(answer, None)
            if task.cancelled():
                return
            error = task.exception()
            if answer.done():  # its user has given up
                if error is not None and not isinstance(error, MetasrvError):
                    raise error
                return
            if error is not None:
                answer.set_exception(error)
            else:
                answer.set_result(task.result())

        process.spawn(work()).add_done_callback(done)
        try:
            async with asyncio.timeout(PATIENCE_S):
                return await answer
        except TimeoutError as late:
            raise FrontendGone(self.name) from late

    def _tell_users(self) -> None:
        self.ready = False
        asked, self._asked = self._asked, {}
        for answer in asked:
            if not answer.done():
                answer.set_exception(FrontendGone(self.name))

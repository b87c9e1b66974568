"""One request brings many objects, or many names: a lane that has no segments is replayed that way."""

import asyncio
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TypeVar

from groundwork.core.ports import Workers
from groundwork.objects.sites import SitesStore
from groundwork.protos.sitestore.v1.sitestore_pb2 import StatusReply
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import add_ObjectsServicer_to_server
from groundwork.runtime.config import Access
from groundwork.runtime.disk import Disk
from groundwork.runtime.rpc import listen
from groundwork.runtime.shared_port import shared_server
from groundwork.runtime.workers import ThreadWorkers
from sitestore.agreement import Agreement
from sitestore.api import LISTED_MAX, Objects
from sitestore.bodies import Bodies
from sitestore.callers import Callers
from sitestore.copies import Copies
from sitestore.core.body import Body
from sitestore.core.commands import Create, encode
from sitestore.machine import Machine
from sitestore.neighbours import Neighbours
from tests.ports import free_ports
from tests.sim.solo import SoloConsensus

T = TypeVar("T")


def _stored(machine: Machine, contents: list[bytes]) -> list[Body]:
    for number, content in enumerate(contents):
        machine.apply(number + 2, encode(Create(f"k/{number:05}", content)))
    return [body for _, body in sorted(machine.names.bodies())]


def test_bodies_that_are_read_together_are_checked_one_by_one(tmp_path: Path) -> None:
    """A damaged one is not given out, and costs its neighbours nothing. Those that lie far apart are found, too."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    contents = [b"small", *(bytes([number]) * 9_000 for number in range(1, 40)), b""]
    stored = _stored(Machine(bodies), contents)
    assert bodies.read_each(stored) == contents
    assert bodies.read_each([stored[39], stored[0], stored[1]]) == [contents[39], contents[0], contents[1]]
    with (tmp_path / "00000000").open("r+b") as file:
        file.seek(stored[2].at + 100)
        file.write(b"?")
    assert bodies.read_each(stored[:4]) == [contents[0], contents[1], None, contents[3]]
    bodies.close()
    (tmp_path / "00000000").unlink()
    assert bodies.read_each(stored[:3]) == [contents[0], None, None]


@asynccontextmanager
async def _served(machine: Machine, bodies: Bodies, reader: Workers | None = None) -> AsyncIterator[SitesStore]:
    consensus, workers = SoloConsensus(machine, "store-1"), ThreadWorkers("disk", 1)
    server = shared_server([Callers("", 1, (), Access())], None)
    agreement = Agreement(consensus, machine, {}, "")
    copies = Copies(machine, bodies, reader or workers, {}, agreement, consensus, "")
    neighbours = Neighbours(StatusReply, {}, 0, machine.both_have, agreement.caught_up)
    add_ObjectsServicer_to_server(Objects(machine, agreement, copies, neighbours, {}, "", 1), server)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    listen(server, address, None)
    await consensus.start()
    await server.start()
    store = SitesStore([address], None)
    try:
        yield store
    finally:
        await store.close()
        await server.stop(0)
        await consensus.stop()
        workers.close()


async def test_a_long_list_is_whole(tmp_path: Path) -> None:
    """It takes several answers, also where the last name fills one."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    machine = Machine(bodies)
    _stored(machine, [b""] * (LISTED_MAX + 1))
    async with _served(machine, bodies) as store:
        assert await store.list("k/") == [f"k/{number:05}" for number in range(LISTED_MAX + 1)]
        assert len(await store.list("k/", "k/00000")) == LISTED_MAX
    bodies.close()


async def test_one_request_brings_each_body_in_its_place(tmp_path: Path) -> None:
    """Among them one that is kept with its name, an empty one, and a name that does not exist."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    machine, contents = Machine(bodies), [b"a" * 9_000, b"small", b"", b"b" * 9_000]
    _stored(machine, contents)
    async with _served(machine, bodies) as store:
        found = await store.get_many(["k/00003", "k/absent", "k/00002", "k/00001", "k/00000"])
    bodies.close()
    assert found == [contents[3], None, contents[2], contents[1], contents[0]]


class Meeting:
    """Workers whose second piece of work waits for a third."""

    def __init__(self) -> None:
        self._came, self._met = 0, asyncio.Event()

    async def run(self, work: Callable[[], T]) -> T:
        """As the port has it."""
        self._came += 1
        if self._came == 3:
            self._met.set()
        if self._came == 2:
            await self._met.wait()
        return work()


async def test_p3_bodies_that_do_not_fit_the_answer_are_read_side_by_side(tmp_path: Path) -> None:
    """P3: a seal and a replay waited for one after the other, each from another site."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    machine, contents = Machine(bodies), [bytes([number]) * 250_000 for number in range(40)]
    _stored(machine, contents)
    async with _served(machine, bodies, Meeting()) as store, asyncio.timeout(5):
        assert await store.get_many([f"k/{number:05}" for number in range(40)]) == contents
    bodies.close()

"""A large body goes to this site's disk and to the other sites at the same time."""

import asyncio
import threading
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from groundwork.core.errors import Refused
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import SitesStub, add_SitesServicer_to_server
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.disk import Disk
from groundwork.runtime.rpc import listen
from groundwork.runtime.shared_port import shared_server
from groundwork.runtime.workers import ThreadWorkers
from sitestore import copies as of_copies
from sitestore.api import Sites
from sitestore.arriving import PIECES_HELD
from sitestore.bodies import Bodies
from sitestore.copies import Copies
from sitestore.core.body import PIECE_BYTES
from sitestore.machine import Machine
from tests.integration.raft.cluster import until

PIECES = [bytes([number]) * PIECE_BYTES for number in range(3 * PIECES_HELD)]


class HeldDisk(Disk):
    """Writes when it is told to."""

    def __init__(self) -> None:
        self.go_on = threading.Event()

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        """Wait for `go_on`."""
        assert self.go_on.wait(20)
        super().write(descriptor, data, offset)


async def test_a_site_that_is_slow_holds_up_no_other_and_gets_the_same(tmp_path: Path) -> None:
    """P1: the second copy counts, so it must be one: what is no more in memory is read back from the disk."""
    disks = {"1": Disk(), "2": HeldDisk()}
    here, there = (Bodies(tmp_path / name, disk, ThreadPoolExecutor(1)) for name, disk in disks.items())
    workers, others = ThreadWorkers("disk", 1), ThreadWorkers("disk", 1)
    server = shared_server((), None)
    kept = Copies(Machine(there), there, others, {}, None, None, "")  # type: ignore[arg-type]
    add_SitesServicer_to_server(Sites(None, kept), server)  # type: ignore[arg-type]
    port = listen(server, "127.0.0.1:0", None)
    await server.start()
    channel = plain_calls(f"127.0.0.1:{port}", None)
    copies = Copies(Machine(here), here, workers, {"store-2": SitesStub(channel)}, None, None, "")  # type: ignore[arg-type]

    async def pieces() -> AsyncIterator[bytes]:
        for piece in PIECES:
            yield piece

    putting = asyncio.create_task(copies.put_aside(pieces(), len(PIECES) * PIECE_BYTES))
    await until(here.files, "the file of this site")
    assert not there.files()
    disks["2"].go_on.set()  # type: ignore[attr-defined]
    body = await putting
    for site in (here, there):
        assert [site.read(body, number) for number in range(body.pieces)] == PIECES
    await channel.close()
    await server.stop(None)
    for pool in (workers, others, here, there):
        pool.close()


async def test_the_witness_stands_in_for_a_site_that_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A host without power refuses nothing: one writer waits a moment for it, and no other. Until it is back."""
    held = HeldDisk()
    disks = {"store-1": Disk(), "store-2": held, "store-3": Disk()}
    bodies = {name: Bodies(tmp_path / name, disk, ThreadPoolExecutor(1)) for name, disk in disks.items()}
    workers, sites, servers = {name: ThreadWorkers("disk", 1) for name in disks}, {}, {}
    async with AsyncExitStack() as stack:
        for pool in (*bodies.values(), *workers.values()):
            stack.callback(pool.close)
        for name in ("store-2", "store-3"):
            kept = Copies(Machine(bodies[name]), bodies[name], workers[name], {}, None, None, "")  # type: ignore[arg-type]
            server = shared_server((), None)
            add_SitesServicer_to_server(Sites(None, kept), server)  # type: ignore[arg-type]
            channel = plain_calls(f"127.0.0.1:{listen(server, '127.0.0.1:0', None)}", None)
            await server.start()
            stack.push_async_callback(server.stop, None)
            stack.push_async_callback(channel.close)
            sites[name], servers[name] = SitesStub(channel), server
        stack.callback(held.go_on.set)
        here = bodies["store-1"]
        copies = Copies(Machine(here), here, workers["store-1"], sites, None, None, "", "store-3")  # type: ignore[arg-type]

        async def pieces() -> AsyncIterator[bytes]:
            yield PIECES[1]

        async def holders(stalled_s: float) -> list[str]:
            monkeypatch.setattr(of_copies, "STALLED_S", stalled_s)
            async with asyncio.timeout(of_copies.DEADLINE_S / 2):
                body = await copies.put_aside(pieces(), PIECE_BYTES)
            return [name for name, site in bodies.items() if site.read(body) == PIECES[1]]

        assert await holders(0.01) == await holders(3_600) == ["store-1", "store-3"]
        held.go_on.set()
        await until(lambda: not copies._sending, "store-2 has taken both")
        assert await holders(3_600) == ["store-1", "store-2"]
        await servers["store-2"].stop(None)  # P1: a copy that failed is none
        assert await holders(3_600) == ["store-1", "store-3"]


def test_files_that_are_on_their_way_count_as_written(tmp_path: Path) -> None:
    """Dozens come at once: if each saw the same room, they would take the whole reserve. So would a huge one."""
    disk = Disk()
    disk.free_bytes = lambda folder: 1_500  # type: ignore[method-assign]
    bodies = Bodies(tmp_path, disk, ThreadPoolExecutor(1), reserve_bytes=1_000)
    with bodies.room_for(500), bodies.room_for(1), pytest.raises(Refused), bodies.room_for(1):
        pass
    assert bodies.has_room(1_000) and not bodies.has_room(1_001)
    bodies.close()

"""A large body goes to this site's disk and to the other sites at the same time."""

import asyncio
import threading
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec import msgpack

from groundwork.core.errors import BadInput, Refused
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import SitesStub, add_SitesServicer_to_server
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.disk import Disk
from groundwork.runtime.rpc import listen
from groundwork.runtime.shared_port import shared_server
from groundwork.runtime.workers import ThreadWorkers
from sitestore import copies as of_copies
from sitestore.agreement import Agreement
from sitestore.api import Sites
from sitestore.arriving import PIECES_HELD
from sitestore.bodies import Bodies
from sitestore.copies import Copies
from sitestore.core.body import PIECE_BYTES, Body, checksum
from sitestore.machine import Machine
from tests.integration.raft.cluster import until
from tests.sim.solo import SoloConsensus
from tests.stores import FaultyDisk

PIECES = [bytes([number]) * PIECE_BYTES for number in range(3 * PIECES_HELD)]


class HeldDisk(Disk):
    """Writes when it is told to."""

    def __init__(self) -> None:
        self.go_on = threading.Event()

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        """Wait for `go_on`."""
        assert self.go_on.wait(20)
        super().write(descriptor, data, offset)


class Three:
    """What store-1 puts aside goes to two other sites. The disk of store-2 is held."""

    copies: Copies

    def __init__(self, folder: Path) -> None:
        self.held = HeldDisk()
        disks = {"store-1": Disk(), "store-2": self.held, "store-3": Disk()}
        self.bodies = {name: Bodies(folder / name, disk, ThreadPoolExecutor(1)) for name, disk in disks.items()}
        self.servers = {name: shared_server((), None) for name in ("store-2", "store-3")}

    @asynccontextmanager
    async def running(self, witness: str | None = None) -> AsyncIterator["Three"]:
        """Until the end of the block."""
        sites: dict[str, Any] = {}
        async with AsyncExitStack() as stack:
            for name, bodies in reversed(self.bodies.items()):
                machine, workers = Machine(bodies), ThreadWorkers("disk", 1)
                stack.callback(bodies.close)
                stack.callback(workers.close)
                agreement = Agreement(consensus := SoloConsensus(machine, name), machine, {}, "")
                self.copies = Copies(machine, bodies, workers, dict(sites), agreement, consensus, "", witness)
                if server := self.servers.get(name):
                    add_SitesServicer_to_server(Sites(agreement, self.copies), server)
                    channel = plain_calls(f"127.0.0.1:{listen(server, '127.0.0.1:0', None)}", None)
                    await server.start()
                    stack.push_async_callback(server.stop, None)
                    stack.push_async_callback(channel.close)
                    sites[name] = SitesStub(channel)
            stack.callback(self.held.go_on.set)
            yield self

    async def put(self, pieces: list[bytes]) -> list[str]:
        """Who has all of them when that is done."""

        async def coming() -> AsyncIterator[bytes]:
            for piece in pieces:
                yield piece

        body = await self.copies.put_aside(coming(), sum(map(len, pieces)))
        return [name for name, has in self.bodies.items() if [has.read(body, n) for n in range(body.pieces)] == pieces]


async def test_a_site_that_is_slow_holds_up_no_other_and_gets_the_same(tmp_path: Path) -> None:
    """P1: the second copy counts, so it must be one: what is no more in memory is read back from the disk."""
    async with Three(tmp_path).running() as three:
        await three.servers["store-3"].stop(None)
        putting = asyncio.create_task(three.put(PIECES))
        await until(three.bodies["store-1"].files, "the file of this site")
        assert not three.bodies["store-2"].files()
        three.held.go_on.set()
        assert await putting == ["store-1", "store-2"]


async def test_the_witness_stands_in_for_a_site_that_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A host without power refuses nothing: one writer waits a moment for it, and no other. Until it is back."""
    async with Three(tmp_path).running("store-3") as three:

        async def holders(stalled_s: float) -> list[str]:
            monkeypatch.setattr(of_copies, "STALLED_S", stalled_s)
            async with asyncio.timeout(of_copies.DEADLINE_S / 2):
                return await three.put([PIECES[1]])

        assert await holders(0.01) == await holders(3_600) == ["store-1", "store-3"]
        three.held.go_on.set()
        await until(lambda: not three.copies._sending, "store-2 has taken both")
        three.held.go_on.clear()  # a witness that was asked at the same time would be the quicker one
        putting = asyncio.create_task(holders(3_600))
        await until(lambda: len(three.bodies["store-1"].files()) == 3 and not three.copies._arriving, "it is here")
        assert len(three.copies._sending) == 1 and not putting.done()
        three.held.go_on.set()
        assert await putting == ["store-1", "store-2"]
        await three.servers["store-2"].stop(None)  # P1: a copy that failed is none
        assert await holders(3_600) == ["store-1", "store-3"]


async def test_only_so_many_third_copies_wait_for_a_slow_site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each of them holds memory in both sites, and no writer waits for them."""
    monkeypatch.setattr(of_copies, "SENDS_MAX", 3)
    async with Three(tmp_path).running() as three:
        for _ in range(8):
            assert await three.put([b"x"]) == ["store-1", "store-3"]
        assert sum(not task.cancelling() for task in three.copies._sending) == 3


async def test_no_other_file_is_read_for_another_site(tmp_path: Path) -> None:
    """The name of the file comes from another process."""
    (tmp_path / "secret").write_bytes(b"x")
    asked = msgpack.encode(Body(1, checksum(b"x"), file="../../secret"))
    async with Three(tmp_path).running() as three:
        with pytest.raises(BadInput, match="is not the name of a body's file"):
            await three.copies.own_piece("k", asked, 0)


def test_files_that_are_on_their_way_count_as_written(tmp_path: Path) -> None:
    """Dozens come at once: if each saw the same room, they would take the whole reserve. So would a huge one."""
    bodies = Bodies(tmp_path, FaultyDisk(room_bytes=1_500), ThreadPoolExecutor(1), reserve_bytes=1_000)
    with bodies.room_for(500), bodies.room_for(1), pytest.raises(Refused), bodies.room_for(1):
        pass
    assert bodies.has_room(1_000) and not bodies.has_room(1_001)
    bodies.close()


async def test_a_put_that_is_given_up_leaves_no_sends_and_no_file(tmp_path: Path) -> None:
    """They went on outside all limits, beside the next attempt, on a line that was too slow for one."""
    async with Three(tmp_path).running() as three:
        await three.servers["store-3"].stop(None)
        putting = asyncio.create_task(three.put(PIECES))
        await until(lambda: bool(three.bodies["store-1"].files()) and not three.copies._arriving, "it is written here")
        putting.cancel()
        await asyncio.wait([putting])
        assert all(task.cancelling() for task in three.copies._sending)
        await until(lambda: not three.bodies["store-1"].files(), "the file has gone")

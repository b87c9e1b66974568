"""A site looks for each large body that gets a name. Until it has found it, it counts as lacking it."""

import asyncio
import errno
import os
import tracemalloc
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

import pytest
from grpc import aio

from groundwork.core.errors import StoreUnavailable
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import SitesStub, add_SitesServicer_to_server
from groundwork.runtime.disk import Disk
from groundwork.runtime.rpc import aio_channel
from sitestore.agreement import Agreement
from sitestore.api import Sites
from sitestore.arriving import Arriving
from sitestore.bodies import Bodies
from sitestore.copies import Copies
from sitestore.core.body import PIECE_BYTES, Body, checksum, file_name
from sitestore.core.commands import Name, encode
from sitestore.machine import Machine
from sitestore.retries import RETRY_S
from tests.sim.clock import run_sim
from tests.sim.solo import SoloConsensus
from tests.stores import FaultyDisk

T = TypeVar("T")
LOOK_S = 0.01


class SlowWorkers:
    """Each look at the disk takes its time."""

    async def run(self, work: Callable[[], T]) -> T:
        """As the port has it."""
        await asyncio.sleep(LOOK_S)
        return work()


def test_a_name_that_comes_during_a_look_is_looked_for_at_once(tmp_path: Path) -> None:
    """Otherwise a site that takes many files always lacks some, and the witness of a pair gives up nothing."""

    async def story() -> None:
        machine = Machine(bodies := Bodies(tmp_path, Disk(), ThreadPoolExecutor(1)))
        await (consensus := SoloConsensus(machine, "store-1")).start()
        copies = Copies(machine, bodies, SlowWorkers(), {}, Agreement(consensus, machine, {}, ""), consensus, "")
        filling = asyncio.create_task(copies.fill())
        for number in range(3):
            file = file_name(2, f"{number:016x}")
            (tmp_path / "large" / file).write_bytes(b"x")
            await consensus.propose(encode(Name(f"k/{number}", file, 1, checksum(b"x"))))
            assert machine.unseen
            await asyncio.sleep(LOOK_S / 2)
        await asyncio.sleep(RETRY_S / 10)
        assert not machine.unseen
        filling.cancel()
        bodies.close()

    run_sim(story())


@pytest.mark.parametrize(("witness", "copied"), [(None, False), (None, True), ("store-3", False)])
@pytest.mark.parametrize("vanishes", [False, True])
def test_a_file_is_new_only_while_this_site_cannot_have_lost_it(
    tmp_path: Path, witness: str | None, copied: bool, vanishes: bool
) -> None:
    """P1: operators are told that a site may be lost while the stores lack only new files."""

    async def story() -> None:
        machine = Machine(bodies := Bodies(tmp_path, Disk(), ThreadPoolExecutor(1)))
        consensus, file = SoloConsensus(machine, "store-1"), file_name(2, 16 * "0")
        agreement = Agreement(consensus, machine, {}, "")
        copies = Copies(machine, bodies, SlowWorkers(), {}, agreement, consensus, "", witness)
        machine.apply(3, encode(Name("k", file, 1, checksum(b"x"))))
        seen = [machine.lacks_only_new]

        async def pieces() -> AsyncIterator[bytes]:
            seen.append(machine.lacks_only_new)
            yield b"x"

        body = await copies.keep(file, pieces(), gently=copied)
        assert [*seen, machine.lacks_only_new] == [False, not (witness or copied), True]
        if vanishes:
            (tmp_path / "large" / file).unlink()
            finding = asyncio.create_task(copies._find("k", body))
            await asyncio.sleep(1.5 * LOOK_S)
            assert not machine.lacks_only_new
            await finding
        else:
            await copies._find_all([("k", body)])
            copies._heal("k", body, to_blame=True)
            assert not machine.lacks_only_new
        bodies.close()

    run_sim(story())


@pytest.mark.parametrize(
    ("came_meanwhile", "number", "times"), [(False, errno.EIO, 1), (True, errno.ENOENT, 0), (False, errno.EMFILE, 0)]
)
def test_a_sound_disk_is_not_blamed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, came_meanwhile: bool, number: int, times: int
) -> None:
    """A file may arrive between a read that misses it and the answer to that read. Or no descriptor is left."""

    def fails(*_: object) -> int:
        raise OSError(number, os.strerror(number))

    async def story() -> None:
        machine = Machine(bodies := Bodies(tmp_path, Disk(), ThreadPoolExecutor(1)))
        consensus, body = SoloConsensus(machine, "store-1"), Body(1, checksum(b"x"), file=file_name(2, 16 * "0"))
        copies = Copies(machine, bodies, SlowWorkers(), {}, Agreement(consensus, machine, {}, ""), consensus, "")
        machine.apply(3, encode(Name("k", body.file, body.size, body.sums)))
        reading = asyncio.create_task(copies.piece("k", body, 0))
        if came_meanwhile:
            await asyncio.sleep(LOOK_S / 2)
        machine.found([("k", body)])
        with monkeypatch.context() as patch, pytest.raises(StoreUnavailable):
            patch.setattr(os, "open", fails)
            await reading
        assert copies.times_damaged == times
        bodies.close()

    run_sim(story())


def test_a_full_site_does_not_go_through_the_files_that_it_has_put_off(tmp_path: Path) -> None:
    """That would hold up its event loop each second. The test measures memory, which varies less than time."""

    async def story() -> None:
        disk = FaultyDisk(room_bytes=0)
        machine = Machine(bodies := Bodies(tmp_path, disk, ThreadPoolExecutor(1), reserve_bytes=1 << 20))
        await (consensus := SoloConsensus(machine, "store-1")).start()
        copies = Copies(machine, bodies, SlowWorkers(), {}, Agreement(consensus, machine, {}, ""), consensus, "")
        files = {f"k/{n}": Body(1, checksum(b"x"), file=file_name(2, f"{n:016x}")) for n in range(20_000)}
        machine.look_for(files)
        for key, body in files.items():
            machine.put_off(key, body)
        tracemalloc.start()
        filling = asyncio.create_task(copies.fill())
        await asyncio.sleep(3 * RETRY_S)
        _, peak_bytes = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        assert peak_bytes < 8 * len(files)

        first, body = next(iter(files.items()))
        (tmp_path / "large" / body.file).write_bytes(b"x")
        disk.room_bytes = 1 << 40
        await asyncio.sleep(2 * RETRY_S)
        assert first not in machine.unseen, "with room it looks for them again"
        filling.cancel()
        bodies.close()

    run_sim(story())


class HangingWorkers:
    """The disk answers once, and then hangs."""

    calls = 0

    async def run(self, work: Callable[[], T]) -> T:
        """As the port has it."""
        self.calls += 1
        if self.calls > 1:
            await asyncio.Event().wait()
        return work()


async def test_a_copy_from_a_disk_that_hangs_is_broken_off(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A site does not copy a file that is being sent to it. It waited for up to ten minutes, beside a healthy site."""
    monkeypatch.setattr("sitestore.copies.DEADLINE_S", 0.1)
    here, there = (Bodies(tmp_path / name, Disk(), ThreadPoolExecutor(1)) for name in "ab")
    machine, server = Machine(there), aio.server()
    agreement = Agreement(consensus := SoloConsensus(machine, "store-2"), machine, {}, "")
    other = Copies(machine, there, SlowWorkers(), {}, agreement, consensus, "")
    add_SitesServicer_to_server(Sites(agreement, other), server)
    channel = aio_channel(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", None)
    await server.start()
    sender, sites = Machine(here), {"store-2": SitesStub(channel)}
    alone = SoloConsensus(sender, "store-1")
    copies = Copies(sender, here, HangingWorkers(), sites, Agreement(alone, sender, {}, ""), alone, "")
    file, arriving = file_name(2, 16 * "0"), Arriving(2 * PIECE_BYTES)
    (tmp_path / "a" / "large" / file).write_bytes(bytes(arriving.size))
    arriving.body = Body(arriving.size, 2 * checksum(bytes(PIECE_BYTES)), file=file)

    with pytest.raises(StoreUnavailable, match="could not be read back"):
        await copies._send("store-2", file, arriving)
    await channel.close()
    await server.stop(None)
    here.close()
    there.close()

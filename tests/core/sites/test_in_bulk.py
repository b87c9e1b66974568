"""With very many bodies, a site does not wait for a worker, or for another site, once for each of them."""

import asyncio
import errno
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec
import pytest
from grpc import aio

from groundwork.core.errors import BadInput
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import SitesStub, add_SitesServicer_to_server
from groundwork.runtime.disk import Disk
from groundwork.runtime.rpc import aio_channel
from sitestore.agreement import Agreement
from sitestore.api import Sites
from sitestore.bodies import Bodies
from sitestore.copies import COPIES_AT_ONCE, Copies
from sitestore.core.body import LOGGED_BYTES, Body, checksum, file_name
from sitestore.core.commands import Create, Delete, Name, encode
from sitestore.in_bulk import SHARED_MAX
from sitestore.machine import Machine
from sitestore.witness import Witness
from tests.sim.solo import SoloConsensus

if TYPE_CHECKING:
    from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import SitesAsyncStub

T = TypeVar("T")
COUNT = 2 * SHARED_MAX


class CountingWorkers:
    """They do the work at once."""

    turns = 0

    async def run(self, work: Callable[[], T]) -> T:
        """As the port has it."""
        self.turns += 1
        return work()


class Site(Sites):
    """A store without a log, which notes what it is asked for. `then` gets each answer before it is sent."""

    def __init__(self, folder: Path, others: "dict[str, SitesAsyncStub] | None" = None) -> None:
        self.bodies, self.workers = Bodies(folder, Disk(), ThreadPoolExecutor(1)), CountingWorkers()
        self.machine = machine = Machine(self.bodies)
        agreement = Agreement(consensus := SoloConsensus(machine, "store-1"), machine, {}, "")
        self.copies = Copies(machine, self.bodies, self.workers, others or {}, agreement, consensus, "")
        self.asked = list[pb.CopyRequest]()
        self.then: Callable[[pb.Piece], object] = lambda _: None
        super().__init__(agreement, self.copies)

    async def Copy(self, request: pb.CopyRequest, context: Any) -> pb.Piece:
        self.asked.append(request)
        self.then(piece := await super().Copy(request, context))
        return piece

    def fill(self, count: int, size: int = 600) -> None:
        """With bodies that all differ."""
        for number in range(count):
            self.machine.apply(number + 2, encode(Create(f"k{number}", bytes([number + 1]) * size)))

    async def find_all(self, names_of: "Site") -> None:
        """It gets the names, and looks for their bodies once."""
        self.machine.restore(names_of.machine.names.snapshot())
        await self.copies._find_all([*self.machine.unseen.items()])


@asynccontextmanager
async def served(site: Site) -> "AsyncIterator[dict[str, SitesAsyncStub]]":
    server = aio.server()
    add_SitesServicer_to_server(site, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with aio_channel(f"127.0.0.1:{port}", None) as channel:
        yield {"store-2": SitesStub(channel)}
    await server.stop(0)
    site.bodies.close()


@asynccontextmanager
async def empty_and_full(folder: Path, count: int = COUNT, size: int = 600) -> AsyncIterator[tuple[Site, Site]]:
    (full := Site(folder / "full")).fill(count, size)
    async with served(full) as others:
        yield (empty := Site(folder / "empty", others)), full
        empty.bodies.close()


async def test_a_start_looks_for_many_bodies_in_one_turn(tmp_path: Path) -> None:
    (site := Site(tmp_path)).fill(COUNT)
    await site.find_all(site)
    assert (site.machine.unseen, site.workers.turns) == ({}, 3), "two turns look, and one syncs"
    site.bodies.close()


@pytest.mark.parametrize(("count", "size", "calls"), [(COUNT, 600, 2), (6, LOGGED_BYTES // 2, 3), (2, LOGGED_BYTES, 2)])
async def test_small_bodies_share_a_call(tmp_path: Path, count: int, size: int, calls: int) -> None:
    """Until a new disk is filled, the store bears no other loss. A thin line gets no larger answers for it."""
    async with empty_and_full(tmp_path, count, size) as (empty, full):
        await empty.find_all(full)
        assert (empty.machine.unseen, len(full.asked)) == ({}, calls)
        assert all(empty.bodies.has(body) for _, body in empty.machine.names.bodies())


@pytest.mark.parametrize("instead", [[], [b""], [b"x" * 600]], ids=["an older store", "not read", "altered"])
async def test_what_a_shared_call_does_not_bring_is_copied_by_itself(tmp_path: Path, instead: list[bytes]) -> None:
    """P1: a body counts as copied only when its checksum is right."""

    def spoil(piece: pb.Piece) -> None:
        piece.also[:] = instead

    async with empty_and_full(tmp_path, 2) as (empty, full):
        full.then = spoil
        await empty.find_all(full)
        assert (empty.machine.unseen, [len(request.also) for request in full.asked]) == ({}, [1, 0])
        assert all(empty.bodies.has(body) for _, body in empty.machine.names.bodies())


async def test_what_is_deleted_during_a_shared_call_is_not_written(tmp_path: Path) -> None:
    """Its space was given back already."""
    async with empty_and_full(tmp_path, 2) as (empty, full):
        full.then = lambda _: empty.machine.apply(9, encode(Delete(["k1"])))
        await empty.find_all(full)
        assert [empty.bodies.has(body) for _, body in full.machine.names.bodies()] == [True, False]


async def test_what_a_full_disk_keeps_in_memory_is_not_fetched_again(tmp_path: Path) -> None:
    """It is tried each second. Each time it came over the line anew, and waited for sites that were silent."""

    class Full(Disk):
        def write(self, *_: Any) -> None:
            raise OSError(errno.ENOSPC, "No space left on device")

    async with empty_and_full(tmp_path, 2) as (empty, full):
        empty.bodies._disk = Full()
        await empty.find_all(full)
        await empty.find_all(full)
        assert (len(empty.machine.unseen), len(full.asked)) == (2, 1)
        empty.bodies._disk = Disk()
        await empty.find_all(full)
        assert (empty.machine.unseen, empty.bodies.waits_for_room, len(full.asked)) == ({}, False, 1)


@pytest.mark.parametrize("body", [Body(1, b"sums", file="../identity.json"), Body(LOGGED_BYTES + 1, b"sums")])
async def test_a_shared_call_reads_no_file_and_little(tmp_path: Path, body: Body) -> None:
    site = Site(tmp_path)
    with pytest.raises(BadInput):
        await site.copies.in_bulk.own([msgspec.msgpack.encode(body)])
    site.bodies.close()


@pytest.mark.parametrize("noted", [False, True])
async def test_a_file_that_is_known_to_be_damaged_is_not_found(tmp_path: Path, noted: bool) -> None:
    """P1: it has its name and its size all the same. The note on the disk may come later than the look."""
    site, body = Site(tmp_path), Body(1, checksum(b"x"), file=file_name(1, 16 * "0"))
    (tmp_path / "large" / body.file).write_bytes(b"y")
    site.machine.look_for({"k": body})
    if noted:
        site.bodies.note_damage(body)
    site.bodies.close()
    assert await site.copies.in_bulk.look([("k", body)], set() if noted else {body}) == ([], [])


@pytest.mark.parametrize(
    ("on_disk", "times"), [(b"y" * 2000, 1), (b"x" * 1024, 0), (bytes(2000), 0), (b"x" * 1536 + bytes(464), 0)],
    ids=["other bytes", "short", "a hole", "a hole at its end"],
)  # fmt: skip
async def test_a_copy_that_the_power_cut_short_is_no_damage(tmp_path: Path, on_disk: bytes, times: int) -> None:
    """Other bytes are, and count once however often the body is looked for."""
    site, body = Site(tmp_path), Body(2000, checksum(b"x" * 2000), at=0)
    (tmp_path / "00000000").write_bytes(on_disk)
    site.machine.look_for({"k": body})
    for _ in range(2):
        await site.copies._find_all([("k", body)])
    site.bodies.close()
    assert site.copies.times_damaged == times


async def test_a_file_that_still_arrives_is_not_found(tmp_path: Path) -> None:
    """P1: it has its name a moment before that is durable."""
    site, body = Site(tmp_path), Body(1, checksum(b"x"), file=file_name(1, 16 * "0"))
    site.machine.look_for({"k": body})

    async def pieces() -> AsyncIterator[bytes]:
        yield b"x"
        (tmp_path / "large" / body.file).write_bytes(b"x")
        await site.copies._find_all([("k", body)])

    await site.copies.keep(body.file, pieces())
    assert site.machine.unseen == {"k": body}
    site.bodies.close()


async def test_a_witness_asks_about_several_files_at_once(tmp_path: Path) -> None:
    """With one after the other, a witness far from the sites gave its room back at a fraction of the speed it may."""
    all_asked = asyncio.Barrier(COPIES_AT_ONCE)

    class Patient(Site):
        async def Copy(self, request: pb.CopyRequest, context: Any) -> pb.Piece:
            await all_asked.wait()
            return await super().Copy(request, context)

    witness, other = Site(tmp_path / "witness"), Patient(tmp_path / "other")
    witness.machine.is_witness = True
    for name, site in (("witness", witness), ("other", other)):
        name_files(tmp_path / name, site, 2 * COPIES_AT_ONCE)
    witness.machine.both_have(99)
    async with served(other) as others, asyncio.timeout(30):
        await Witness(witness.machine, witness.bodies, witness.workers, others, lambda: 99, "").give_up_files()
    witness.bodies.close()
    assert (witness.bodies.files(), len(other.asked)) == ([], 2 * COPIES_AT_ONCE)


def name_files(folder: Path, site: Site, count: int) -> None:
    for number in range(count):
        (folder / "large" / (file := file_name(1, f"{number:016x}"))).write_bytes(b"x")
        site.machine.apply(number + 2, encode(Name(f"k{number}", file, 1, checksum(b"x"))))


async def test_files_count_as_copied_while_others_still_come(tmp_path: Path) -> None:
    """`metactl stores` showed no progress until 256 of them were there, which takes minutes where they are large."""
    lacking = list[int]()
    async with empty_and_full(tmp_path, 0) as (empty, full):
        name_files(tmp_path / "full", full, 2 * COPIES_AT_ONCE)
        full.then = lambda _: lacking.append(len(empty.machine.unseen))
        await empty.find_all(full)
    assert (lacking[-1], empty.machine.unseen) == (COPIES_AT_ONCE, {})


async def test_a_file_that_is_damaged_while_others_come_stays_damaged(tmp_path: Path) -> None:
    """P1: it was copied a moment ago, and that must not count a second time."""
    async with empty_and_full(tmp_path, 0) as (empty, full):
        name_files(tmp_path / "full", full, 2 * COPIES_AT_ONCE)
        key, body = next(iter(full.machine.names.bodies()))
        full.then = lambda _: empty.copies._heal(key, body, True)  # it does nothing until that file counts as here
        await empty.find_all(full)
    assert empty.machine.unseen == {key: body}

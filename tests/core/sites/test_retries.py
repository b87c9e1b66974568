"""What a site cannot copy now costs little, however long that lasts. It is copied at once when it can be."""

import asyncio
import errno
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
from grpc import StatusCode

from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.runtime.called_server import error_of
from groundwork.runtime.disk import Disk
from sitestore.agreement import Agreement
from sitestore.bodies import Bodies
from sitestore.copies import COPIES_AT_ONCE, Copies
from sitestore.core.body import PIECE_BYTES, Body, checksum, file_name
from sitestore.core.commands import Create, Name, encode
from sitestore.machine import Machine
from sitestore.neighbours import Neighbours
from sitestore.retries import RETRY_S, RETRY_S_MAX, UNWRITTEN_S
from sitestore.verifying import NAMES_A_TURN, Verifier
from tests.core.sites.test_in_bulk import CountingWorkers
from tests.sim.clock import run_sim
from tests.sim.solo import SoloConsensus

PIECE = bytes(PIECE_BYTES)
LONG_S = 10 * RETRY_S_MAX


class CountingDisk(Disk):
    """A real disk, until it `fails`."""

    written, fails = 0, False

    def write(self, descriptor: int, data: bytes | memoryview, offset: int) -> None:
        if self.fails:
            raise OSError(errno.EIO, "Input/output error")
        self.written += len(data)
        super().write(descriptor, data, offset)


class OtherSite:
    """It has the pieces below `has_below`. For others, and for its status, it is as good as away."""

    def __init__(self, has_below: int) -> None:
        self.has_below, self.asked, self.answers = has_below, list[int](), False
        self.has_only, self.revision = "", 0

    async def Copy(self, request: pb.CopyRequest, timeout: float) -> pb.Piece:
        """As a stub has it."""
        self.asked.append(request.piece)
        if request.piece >= self.has_below or self.has_only not in ("", request.key):
            raise error_of(StatusCode.UNAVAILABLE, "away")
        return pb.Piece(body=PIECE[: msgspec.msgpack.decode(request.body, type=Body).size])

    async def Status(self, request: pb.StatusRequest, timeout: float) -> pb.StatusReply:
        """As a stub has it."""
        if not self.answers:
            raise error_of(StatusCode.UNAVAILABLE, "away")
        return pb.StatusReply(node_id="store-2", revision=self.revision)


@asynccontextmanager
async def lacking(
    folder: Path, disk: Disk, other: OtherSite, files: int, pieces: int
) -> AsyncIterator[tuple[Machine, Copies]]:
    """A site that copies so many files, each of so many pieces."""
    machine = Machine(bodies := Bodies(folder, disk, ThreadPoolExecutor(1)))
    await (consensus := SoloConsensus(machine, "store-1")).start()
    agreement = Agreement(consensus, machine, {}, "")
    copies = Copies(machine, bodies, CountingWorkers(), {"store-2": other}, agreement, consensus, "")  # type: ignore[dict-item]
    for number in range(files):
        named = Name(f"k/{number}", file_name(2, f"{number:016x}"), pieces * PIECE_BYTES, pieces * checksum(PIECE))
        await consensus.propose(encode(named))
    filling = asyncio.create_task(copies.fill())
    try:
        yield machine, copies
    finally:
        filling.cancel()
        bodies.close()


def test_a_file_whose_last_piece_is_away_is_not_written_again_and_again(tmp_path: Path) -> None:
    """The last disk of a pair got all other pieces anew each second, for as long as the other site was away."""

    async def story() -> None:
        disk, other = CountingDisk(), OtherSite(has_below=3)
        async with lacking(tmp_path, disk, other, files=1, pieces=4) as (machine, _):
            await asyncio.sleep(LONG_S)
            assert (len(machine.unseen), disk.written) == (1, 3 * PIECE_BYTES)
            assert len(other.asked) < 50, "each attempt asks twice: for the piece, and whether it is lost"
            other.has_below = 4
            await asyncio.sleep(RETRY_S_MAX + 2 * RETRY_S)
            assert not machine.unseen

    run_sim(story())


def test_what_was_put_off_is_copied_as_soon_as_a_site_is_back(tmp_path: Path) -> None:
    """P1: until then it has one copy."""

    async def story() -> None:
        async def caught_up() -> None:
            """It is not behind."""

        other = OtherSite(has_below=0)
        async with lacking(tmp_path, Disk(), other, files=1, pieces=1) as (machine, copies):
            sites, hurry = {"store-2": other}, copies.retries.hurry
            neighbours = Neighbours(pb.StatusReply, sites, 0, machine.both_have, caught_up, is_back=hurry)  # type: ignore[arg-type]
            await asyncio.sleep(LONG_S)
            await neighbours.look()
            asked = len(other.asked)
            while len(other.asked) == asked:  # noqa: ASYNC110  # until the longest wait has just begun
                await asyncio.sleep(RETRY_S)
            other.has_below, other.answers = 1, True
            await neighbours.look()
            await asyncio.sleep(2 * RETRY_S)
            assert not machine.unseen

    run_sim(story())


def test_a_site_that_can_write_no_file_fetches_few(tmp_path: Path) -> None:
    """It fetched the first piece of each over the line that writers share, and threw it away."""

    async def story() -> None:
        disk, other = CountingDisk(), OtherSite(has_below=1)
        disk.fails = True
        async with lacking(tmp_path, disk, other, files=40, pieces=1) as (machine, _):
            await asyncio.sleep(2.5 * UNWRITTEN_S)
            assert len(other.asked) <= 3 * COPIES_AT_ONCE
            disk.fails = False
            await asyncio.sleep(UNWRITTEN_S + 5 * RETRY_S)
            assert not machine.unseen

    run_sim(story())


def test_files_that_nobody_gives_keep_no_other_from_being_tried(tmp_path: Path) -> None:
    """Only a file that is written shows that the disk is well again."""

    async def story() -> None:
        disk, other = CountingDisk(), OtherSite(has_below=1)
        disk.fails, other.has_only = True, "k/80"
        async with lacking(tmp_path, disk, other, files=81, pieces=1) as (machine, copies):
            await asyncio.sleep(RETRY_S_MAX)
            assert copies.retries.unwritten
            disk.fails = False
            await asyncio.sleep(RETRY_S_MAX + UNWRITTEN_S)
            assert (len(machine.unseen), copies.retries.unwritten) == (80, "")

    run_sim(story())


def test_one_error_of_the_disk_is_not_told_for_ever(tmp_path: Path) -> None:
    """No site gave the file that it lacked, so nothing showed that the disk was well, and it was never ready."""

    async def story() -> None:
        async with lacking(tmp_path, Disk(), OtherSite(has_below=0), files=1, pieces=1) as (_, copies):
            copies.retries.not_written(OSError(errno.EMFILE, "Too many open files"))
            await asyncio.sleep(LONG_S)
            assert not copies.retries.unwritten

    run_sim(story())


async def test_a_site_that_was_cut_off_knows_at_its_first_look_what_it_missed() -> None:
    """It compared itself with what the others had before the cut, and passed for ready."""

    async def caught_up() -> None:
        """It takes longer than this look."""

    other = OtherSite(has_below=0)
    neighbours = Neighbours(pb.StatusReply, {"store-2": other}, 0, lambda _: None, caught_up)  # type: ignore[dict-item]
    for other.answers, other.revision in ((True, 0), (False, 0), (True, 500)):
        await neighbours.look()
    assert neighbours.missed(0) == 500


def test_a_round_of_verifying_lets_others_work(tmp_path: Path) -> None:
    """With a million small objects it held up the loop for nearly as long as an election waits."""

    async def story() -> None:
        machine = Machine(bodies := Bodies(tmp_path, Disk(), ThreadPoolExecutor(1)))
        for number in range(5 * NAMES_A_TURN):
            machine.apply(number + 2, encode(Create(f"k/{number}", b"x")))
        verifying, turns = asyncio.create_task(Verifier(machine, None).verify_once()), 0  # type: ignore[arg-type]
        while not verifying.done():
            await asyncio.sleep(0)
            turns += 1
        await verifying
        assert turns >= 5
        bodies.close()

    run_sim(story())

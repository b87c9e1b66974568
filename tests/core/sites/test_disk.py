"""One site's bodies and its state machine on a real folder, with disks that are full or slow."""

import asyncio
import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from grpc import aio

from groundwork.core.errors import NotFound, StoreUnavailable
from groundwork.objects.link import BYTES_A_SECOND_MIN, SITES_S_MAX
from groundwork.objects.site import TIMEOUT_S
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import SitesStub, add_SitesServicer_to_server
from groundwork.runtime.disk import Disk
from groundwork.runtime.rpc import aio_channel
from groundwork.runtime.workers import ThreadWorkers
from sitestore.api import Sites
from sitestore.bodies import SYNC_BYTES, Bodies
from sitestore.copies import DEADLINE_S, Copies
from sitestore.core.body import BLOCK_BYTES, PIECE_BYTES, SEGMENT_BYTES, Body, checksum, file_name
from sitestore.core.commands import Create, Delete, Name, encode
from sitestore.machine import Machine
from sitestore.sweeping import SWEEP_S
from tests.ports import free_ports
from tests.sim.raft.crashing_disk import CrashingDisk

BODY = bytes(range(256)) * 20


class SlowDisk(Disk):
    """Syncs when it is told to."""

    def __init__(self) -> None:
        self.go_on = threading.Event()
        self.syncs = 0

    def sync(self, descriptor: int) -> None:
        """Wait for `go_on`."""
        assert self.go_on.wait(20)
        self.syncs += 1
        super().sync(descriptor)


def test_a_snapshot_waits_until_the_bodies_are_durable(tmp_path: Path) -> None:
    """P1: the log is cut behind a snapshot. Until a body is synced in its own file, the log is its only safe place."""
    disk = SlowDisk()
    bodies = Bodies(tmp_path, disk, ThreadPoolExecutor(1))
    machine = Machine(bodies)
    machine.apply(2, encode(Create("k", BODY)))
    slices = machine.snapshot()
    assert [bool(next(slices)) for _ in range(5)] == [True, True, False, False, False]
    disk.go_on.set()
    bodies.sync().result()
    assert list(slices) == []
    bodies.close()


def test_a_slow_disk_is_not_given_one_sync_after_the_other(tmp_path: Path) -> None:
    """Each that waits holds a descriptor. What comes meanwhile shares the next one."""
    disk = SlowDisk()
    bodies = Bodies(tmp_path, disk, ThreadPoolExecutor(1))
    machine = Machine(bodies)
    for number in range(1_000):
        machine.apply(number + 2, encode(Create(f"k{number}", BODY)))
    disk.go_on.set()
    bodies.close()
    assert disk.syncs == 2


def test_a_full_disk_keeps_the_log_from_being_cut(tmp_path: Path) -> None:
    """P1: a body that finds no room is answered from memory, and written once there is room; until then no snapshot."""
    disk = CrashingDisk(random.Random(1))
    bodies = Bodies(tmp_path, disk, ThreadPoolExecutor(1))
    machine = Machine(bodies)
    disk.full = True
    machine.apply(2, encode(Create("k", BODY)))
    machine.apply(3, encode(Create("deleted", BODY)))
    machine.apply(4, encode(Delete(["deleted"])))
    body = machine.names.find("k")
    assert body is not None
    assert machine.unseen == {"k": body}
    assert (bodies.read(body), bodies.has(body)) == (BODY, False)
    slices = machine.snapshot()
    assert [bool(next(slices)) for _ in range(3)] == [True, True, False]
    bodies.sync().result()
    assert next(slices) == b""
    disk.full = False
    assert bodies.write(body, BODY)
    assert not any(slices)
    assert bodies.has(body)
    bodies.close()


async def test_a_start_on_a_full_disk_does_not_hold_up_the_log_for_ever(tmp_path: Path) -> None:
    """It writes the bodies of its log again. On btrfs or ZFS that needs room, although they are there already."""
    disk, workers = CrashingDisk(random.Random(1)), ThreadWorkers("disk", 1)
    for disk.full in (False, True):
        machine = Machine(bodies := Bodies(tmp_path, disk, ThreadPoolExecutor(1)))
        machine.apply(2, encode(Create("k", BODY)))
    assert bodies.waits_for_room
    disk.full = False
    await Copies(machine, bodies, workers, {}, None, None, "")._find_all([*machine.unseen.items()])  # type: ignore[arg-type]
    assert (machine.unseen, bodies.waits_for_room) == ({}, False)
    workers.close()
    bodies.close()


def test_a_witness_gives_up_what_it_found_no_room_for(tmp_path: Path) -> None:
    """Both others have it: the witness neither writes it once there is room, nor keeps its log for it."""
    disk = CrashingDisk(random.Random(1))
    bodies = Bodies(tmp_path, disk, ThreadPoolExecutor(1))
    machine = Machine(bodies, is_witness=True)
    disk.full = True
    machine.apply(2, encode(Create("k", BODY)))
    assert list(machine.unseen) == ["k"]
    machine.both_have(2)
    assert (machine.unseen, machine.unseen_bytes, bodies.waits_for_room) == ({}, 0, False)
    bodies.close()


def test_a_snapshot_does_not_take_bodies_with_the_log_that_it_replaces(tmp_path: Path) -> None:
    """P1: this site said that it holds them before it applied them, and perhaps only it and one other does."""
    leader, follower = (Bodies(tmp_path / name, Disk(), ThreadPoolExecutor(1)) for name in ("1", "2"))
    ahead, behind = Machine(leader), Machine(follower)
    logged = [Create("k", BODY), Create("other", BODY), Delete(["gone"])]
    ahead.apply(2, encode(logged[0]))
    ahead.apply(3, encode(Create("other", BODY[::-1])))  # of another leader: what was logged was never committed
    behind.restore(ahead.names.snapshot(), [encode(command) for command in logged])
    found = [behind.names.find(key) for key in ("k", "other")]
    assert [body is not None and follower.has(body) for body in found] == [True, False]
    leader.close()
    follower.close()


async def test_what_a_killed_store_had_written_is_durable_before_it_counts(tmp_path: Path) -> None:
    """P1: the next process finds it in the memory of the machine, which a power cut empties."""
    disk, workers, body = CrashingDisk(random.Random(1)), ThreadWorkers("disk", 1), Body(len(BODY), checksum(BODY))
    killed, bodies, later = (Bodies(tmp_path, disk, ThreadPoolExecutor(1)) for _ in range(3))
    assert killed.write(body, BODY)
    machine = Machine(bodies)
    machine.look_for({"k": body})
    await Copies(machine, bodies, workers, {}, None, None, "")._find_all([("k", body)])  # type: ignore[arg-type]
    assert machine.unseen == {}
    disk.lose_unsynced()
    assert later.has(body)
    workers.close()


async def test_a_large_body_needs_a_second_site(tmp_path: Path) -> None:
    """P1: what only this site has on its disk is not told to be put aside: the site may burn in the next moment."""
    workers, bodies = ThreadWorkers("disk", 1), Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    channel: aio.Channel = aio_channel(f"127.0.0.1:{free_ports(1)[0]}", None)
    copies = Copies(Machine(bodies), bodies, workers, {"store-2": SitesStub(channel)}, None, None, "")  # type: ignore[arg-type]

    async def pieces():  # type: ignore[no-untyped-def]
        yield BODY

    with pytest.raises(StoreUnavailable, match="no other site took a copy of the body, and two must have it"):
        await copies.put_aside(pieces(), len(BODY))
    await channel.close()
    workers.close()
    bodies.close()


async def test_a_store_that_counts_as_lost_is_not_asked(tmp_path: Path) -> None:
    """What only that one has cannot be read: so a proof finds what its loss would take."""
    workers = ThreadWorkers("disk", 1)
    here, there = (Bodies(tmp_path / name, Disk(), ThreadPoolExecutor(1)) for name in ("1", "2"))
    other = Copies(Machine(there), there, workers, {}, None, None, "")  # type: ignore[arg-type]

    async def pieces():  # type: ignore[no-untyped-def]
        yield BODY

    body = await other.keep(file_name(1, "0" * 16), pieces())
    server = aio.server()
    add_SitesServicer_to_server(Sites(None, other), server)  # type: ignore[arg-type]
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    channel: aio.Channel = aio_channel(f"127.0.0.1:{port}", None)
    copies = Copies(Machine(here), here, workers, {"store-2": SitesStub(channel)}, None, None, "")  # type: ignore[arg-type]
    assert await copies.piece("k", body, 0) == BODY
    with pytest.raises(StoreUnavailable):
        await copies.piece("k", body, 0, without="store-2")
    await channel.close()
    await server.stop(0)
    workers.close()
    here.close()
    there.close()


@pytest.mark.parametrize("answers", [True, False])
async def test_who_cannot_be_asked_has_lost_nothing(tmp_path: Path, answers: bool) -> None:
    """Without store-2 the body may be at store-3. Only where that one says that it lacks it, it would be lost."""
    workers = ThreadWorkers("disk", 1)
    here, third = (Bodies(tmp_path / name, Disk(), ThreadPoolExecutor(1)) for name in ("1", "3"))
    named = encode(Name("k", file_name(1, "0" * 16), len(BODY), checksum(BODY)))
    machines = [Machine(bodies) for bodies in (here, third)]
    for machine in machines:
        machine.apply(2, named)
    body = machines[0].names.find("k")
    assert body is not None
    server = aio.server()
    add_SitesServicer_to_server(Sites(None, Copies(machines[1], third, workers, {}, None, None, "")), server)  # type: ignore[arg-type]
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    channel: aio.Channel = aio_channel(f"127.0.0.1:{port if answers else free_ports(1)[0]}", None)
    copies = Copies(machines[0], here, workers, {"store-3": SitesStub(channel)}, None, None, "")  # type: ignore[arg-type]
    with pytest.raises(NotFound if answers else StoreUnavailable):
        await copies.piece("k", body, 0, without="store-2")
    await channel.close()
    await server.stop(0)
    workers.close()
    here.close()
    third.close()


class CountingDisk(Disk):
    """Knows how much each sync had to write."""

    def __init__(self) -> None:
        self.synced_bytes: list[int] = []
        self.synced_folders: list[Path] = []
        self._unsynced_bytes = self.drops = 0

    def drop_from_cache(self, descriptor: int) -> None:
        """Count it, unless it is too early: Linux drops only what was synced."""
        self.drops += not self._unsynced_bytes
        super().drop_from_cache(descriptor)

    def sync_folder(self, folder: Path) -> None:
        """Note it."""
        self.synced_folders.append(folder)
        super().sync_folder(folder)

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        """Count it."""
        self._unsynced_bytes += len(data)
        super().write(descriptor, data, offset)

    def sync(self, descriptor: int) -> None:
        """Note what was counted."""
        self.synced_bytes.append(self._unsynced_bytes)
        self._unsynced_bytes = 0
        super().sync(descriptor)


def test_the_folder_is_synced_for_each_name_that_may_be_new_and_for_no_other(tmp_path: Path) -> None:
    """P1: a segment whose name is not durable goes in a power cut. The process before may have left such a one."""
    disk, synced = CountingDisk(), []
    (tmp_path / "00000000").touch()
    bodies = Bodies(tmp_path, disk, ThreadPoolExecutor(1))
    bodies.sync().result()
    for at in (0, BLOCK_BYTES, SEGMENT_BYTES, SEGMENT_BYTES + BLOCK_BYTES):
        disk.synced_folders.clear()
        assert bodies.write(Body(1_000, checksum(BODY[:1_000]), at), BODY[:1_000])
        bodies.sync().result()
        synced.append(disk.synced_folders == [tmp_path])
    assert synced == [True, False, True, False]
    bodies.close()


def test_small_bodies_are_synced_by_the_blocks_that_they_take(tmp_path: Path) -> None:
    """The disk writes 4 KiB for each of them, and a sync of the log waits for all of that."""
    disk, count = CountingDisk(), SYNC_BYTES // BLOCK_BYTES + 1
    writer = ThreadPoolExecutor(1)
    bodies = Bodies(tmp_path, disk, writer)
    for number in range(count):
        assert bodies.write(Body(1_000, checksum(BODY[:1_000]), number * BLOCK_BYTES), BODY[:1_000])
    writer.shutdown()
    assert disk.synced_bytes == [count * 1_000]


async def test_a_copy_in_the_background_gives_the_disk_one_piece_at_a_time(tmp_path: Path) -> None:
    """Appends wait for a sync of the log, and that waits for whatever the disk is writing. A put takes one sync."""
    workers, disks = ThreadWorkers("disk", 1), (CountingDisk(), CountingDisk())
    here, there = (Bodies(tmp_path / str(n), disk, ThreadPoolExecutor(1)) for n, disk in enumerate(disks))
    other = Copies(Machine(there), there, workers, {}, None, None, "")  # type: ignore[arg-type]

    async def pieces():  # type: ignore[no-untyped-def]
        for _ in range(3):
            yield bytes(PIECE_BYTES)

    body = await other.keep(file_name(1, "0" * 16), pieces())
    server = aio.server()
    add_SitesServicer_to_server(Sites(None, other), server)  # type: ignore[arg-type]
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    machine = Machine(here)
    machine.look_for({"k": body})
    async with aio_channel(f"127.0.0.1:{port}", None) as channel:
        await Copies(machine, here, workers, {"store-2": SitesStub(channel)}, None, None, "")._find_all([("k", body)])  # type: ignore[arg-type]
    assert here.has(body)
    assert [max(disk.synced_bytes) for disk in disks] == [PIECE_BYTES, body.size]
    assert [disk.drops for disk in disks] == [body.pieces, 0], "what was just put may be read soon"
    await server.stop(0)
    workers.close()
    here.close()
    there.close()


class HeldDisk(Disk):
    """Writes a little later than it is told to."""

    def __init__(self) -> None:
        self.writes, self.go_on = threading.Event(), threading.Event()

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        """Wait for `go_on`."""
        self.writes.set()
        assert self.go_on.wait(20)
        super().write(descriptor, data, offset)


async def test_a_put_that_breaks_off_writes_into_no_other_file(tmp_path: Path) -> None:
    """P1: its worker goes on for a moment, and the next file that is opened may get the same descriptor."""
    disk, workers = HeldDisk(), ThreadWorkers("disk", 1)
    bodies = Bodies(tmp_path, disk, ThreadPoolExecutor(1))
    copies = Copies(Machine(bodies), bodies, workers, {}, None, None, "")  # type: ignore[arg-type]

    async def pieces():  # type: ignore[no-untyped-def]
        yield BODY

    put = asyncio.create_task(copies.keep(file_name(1, "0" * 16), pieces()))
    assert await asyncio.to_thread(disk.writes.wait, 20)
    put.cancel()
    await asyncio.wait([put])
    bodies.sync().result(10)  # it holds up no sync: without those the log is never cut
    others = [os.open(tmp_path / f"other-{n}", os.O_RDWR | os.O_CREAT) for n in range(9)]
    disk.go_on.set()
    workers.close()
    bodies.close()
    assert [os.fstat(other).st_size for other in others] == [0] * 9
    assert not list((tmp_path / "large").iterdir())
    for other in others:
        os.close(other)


def test_a_large_body_may_be_under_way_for_as_long_as_its_deadlines_say() -> None:
    """What was begun before the last sweep but one gets no name: 256 MiB must not be refused for that each time."""
    size = 256 << 20
    assert 2 * size / BYTES_A_SECOND_MIN < SITES_S_MAX < SWEEP_S - TIMEOUT_S - DEADLINE_S


def test_a_file_that_cannot_be_read_is_a_body_that_is_not_here(tmp_path: Path) -> None:
    """P1: one damaged inode must not end the process, again after each start: the body is copied from another site."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    for path in (tmp_path / "00000000", tmp_path / "large" / file_name(1, "0" * 16)):
        path.symlink_to(path)
    bodies_there = (Body(5_120, checksum(BODY)), Body(5_120, checksum(BODY), file=file_name(1, "0" * 16)))
    assert [(bodies.has(body), bodies.read(body)) for body in bodies_there] == [(False, None)] * 2
    assert not any(bodies.lacks(body, 0) for body in bodies_there), "it may be there"
    bodies.close()


def test_foreign_files_in_the_folder_are_left_alone(tmp_path: Path) -> None:
    """What a file system or a person puts there (.nfs0001, lost+found) must end neither a sweep nor a snapshot."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    for folder in (tmp_path, tmp_path / "large"):
        (folder / ".nfs0001").touch()
    assert bodies.files() == []
    list(Machine(bodies).snapshot())
    bodies.close()
    assert (tmp_path / ".nfs0001").exists()


def test_a_witness_forgets_what_is_deleted_while_a_site_is_away(tmp_path: Path) -> None:
    """Lanes come and go all day, and the machine of a witness is small. A name that comes again is kept anew."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    machine = Machine(bodies, is_witness=True)
    for revision, command in enumerate([Create("again", BODY), Create("gone", BODY), Create("stays", BODY)], 2):
        machine.apply(revision, encode(command))
    machine.apply(5, encode(Delete(["again", "gone"])))
    machine.apply(6, encode(Create("again", BODY)))
    assert list(machine.for_a_time) == ["stays", "again"]
    machine.both_have(5)
    bodies.sync().result()
    assert {key: bodies.read(body) for key, body in machine.names.bodies()} == {"stays": None, "again": BODY}
    bodies.close()

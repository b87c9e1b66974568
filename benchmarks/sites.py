"""Three sites that share nothing, at several distances: what an append costs, and how soon a lost site is over.

    .venv/bin/python -m benchmarks.sites                  0, 5 and 20 ms between sites, there and back
    .venv/bin/python -m benchmarks.sites --only calls     what a call between two stores costs, with gRPC and without
    .venv/bin/python -m benchmarks.sites --sync-ms 1      as on a disk whose syncs take so much longer (needs `cc`)

Appends are of 1 KB to a lane. A directory on the same disk takes turns with the stores, so that all meet the same
machine. So do two processes that only write, sync and answer: less than they take is not possible here. The lost site
has the leaders of metasrv and of the stores, and loses its disk. What passes between frontends and datanodes is not
delayed. All sites are on one disk here.
"""

import argparse
import asyncio
import itertools
import os
import secrets
import struct
import subprocess
import sys
import time
import urllib.request
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import uvloop
from rich.console import Console

from benchmarks.folders import fresh_folder
from benchmarks.local_cluster import cpu_s, sites_apart, three_stores
from benchmarks.two_syncs import two_syncs
from groundwork.core.ids import Lane
from groundwork.core.ports import ObjectStore
from groundwork.lanes.objects import ObjectsLog
from groundwork.lanes.places import SITES_LIMITS
from groundwork.objects.directory import DirectoryStore
from groundwork.objects.sites import SitesStore
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.rpc import aio_channel, aio_server
from groundwork.runtime.workers import ThreadWorkers
from metactl.drill.demo import Drill, Options
from tests.authority import Authority
from tests.disasters import processes

ENTRY, SMALL = bytes(1_000), bytes(300)
CALLERS, ROUNDS = 32, 4
LENGTH = struct.Struct("<I")
console = Console(highlight=False)


def row(what: str, laps: Sequence[float], took_s: float, also: str = "") -> None:
    """One line of figures."""
    p50, p99 = percentiles(laps)
    rate = len(laps) / took_s
    console.print(f"{what:<44} p50 {p50:7.2f} ms  p99 {p99:7.2f} ms  {rate:7,.0f} /s{also}", soft_wrap=True)


def percentiles(laps: Sequence[float]) -> tuple[float, float]:
    """The middle one and the 99th of 100, in ms."""
    ordered = sorted(laps)
    return ordered[len(ordered) // 2] * 1_000, ordered[int(len(ordered) * 0.99)] * 1_000


async def repeated(call: Callable[[], Awaitable[Any]], callers: int, seconds: float) -> tuple[list[float], float]:
    """How long each call took, and all of them."""
    laps: list[float] = []
    began = time.perf_counter()

    async def caller() -> None:
        while (at := time.perf_counter()) < began + seconds:
            await call()
            laps.append(time.perf_counter() - at)

    await asyncio.gather(*(caller() for _ in range(callers)))
    return laps, time.perf_counter() - began


async def lane_appends(
    store: ObjectStore, workers: ThreadWorkers, writers: int, seconds: float
) -> tuple[list[float], float]:
    """How long each append to a new lane took, and all of them."""
    lane = Lane(f"bench-{writers}", secrets.randbits(40), 0)
    limits = SITES_LIMITS if isinstance(store, SitesStore) else None  # as a datanode has them
    writer = await ObjectsLog(store, SystemClock(), workers, limits).open_writer(lane, lambda position, entries: None)
    writer.admit()
    found = await repeated(lambda: writer.append(ENTRY), writers, seconds)
    await writer.close()
    return found


async def appends(stores: Mapping[str, ObjectStore], workers: ThreadWorkers, seconds: float) -> None:
    """One writer, so one object at a time; then many, whose entries travel together. The first store is the base."""
    for writers in (1, CALLERS):
        laps, took_s = defaultdict[str, list[float]](list), defaultdict[str, float](float)
        for _ in range(ROUNDS):
            for what, store in stores.items():
                some, for_s = await lane_appends(store, workers, writers, seconds / ROUNDS)
                laps[what] += some
                took_s[what] += for_s
        base = percentiles(laps[next(iter(stores))])
        for what, of_store in laps.items():
            ratios = [mine / theirs for mine, theirs in zip(percentiles(of_store), base, strict=True)]
            also = f"  {ratios[0]:.1f} and {ratios[1]:.1f} times the directory" if ratios != [1, 1] else ""
            row(f"{what}, {writers} at once", of_store, took_s[what], also)


async def objects(
    what: str, store: ObjectStore, seconds: float, used_s: Callable[[], float], syncs: Callable[[], int]
) -> None:
    """Small objects, each of them a command of the stores' log, and nothing else."""
    numbers = itertools.count()
    for callers in (1, CALLERS):
        began_s, synced = used_s(), syncs()
        laps, took_s = await repeated(lambda: store.create(f"{what}/{next(numbers)}", SMALL), callers, seconds)
        used_us, each = (used_s() - began_s) / len(laps) * 1e6, (syncs() - synced) / len(laps)
        also = f"  {used_us:5.0f} µs in the stores, {each:.2f} syncs of the leader's log"
        row(f"{len(SMALL)} bytes, {what}, {callers} at once", laps, took_s, also)


async def measure_appends(folder: Path, between_ms: float, seconds: float, with_tls: bool) -> None:
    """On three stores, as a datanode in the leader's site has it, and as one in another site."""
    workers = ThreadWorkers("bench", 4)
    authority = Authority(folder / "pki") if with_tls else None
    tls = authority.issue("dn-1") if authority else None
    with three_stores(folder, between_ms, authority) as (cluster, addresses):
        members = cluster.layout.members

        def used_s() -> float:
            return sum(cpu_s(cluster, member.name) for member in members)

        def syncs() -> int:
            with urllib.request.urlopen(f"http://{members[0].http}/metrics") as page:
                told = dict(line.rsplit(" ", 1) for line in page.read().decode().splitlines() if line[0] != "#")
            return int(float(told["metasrv_raft_sync_seconds_count"]))

        console.print(f"\n[b]{between_ms:g} ms between sites[/b]")
        stores: dict[str, ObjectStore] = {
            "a directory": DirectoryStore(folder / "directory", workers),
            "the site that leads": SitesStore([addresses[0]], tls),
            "another site": SitesStore([addresses[1]], tls),
        }
        async with two_syncs(folder) as least:  # a lane is written with create() alone
            also: dict[str, Any] = {"two processes that only sync": least}
            await appends({**stores, **also}, workers, seconds)
        for what in list(stores)[1:]:
            await objects(what.replace(" ", "-"), stores[what], seconds, used_s, syncs)
    workers.close()


def lose_a_site(between_ms: float, regions: int) -> None:
    """The drill of `metactl demo`, at that distance."""
    drill = Drill(Options(regions=regions, rows_max=5_000, stores="sites"), Console(quiet=True))
    with sites_apart(drill.cluster.layout, between_ms) as layout:
        drill.cluster.layout = layout
        found = drill.run()
    console.print(
        f"{between_ms:g} ms between sites, a site is lost with its store: {found.regions} regions take writes again "
        f"after {found.rto_ms_p50:,.0f} ms (p50), {found.rto_ms_max:,.0f} ms (max), {found.lease_ms:,} ms of it the "
        f"lease; {found.acked:,} rows acknowledged, {found.lost} lost, {found.wrong} wrong",
        soft_wrap=True,
    )
    console.print(
        "  until the end of",
        ", ".join(f"{phase} {ms:,.0f} ms" for phase, ms in found.phases_ms.items()),
        soft_wrap=True,
    )


# ---------------------------------------------------------------- what a call between two stores costs


async def measure_calls(seconds: float) -> None:
    """The same request and answer over gRPC, as the stores have it, and over a plain stream with lengths before them.

    Both ends are in this process: so its processor time is that of both.
    """
    for size in (300, 64 << 10):
        request = pb.ProposeRequest(command=bytes(size), cluster_id="0" * 32)
        async with _served() as address, aio_channel(address, None) as channel:
            ask = channel.unary_unary("/Bench/Ask", pb.ProposeRequest.SerializeToString, pb.ProposeReply.FromString)
            await _timed(f"gRPC, {size:,} bytes", lambda: ask(request), seconds)  # noqa: B023  # awaited here
        plain = await _Plain.connected()
        await _timed(f"a plain stream, {size:,} bytes", lambda: plain.ask(request), seconds)  # noqa: B023  # awaited here
        plain.close()


async def _timed(what: str, ask: Callable[[], Awaitable[Any]], seconds: float) -> None:
    for callers in (1, CALLERS):
        began = time.process_time()
        laps, took_s = await repeated(ask, callers, seconds)
        used_us = (time.process_time() - began) / len(laps) * 1e6
        row(f"{what}, {callers} at once", laps, took_s, f"  {used_us:5.0f} µs of processor time a call")


@asynccontextmanager
async def _served() -> AsyncIterator[str]:
    async def answer(_request: pb.ProposeRequest, _context: Any) -> pb.ProposeReply:
        return pb.ProposeReply(leads=True)

    server = aio_server()
    handler = grpc.unary_unary_rpc_method_handler(
        answer, pb.ProposeRequest.FromString, pb.ProposeReply.SerializeToString
    )
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Bench", {"Ask": handler})])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    yield f"127.0.0.1:{port}"
    await server.stop(None)


class _Plain:
    """Requests and answers with their lengths before them, in order, on one connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, server: asyncio.Server) -> None:
        self._reader, self._writer, self._server = reader, writer, server
        self._waiting: list[asyncio.Future[pb.ProposeReply]] = []
        self._reading = asyncio.create_task(self._read())

    @classmethod
    async def connected(cls) -> "_Plain":
        """To a server of its own."""
        server = await asyncio.start_server(cls._answer, "127.0.0.1", 0)
        return cls(*await asyncio.open_connection(*server.sockets[0].getsockname()), server)

    @staticmethod
    async def _answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                pb.ProposeRequest.FromString(await _frame(reader))
                _write(writer, pb.ProposeReply(leads=True).SerializeToString())
        except asyncio.IncompleteReadError:
            writer.close()

    async def _read(self) -> None:
        while True:
            reply = pb.ProposeReply.FromString(await _frame(self._reader))
            self._waiting.pop(0).set_result(reply)

    async def ask(self, request: pb.ProposeRequest) -> pb.ProposeReply:
        """One request, and its answer."""
        answered: asyncio.Future[pb.ProposeReply] = asyncio.get_running_loop().create_future()
        self._waiting.append(answered)
        _write(self._writer, request.SerializeToString())
        return await answered

    def close(self) -> None:
        """Hang up."""
        self._reading.cancel()
        self._writer.close()
        self._server.close()


async def _frame(reader: asyncio.StreamReader) -> bytes:
    (size,) = LENGTH.unpack(await reader.readexactly(LENGTH.size))
    return await reader.readexactly(size)


def _write(writer: asyncio.StreamWriter, body: bytes) -> None:
    writer.write(LENGTH.pack(len(body)) + body)


# ---------------------------------------------------------------- all of it


def again_with_slower_syncs(folder: Path, sync_ms: float) -> int:
    """Run this command once more, and return its exit code. Each sync waits first, in all of its processes."""
    library = processes.built(Path(processes.__file__).with_name("disk.c"), folder)
    slower = {"LD_PRELOAD": library, "DISK_IS_SLOW": library, "DISK_SLOWER_US": str(round(1_000 * sync_ms))}
    console.print(f"Each sync takes {sync_ms:g} ms longer than on this disk.")
    return subprocess.call([sys.executable, *sys.orig_argv[1:], "--sync-ms=0"], env=os.environ | slower)


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--only", choices=("appends", "loss", "calls"))
    options.add_argument("--between-ms", type=float, nargs="+", default=[0, 5, 20])
    options.add_argument("--seconds", type=float, default=3)
    options.add_argument("--regions", type=int, default=100)
    options.add_argument("--tls", action="store_true", help="appends with mutual TLS, as real sites have it")
    options.add_argument("--sync-ms", type=float, default=0, help="so much longer each sync takes, the directory's too")
    given = options.parse_args()
    with fresh_folder() as folder:
        if given.sync_ms > 0:
            sys.exit(again_with_slower_syncs(folder, given.sync_ms))
        for number, between_ms in enumerate(given.between_ms if given.only != "calls" else ()):
            if given.only != "loss":
                uvloop.run(measure_appends(folder / f"{number}", between_ms, given.seconds, given.tls))
            if given.only != "appends":
                lose_a_site(between_ms, given.regions)
    if given.only == "calls":
        uvloop.run(measure_calls(given.seconds))


if __name__ == "__main__":
    main()

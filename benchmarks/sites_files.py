"""Three sites that share nothing: what large bodies cost, and what writers feel while a lost site is filled again.

    .venv/bin/python -m benchmarks.sites_files                  at 0 ms between sites
    .venv/bin/python -m benchmarks.sites_files --between-ms 20  there and back
    .venv/bin/python -m benchmarks.sites_files --only reads     parts of a file as queries read them, with mutual TLS
    .venv/bin/python -m benchmarks.sites_files --only small     how soon a new disk has many small objects

A directory on the same disk takes turns with the stores. All sites are on one disk here, and share its speed. For the
second part, site 3 loses its disk and is filled again while somebody appends 1 KB to a lane in each other site.
"""

import argparse
import asyncio
import itertools
import secrets
import shutil
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

import uvloop

from benchmarks.folders import fresh_folder
from benchmarks.local_cluster import cpu_s, three_stores
from benchmarks.sites import console, lane_appends, percentiles, repeated, row
from groundwork.core.ports import ObjectStore
from groundwork.objects.directory import DirectoryStore
from groundwork.objects.sites import SitesStore
from groundwork.runtime.free_memory import keep_free_memory
from groundwork.runtime.workers import ThreadWorkers
from metactl.drill.waiting import until
from metactl.local.cluster import Cluster
from metactl.stores import statuses
from tests.authority import Authority

SIZES = ((1, 4), (8, 2), (32, 2))  # MiB, and how many at once
PARTS = ((64, 1), (64, 8), (1_024, 8), (8_192, 2))  # KiB, and how many at once
ROUNDS = 3
FILE_MIB = 8
WRITERS, SMALL_WRITERS = (1, 32), 128
LOST, FILLED_S_MAX = "store-3", 600.0
Laps = dict[tuple[str, int], list[float]]


class Written:
    """What went into one store."""

    def __init__(self) -> None:
        self.mb = self.took_s = self.used_s = 0.0

    async def add(
        self, store: ObjectStore, body: bytes, callers: int, seconds: float, used_s: Callable[[], float]
    ) -> None:
        """Put this body again and again, then give the room back."""
        folder, numbers, before_s = secrets.token_hex(8), itertools.count(), used_s()
        laps, took_s = await repeated(lambda: store.create(f"{folder}/{next(numbers)}", body), callers, seconds)
        self.mb += len(laps) * len(body) / 1e6
        self.took_s += took_s
        self.used_s += used_s() - before_s
        await store.delete([f"{folder}/{number}" for number in range(len(laps))])


def used_by(cluster: Cluster) -> float:
    """Seconds of processor time, in this process and in all stores. What makes the distance does not count."""
    links = (one.ident for one in threading.enumerate() if one.name == "links" and one.ident)
    own_s = time.process_time() - sum(time.clock_gettime(time.pthread_getcpuclockid(one)) for one in links)
    return own_s + sum(cpu_s(cluster, member.name) for member in cluster.layout.members)


async def large_bodies(stores: Mapping[str, ObjectStore], cluster: Cluster, given: argparse.Namespace) -> None:
    """MB/s of each, and the processor time of this process and of all stores. The first one is the base."""

    for mib, callers in SIZES:
        body, found = secrets.token_bytes(mib << 20), {what: Written() for what in stores}
        for _ in range(ROUNDS):
            for what, store in stores.items():
                await found[what].add(store, body, callers, given.seconds / ROUNDS, partial(used_by, cluster))
        base = next(iter(found.values()))
        for what, one in found.items():
            rate = one.mb / one.took_s
            beside = f", {rate * base.took_s / base.mb:.2f} times the directory" if one is not base else ""
            cost = f", {one.used_s / one.mb * 1_000:.1f} ms of processor time a MB"
            if one is not base:
                cost += f", {one.used_s / one.mb * base.mb / base.used_s:.1f} times the directory"
            console.print(f"{mib} MiB, {callers} at once, {what}: {rate:,.0f} MB/s{beside}{cost}", soft_wrap=True)


def lose_disk(cluster: Cluster) -> None:
    """Site 3 starts again with an empty one."""
    cluster.kill([LOST])
    shutil.rmtree(cluster.layout.folder / LOST)
    (cluster.layout.folder / LOST).mkdir()
    cluster.spawn(LOST)


async def refill(
    cluster: Cluster,
    addresses: list[str],
    authority: Authority | None,
    workers: ThreadWorkers,
    given: argparse.Namespace,
) -> None:
    """Appends while all is well, while site 3 copies everything, and once more when it has it."""
    tls, operator = (authority.issue("dn-2"), authority.issue("operator", "operator")) if authority else (None, None)
    here, body = SitesStore([addresses[0]], tls), secrets.token_bytes(FILE_MIB << 20)
    for number in range(given.megabytes // FILE_MIB):
        await here.create(f"files/{number}", body)
    await here.close()

    async def measure(found: Laps) -> None:
        for what, address in zip(("the site that leads", "another site"), addresses, strict=False):
            store = SitesStore([address], tls)  # a new one: this loop stands still while processes start
            for count in WRITERS:
                found[what, count] += (await lane_appends(store, workers, count, given.seconds))[0]
            await store.close()

    def has_everything() -> bool:
        reply = statuses(addresses, operator)[addresses[2]]
        return reply is not None and not reply.lacking

    async def filled() -> None:
        await asyncio.to_thread(until, f"{LOST} has everything", has_everything, deadline_s=FILLED_S_MAX)

    calm: Laps = defaultdict(list)
    busy: Laps = defaultdict(list)
    await filled()
    await measure(calm)
    lose_disk(cluster)
    cluster.wait_ready([LOST])
    began_s = time.perf_counter()
    await measure(busy)
    if await asyncio.to_thread(has_everything):
        console.print("the site had everything before the appends ended: give more --megabytes, or fewer --seconds")
    await filled()
    took_s = time.perf_counter() - began_s
    await measure(calm)
    console.print(f"{given.megabytes:,} MiB were copied to a site in {took_s:.0f} s; appends of 1 KB meanwhile, beside")
    console.print("the same before and after:")
    for (what, count), laps in busy.items():
        ratios = [mine / theirs for mine, theirs in zip(percentiles(laps), percentiles(calm[what, count]), strict=True)]
        row(f"  {what}, {count} at once", laps, given.seconds, f"  {ratios[0]:.1f} and {ratios[1]:.1f} times as long")


async def measure(folder: Path, given: argparse.Namespace) -> None:
    workers = ThreadWorkers("bench", 4)
    authority = Authority(folder / "pki") if given.tls else None
    tls = authority.issue("dn-1") if authority else None
    with three_stores(folder, given.between_ms, authority) as (cluster, addresses):
        stores: dict[str, ObjectStore] = {
            "a directory": DirectoryStore(folder / "directory", workers),
            "the site that leads": SitesStore([addresses[0]], tls),
            "another site": SitesStore([addresses[1]], tls),
        }
        if given.only != "refill":
            await large_bodies(stores, cluster, given)
        if given.only != "large":
            await refill(cluster, addresses, authority, workers, given)
    workers.close()


async def measure_reads(folder: Path, given: argparse.Namespace) -> None:
    """With certificates, as real sites have them. The reader is in a site that does not lead."""
    keep_free_memory()  # as a datanode does
    workers, authority = ThreadWorkers("bench", 4), Authority(folder / "pki")
    with three_stores(folder, given.between_ms, authority) as (cluster, addresses):
        stores: dict[str, ObjectStore] = {
            "a directory": DirectoryStore(folder / "directory", workers),
            "the stores": SitesStore([addresses[1]], authority.issue("dn-1")),
        }
        for store in stores.values():
            await store.create("file", secrets.token_bytes(FILE_MIB << 20))
        for (kib, callers), (what, store) in itertools.product(PARTS, stores.items()):
            before_s = used_by(cluster)
            laps, took_s = await repeated(partial(store.get_part, "file", 0, kib << 10), callers, given.seconds)
            cost = f"  {(used_by(cluster) - before_s) / len(laps) * 1_000:.2f} ms of processor time"
            row(f"{kib:,} KiB, {callers} at once, {what}", laps, took_s, cost)
    workers.close()


async def measure_small(folder: Path, given: argparse.Namespace) -> None:
    """Nobody writes meanwhile. The time includes the start of the store, and what the log still brings."""
    authority = Authority(folder / "pki") if given.tls else None
    tls, operator = (authority.issue("dn-1"), authority.issue("operator", "operator")) if authority else (None, None)
    with three_stores(folder, given.between_ms, authority) as (cluster, addresses):
        store, numbers = SitesStore([addresses[0]], tls), iter(range(given.objects))

        async def write() -> None:
            for number in numbers:
                await store.create(f"small/{number}", secrets.token_bytes(given.object_bytes))

        def has_everything() -> bool:
            reply = statuses(addresses[2:], operator)[addresses[2]]
            return reply is not None and reply.objects >= given.objects and not reply.lacking

        await asyncio.gather(*(write() for _ in range(SMALL_WRITERS)))
        await store.close()
        lose_disk(cluster)
        began_s = time.perf_counter()
        await asyncio.to_thread(until, f"{LOST} has everything", has_everything, deadline_s=FILLED_S_MAX)
        took_s, used_s = time.perf_counter() - began_s, cpu_s(cluster, LOST)
    console.print(
        f"a new disk had {given.objects:,} objects of {given.object_bytes:,} bytes after {took_s:.1f} s, "
        f"{given.objects / took_s:,.0f} a second; its store used {used_s:.1f} s of processor time",
        soft_wrap=True,
    )


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--only", choices=("large", "refill", "reads", "small"))
    options.add_argument("--between-ms", type=float, default=0)
    options.add_argument("--seconds", type=float, default=4)
    options.add_argument("--megabytes", type=int, default=800, help="that are copied")
    options.add_argument("--objects", type=int, default=50_000, help="that are copied with --only small")
    options.add_argument("--object-bytes", type=int, default=2_000, help="the size of each of those")
    options.add_argument("--tls", action="store_true", help="mutual TLS for large bodies and the refill, too")
    given = options.parse_args()
    with fresh_folder() as folder:
        uvloop.run({"reads": measure_reads, "small": measure_small}.get(given.only, measure)(folder, given))


if __name__ == "__main__":
    main()

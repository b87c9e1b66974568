"""How long regions take to serve again after a crash, and how that grows with their number.

    .venv/bin/python -m benchmarks.open_regions [--megabytes 100] [--rows-per-entry 100] [--regions 100 1000]
    ... --sites                 from the stores of three sites, as a datanode beside the one that leads
    ... --sites 2               the same, as a datanode in another site
    ... --fields 200            of a wide table: each manifest has its schema
    ... --latency-ms 20         from a real S3 server, with so much more for each request (make services)
    ... --ahead                 after reading ahead, as a datanode does while the lease of the lost one runs out
    ... --busy 2                beside so many other processes that compute all the time

For each number of regions: one datanode writes so many megabytes without a flush and is gone; a second one opens all
of its regions from the same store, in one order. Printed beside it: a plain read of the lane's bytes.
"""

import argparse
import contextlib
import gc
import sys
import time
from typing import Any

import numpy as np
import pyarrow as pa
import structlog
import uvloop

from benchmarks.folders import fresh_folder
from benchmarks.local_cluster import three_stores
from datanode_agent.engine.engine import Engine, EngineConfig
from groundwork.core.arrow import arrow_schema
from groundwork.core.heartbeat import Expected
from groundwork.core.ids import Lane, region_id
from groundwork.core.orders import Order, OrderKind, Orders
from groundwork.core.reports import Report, Serving
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.lanes.objects import ObjectsLog
from groundwork.objects import open_object_store
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import ObjectStoreConfig
from groundwork.runtime.free_memory import keep_free_memory
from groundwork.runtime.workers import ThreadWorkers, take_short_turns
from tests.programs import running
from tests.services.s3 import s3_bucket

TABLE = 1
LOST = Lane("a", 1, 0)
AHEAD_MS = 2_000  # of a lease of 3 s: the first heartbeat has to be missed


class Always:
    """A lease that never ends."""

    def valid(self) -> bool:
        return True


def schema_with(fields: int) -> Schema:
    key = Column("host", "string", ColumnRole.TAG), Column("ts", "timestamp_ns", ColumnRole.TIME)
    return Schema(1, (*key, *(Column(f"f{n}", "float64", ColumnRole.FIELD) for n in range(fields))))


def orders(schema: Schema, regions: list[int], epoch: int, *over: Lane) -> Orders:
    opening = tuple(Order(region, TABLE, OrderKind.OPEN, epoch, over=over) for region in regions)
    return Orders(epoch, opening, tables=(Table(TABLE, "cpu", schema, partitions=len(regions)),))


def batch(schema: Schema, rows: int, seed: int) -> bytes:
    rng = np.random.default_rng(seed)
    columns: list[pa.Array[Any]] = [
        pa.array([f"host-{n % 20}" for n in range(rows)]),
        pa.array(np.arange(rows, dtype=np.int64) + seed * rows, type=pa.timestamp("ns")),
        *(pa.array(rng.random(rows)) for _ in schema.columns[2:]),
    ]
    return pa.RecordBatch.from_arrays(columns, schema=arrow_schema(schema)).serialize().to_pybytes()


class Bench:
    """One store, and engines over it."""

    def __init__(self, place: ObjectStoreConfig) -> None:
        self.clock = SystemClock()
        self.workers = ThreadWorkers("bench", 4)
        self.syncs = ThreadWorkers("store", 32)  # syncs wait for the disk, and share its journal commits
        self.place = place
        self.reports: list[Serving] = []

    def engine(self, name: str) -> Engine:
        config = EngineConfig(flush_bytes=1 << 40, replay_objective_ms=1e9, settle_ms=1e9).on(self.place)
        store = open_object_store(self.place, self.syncs)  # it knows nothing of what the one before it has seen
        logs = ObjectsLog(store, self.clock, self.workers)
        return Engine(
            node_id=name, store=store, logs=logs, clock=self.clock, workers=self.workers, config=config,
            lease=Always(), report=self.note,
        )  # fmt: skip

    def note(self, report: Report) -> None:
        if isinstance(report, Serving):
            self.reports.append(report)

    async def serving(self, count: int) -> None:
        while len(self.reports) < count:
            await self.clock.sleep(5)


async def crash(bench: Bench, schema: Schema, regions: list[int], size: int, rows: int) -> int:
    """A datanode writes so many bytes and is gone; how many entries these were."""
    a = bench.engine("a")
    await a.start(1, 1)
    a.admit([0])
    a.apply(orders(schema, regions, 10))
    await bench.serving(len(regions))
    bodies = [batch(schema, rows, seed) for seed in range(16)]
    writes = size // len(bodies[0])
    for first in range(0, writes, 256):
        group = [
            pb.RegionWrite(
                region_id=regions[n % len(regions)], epoch=10, schema_version=1, rows=rows, batch=bodies[n % 16]
            )
            for n in range(first, min(writes, first + 256))
        ]
        outcomes = await a.write(group, 60_000)
        assert all(o.outcome == pb.DONE for o in outcomes), outcomes[0]
    await a.abandon()
    return writes


async def plain_read(bench: Bench) -> tuple[int, float]:
    """The bytes of the lost lane, and in how many ms the store gives them, one object after the other."""
    store = open_object_store(bench.place, bench.syncs)
    keys = [key for key in await store.list(f"lanes/{LOST}/") if key.rpartition("/")[2].isdecimal()]
    began = bench.clock.now_ms()
    return sum([len(await store.get(key)) for key in keys]), bench.clock.now_ms() - began


async def run(count: int, given: argparse.Namespace, place: ObjectStoreConfig) -> float:
    bench, schema = Bench(place), schema_with(given.fields)
    regions = [region_id(TABLE, n) for n in range(count)]
    writes = await crash(bench, schema, regions, given.megabytes * 1_000_000, given.rows_per_entry)
    read, read_ms = await plain_read(bench)
    b = bench.engine("b")
    await b.start(2, 1)
    b.admit([0])
    if given.ahead:
        b.read_ahead([Expected(LOST, tuple(regions))])
        await bench.clock.sleep(AHEAD_MS)
    bench.reports.clear()
    began, cpu_s = bench.clock.now_ms(), time.process_time()
    b.apply(orders(schema, regions, 20, LOST))
    await bench.serving(count)
    open_ms, cpu_ms = bench.clock.now_ms() - began, (time.process_time() - cpu_s) * 1000
    entries = sum(r.replayed_entries for r in bench.reports)
    assert entries == writes, (entries, writes)
    began = bench.clock.now_ms()
    scanned = 0
    for region in regions[:: max(1, count // 20)]:
        pieces = [r.ipc async for r in b.scan(pb.ScanRequest(region_id=region, epoch=20), 60_000)]
        scanned += pa.ipc.open_stream(b"".join(pieces)).read_all().num_rows
    scan_ms = bench.clock.now_ms() - began
    assert scanned
    await b.stop(flush=False)
    bench.workers.close()
    bench.syncs.close()
    print(
        f"{count:5} regions, {read / 1e6:.0f} MB in {writes} entries: plain read"
        f" {read_ms:.0f} ms, all serve after {open_ms:.0f} ms (CPU {cpu_ms:.0f} ms; {open_ms / read_ms:.1f} x it,"
        f" {open_ms / count:.2f} ms a region), first scans of 20 {scan_ms:.0f} ms"
    )
    return open_ms


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--megabytes", type=int, default=100)
    parser.add_argument("--rows-per-entry", type=int, default=100)
    parser.add_argument("--latency-ms", type=int, default=0)
    parser.add_argument("--sites", type=int, nargs="?", const=1, choices=(1, 2))
    parser.add_argument("--fields", type=int, default=4)
    parser.add_argument("--ahead", action="store_true")
    parser.add_argument("--busy", type=int, default=0)
    parser.add_argument("--regions", type=int, nargs="+", default=[100, 1000])
    args = parser.parse_args()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40), cache_logger_on_first_use=True)
    keep_free_memory()  # as a datanode does (groundwork/runtime/process.py)
    take_short_turns()
    gc.freeze()
    took = {}
    for count in args.regions:
        with fresh_folder() as folder, contextlib.ExitStack() as ends:
            for _ in range(args.busy):
                ends.enter_context(running(sys.executable, "-c", "while True: pass"))
            place = ObjectStoreConfig(directory=str(folder))
            if args.latency_ms:
                place = ends.enter_context(s3_bucket(folder, args.latency_ms))
            elif args.sites:
                _, addresses = ends.enter_context(three_stores(folder, 0))
                place = ObjectStoreConfig(sites=(addresses.pop(args.sites - 1), *addresses))
            took[count] = uvloop.run(run(count, args, place))
    least, most = min(took), max(took)
    if most > least:
        print(f"{most / least:.0f} times the regions: {took[most] / took[least]:.1f} times as long")


if __name__ == "__main__":
    main()

"""What a scan holds in memory and how fast it is, of a region of some million rows in a few files.

    .venv/bin/python -m benchmarks.scan [--rows 4000000] [--files 8]

Once each file has a time of its own, once all lie over the same time and are merged row by row. Every scan runs in a
process of its own, so that its peak of resident memory is its own. Beside it: the same files read one by one.
"""

import argparse
import ctypes
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import structlog
import uvloop

from benchmarks.open_regions import TABLE, Bench, orders, schema_with
from groundwork.core.arrow import arrow_schema
from groundwork.core.ids import Lane, region_id
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from groundwork.runtime.config import ObjectStoreConfig

REGION = region_id(TABLE, 0)
WRITE_ROWS = 50_000
HOSTS = 200
SCHEMA = schema_with(fields=4)
TOLD = arrow_schema(SCHEMA)


def batch(stamps: "np.ndarray[tuple[int], np.dtype[np.int64]]", seed: int) -> bytes:
    rng = np.random.default_rng(seed)
    hosts = pa.DictionaryArray.from_arrays(stamps % HOSTS, [f"host-{n:04d}" for n in range(HOSTS)]).cast(pa.string())
    fields = [pa.array(rng.random(len(stamps)).round(3)) for _ in range(len(TOLD) - 2)]
    columns = [hosts, pa.array(stamps, type=TOLD.field("ts").type), *fields]
    return pa.RecordBatch.from_arrays(columns, schema=TOLD).serialize().to_pybytes()


async def fill(root: Path, rows: int, files: int, together: bool) -> None:
    """One region of so many files."""
    bench = Bench(ObjectStoreConfig(directory=str(root)))
    a = bench.engine("a")
    await a.start(1, 1)
    a.admit([0])
    a.apply(orders(SCHEMA, [REGION], 10))
    await bench.serving(1)
    each = rows // files
    for file in range(files):
        for first in range(0, each, WRITE_ROWS):
            numbers = np.arange(first, min(each, first + WRITE_ROWS), dtype=np.int64)
            stamps = numbers * files + file if together else numbers + file * each
            body = batch(stamps, file * each + first)
            write = pb.RegionWrite(region_id=REGION, epoch=10, schema_version=1, rows=len(stamps), batch=body)
            [outcome] = await a.write([write], 60_000)
            assert outcome.outcome == pb.DONE, outcome
        await a.flush([REGION])
    await a.abandon()


def memory_mb(name: str) -> float:
    """VmRSS, or VmHWM: the most that it ever was since the last reset()."""
    lines = Path("/proc/self/status").read_text().splitlines()
    return next(int(line.split()[1]) / 1024 for line in lines if line.startswith(name))


def reset() -> None:
    """Give back what is free, and let the peak begin anew."""
    pa.default_memory_pool().release_unused()
    ctypes.CDLL(None).malloc_trim(0)
    Path("/proc/self/clear_refs").write_text("5")


async def scan(root: Path, turn: int, columns: list[str]) -> None:
    """Open the region in this process, which is its owner number `turn`, and scan it once."""
    bench = Bench(ObjectStoreConfig(directory=str(root)))
    b = bench.engine("a")
    await b.start(turn, 1)
    b.admit([0])
    b.apply(orders(SCHEMA, [REGION], 10 * turn, Lane("a", turn - 1, 0)))
    await bench.serving(1)
    reset()
    before_mb, rows, schema = memory_mb("VmRSS"), 0, None
    used, began = resource.getrusage(resource.RUSAGE_SELF), time.perf_counter()
    async for reply in b.scan(pb.ScanRequest(region_id=REGION, epoch=10 * turn, columns=columns), 600_000):
        assert not reply.HasField("refused"), reply.refused
        if schema is None:
            schema = pa.ipc.read_schema(pa.py_buffer(reply.ipc))
        elif len(reply.ipc) > 8:
            rows += pa.ipc.read_record_batch(pa.py_buffer(reply.ipc), schema).num_rows
    took_s, now = time.perf_counter() - began, resource.getrusage(resource.RUSAGE_SELF)
    cpu_s = now.ru_utime + now.ru_stime - used.ru_utime - used.ru_stime
    held_mb = memory_mb("VmHWM") - before_mb
    speed = f"{rows / took_s / 1e6:.1f} million/s, {cpu_s / rows * 1e9:.0f} ns of processor time a row"
    held = f"held {held_mb:.0f} MB, {held_mb * 2**20 / rows:.0f} bytes a row"
    print(f"  {len(columns) or 'all'} columns: {speed}; {held}")
    await b.stop(flush=True)
    bench.workers.close()
    bench.syncs.close()


def plain(root: Path) -> None:
    """The bare baseline."""
    began, rows = time.perf_counter(), 0
    for path in sorted(root.rglob("*.parquet")):
        rows += pq.ParquetFile(path).read(use_threads=False).num_rows
    print(f"  pyarrow, each file by itself: {rows / (time.perf_counter() - began) / 1e6:.1f} million/s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--rows", type=int, default=4_000_000)
    parser.add_argument("--files", type=int, default=8)
    parser.add_argument("--scan", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--turn", type=int, help=argparse.SUPPRESS)
    parser.add_argument("--columns", nargs="*", default=[], help=argparse.SUPPRESS)
    args = parser.parse_args()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))
    if args.scan:
        uvloop.run(scan(args.scan, args.turn, args.columns))
        return
    for together in (False, True):
        root = Path(tempfile.mkdtemp(prefix="scan-"))
        try:
            uvloop.run(fill(root, args.rows, args.files, together))
            print(
                f"{args.files} files, {'all over the same time' if together else 'each with a time of its own'}:",
                flush=True,
            )
            plain(root)
            for turn, columns in enumerate(([], ["host", "ts", "f0"]), start=2):
                command = [sys.executable, "-m", "benchmarks.scan", "--scan", str(root), "--turn", str(turn)]
                subprocess.run([*command, "--columns", *columns], check=True)
        finally:
            shutil.rmtree(root)


if __name__ == "__main__":
    main()

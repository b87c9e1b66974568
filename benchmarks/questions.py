"""Seven questions over a monitoring table: time, processor time and memory, beside DuckDB over the same files.

    .venv/bin/python -m benchmarks.questions [--hosts 1000] [--hours 12] [--runs 5]

A row for each host every 10 seconds, with 10 tags and 10 fields. Rows are written by four writers, so that their times
meet at the borders of files as they do in earnest. Processor time is that of the datanode, the frontends and their
engines, less what they take at rest. Every answer is compared with DuckDB's, which reads the files as they are: no row
is written twice here.
"""

import argparse
import contextlib
import itertools
import math
import os
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import duckdb
import grpc
import numpy as np
import psutil
import pyarrow as pa

from benchmarks.local_cluster import Bench, running
from benchmarks.processes import Processes
from groundwork.core.arrow import arrow_schema, encode_batch
from groundwork.core.manifest import decode_manifest, manifest_folder, version_of
from groundwork.core.table import Table
from groundwork.core.wire import table_from_wire
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from groundwork.protos.datanode.v1 import datanode_pb2_grpc
from metactl.drill.routing import table_serves
from metactl.drill.sql import SqlFailed, run_sql
from metactl.drill.waiting import until
from metactl.local.layout import LocalTiming

START_S, STEP_S, HOUR_S = 1_704_067_200, 10, 3_600
TAGS = {"hostname": 0, "region": 7, "datacenter": 21, "rack": 100, "os": 3, "arch": 2, "team": 4, "service": 20,
        "service_version": 2, "service_environment": 3}  # fmt: skip
FLOATS = ("usage_user", "usage_system", "usage_idle", "usage_nice", "usage_iowait")
INTEGERS = ("usage_irq", "usage_softirq", "usage_steal", "usage_guest", "usage_guest_nice")
BATCH_ROWS, WRITERS = 5_000, 4
SETTLED_S = 4.0  # without a change of the files


class Question(NamedTuple):
    """In words, and in SQL that both engines read."""

    name: str
    sql: str
    duckdb: str = ""  # where that says it otherwise


def questions(hours: int) -> list[Question]:
    one = f"hostname = 'host_42' AND {between(hours // 2, 1)}"
    hosts = " OR ".join(f"hostname = 'host_{n}'" for n in range(40, 48))
    eight = f"({hosts}) AND {between(0, hours)}"
    maxima = ", ".join(f"max({name})" for name in FLOATS)
    means = ", ".join(f"avg({name})" for name in (*FLOATS, *INTEGERS))
    return [
        Question("count(*)", "SELECT count(*) FROM cpu"),
        Question(
            "last value of each host",
            "SELECT hostname, last_value(usage_user ORDER BY ts) FROM cpu GROUP BY hostname",
            "SELECT hostname, arg_max(usage_user, ts) FROM cpu GROUP BY hostname",
        ),
        Question(
            "max of 5 fields by minute, 1 host, 1 h",
            f"SELECT date_trunc('minute', ts) AS m, {maxima} FROM cpu WHERE {one} GROUP BY m",
        ),
        Question(
            "max of 5 fields by minute, 8 hosts, all hours",
            f"SELECT date_trunc('minute', ts) AS m, {maxima} FROM cpu WHERE {eight} GROUP BY m",
        ),
        Question(
            "mean of 1 field by host and hour",
            "SELECT hostname, date_trunc('hour', ts) AS h, avg(usage_user) FROM cpu GROUP BY hostname, h",
        ),
        Question(
            "mean of 10 fields by host and hour",
            f"SELECT hostname, date_trunc('hour', ts) AS h, {means} FROM cpu GROUP BY hostname, h",
        ),
        Question("rows with usage_user > 90", "SELECT ts, hostname, usage_user FROM cpu WHERE usage_user > 90"),
    ]


def between(hour: int, hours: int) -> str:
    first, last = (
        time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(START_S + at * HOUR_S)) for at in (hour, hour + hours)
    )
    return f"ts >= '{first}' AND ts < '{last}'"


# ---------------------------------------------------------------- the table


def create(bench: Bench, partitions: str = "") -> Table:
    columns = [f"{name} STRING" for name in TAGS] + [f"{name} DOUBLE" for name in FLOATS]
    columns += [f"{name} BIGINT" for name in INTEGERS]
    run_sql(
        bench.frontends[0],
        f"CREATE TABLE cpu (ts TIMESTAMP(9) TIME INDEX, {', '.join(columns)}, PRIMARY KEY ({', '.join(TAGS)}))"
        f"{partitions} WITH (merge_mode = 'last_non_null')",
    )
    until("the table serves", lambda: table_serves(lambda: bench.metasrv.routes("cpu")))
    return table_from_wire(bench.metasrv.routes("cpu").table)


def batches(table: Table, hosts: int, hours: int) -> Iterator[pa.RecordBatch]:
    """In the order of time: each field wanders around 50 with a deviation of 18."""
    draw = np.random.default_rng(7)
    tags = {name: [f"{name}-{n}" for n in draw.integers(max(1, kinds), size=hosts)] for name, kinds in TAGS.items()}
    tags["hostname"] = [f"host_{n}" for n in range(hosts)]
    schema, steps = arrow_schema(table.schema), max(1, BATCH_ROWS // hosts)
    level = np.clip(draw.normal(50, 18, (len(FLOATS) + len(INTEGERS), hosts)), 0, 100)
    for first in range(0, hours * HOUR_S // STEP_S, steps):
        moved = np.cumsum(draw.normal(0, 2.5, (steps, *level.shape)), axis=0) + level
        level = 50 + 0.95 * (moved[-1] - 50)
        values = np.clip(moved, 0, 100).transpose(1, 0, 2).reshape(len(level), -1)
        stamps = (START_S + STEP_S * np.repeat(np.arange(first, first + steps), hosts)) * 10**9
        columns: dict[str, Any] = {name: pa.array(told * steps) for name, told in tags.items()}
        columns["ts"] = pa.array(stamps)
        columns |= {name: pa.array(row.round(1)) for name, row in zip(FLOATS, values, strict=False)}
        columns |= {name: pa.array(row.astype(np.int64)) for name, row in zip(INTEGERS, values[5:], strict=True)}
        arrays = [columns[field.name].cast(field.type) for field in schema]
        yield pa.RecordBatch.from_arrays(arrays, schema=schema)


@contextlib.contextmanager
def datanode(bench: Bench) -> Iterator[tuple[Any, pb.Target, int, int]]:
    """The table's one region: a stub of its owner, the target, the region id and its epoch."""
    [route] = bench.metasrv.routes("cpu").routes
    target = pb.Target(cluster_id=bench.cluster.layout.cluster_id, node_id=route.node_id, incarnation=route.incarnation)
    with grpc.insecure_channel(route.address) as channel:
        yield datanode_pb2_grpc.DatanodeStub(channel), target, route.region_id, route.epoch


def fill(bench: Bench, table: Table, hosts: int, hours: int) -> int:
    """Write all rows, straight to the datanode: how many they are."""
    source, lock, written = batches(table, hosts, hours), threading.Lock(), itertools.count()
    with datanode(bench) as (stub, target, region_id, epoch):

        def write() -> None:
            while True:
                with lock:
                    batch = next(source, None)
                if batch is None:
                    return
                rows = pb.RegionWrite(
                    region_id=region_id, epoch=epoch, schema_version=table.schema.version, rows=batch.num_rows,
                    batch=encode_batch(batch),
                )  # fmt: skip
                while True:
                    outcome = stub.Write(pb.WriteRequest(target=target, writes=[rows]), timeout=60).outcomes[0]
                    if outcome.outcome == pb.DONE:
                        break
                    if outcome.outcome != pb.OVERLOADED:
                        sys.exit(f"a write was refused: {outcome}")
                    time.sleep(outcome.retry_after_ms / 1000)
                next(written)

        threads = [threading.Thread(target=write) for _ in range(WRITERS)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        stub.Flush(pb.FlushRequest(target=target, region_ids=[region_id]), timeout=120)
    return hosts * hours * HOUR_S // STEP_S


def files(bench: Bench) -> list[str]:
    """Those that the region's newest manifest names."""
    [route] = bench.metasrv.routes("cpu").routes
    root = bench.cluster.layout.folder / "objects"
    newest = max((root / manifest_folder(route.region_id)).iterdir(), key=lambda path: path.name)
    manifest = decode_manifest(newest.read_bytes(), route.region_id, version_of(newest.name))
    return [str(root / sst.key) for sst in manifest.ssts]


def settled(bench: Bench) -> list[str]:
    """The files, once no more of them are merged."""
    found, since = files(bench), time.monotonic()
    while time.monotonic() - since < SETTLED_S:
        time.sleep(0.2)
        now = files(bench)
        if now != found:
            found, since = now, time.monotonic()
    return found


# ---------------------------------------------------------------- asking


def program(process: psutil.Process) -> str:
    """The engines of the frontends are processes of their own."""
    command = " ".join(process.cmdline())
    return next((name for name in ("query_engine", "datanode") if name in command), "frontends")


class Asked(NamedTuple):
    """What one question took, at the median, and the numbers of its answer."""

    clock_ms: float
    cpu_ms: float
    found: list[float]


def ask(query: Callable[[], list[Any]], cpu_ms: Callable[[], float], runs: int) -> Asked:
    laps, rows = [], query()  # the first time that anybody asks, the engine is loaded
    before = cpu_ms()
    for _ in range(runs):
        began = time.perf_counter()
        rows = query()
        laps.append((time.perf_counter() - began) * 1000)
    used = (cpu_ms() - before) / runs
    return Asked(statistics.median(laps), used, sorted(v for row in rows for v in row if isinstance(v, float | int)))


def agree(ours: list[float], theirs: list[float]) -> bool:
    """The times of an answer are numbers in ours, and none in DuckDB's: the larger numbers are left out."""
    ours = [value for value in ours if value < 10**12]
    return len(ours) == len(theirs) and all(map(math.isclose, ours, theirs))


def answering(bench: Bench) -> Processes:
    """Datanodes, frontends and their engines, and what they take at rest."""
    members = [*bench.cluster.layout.of("datanode"), *bench.cluster.layout.of("frontend")]
    processes = Processes([bench.cluster.pid(member.name) for member in members], program)
    processes.measure_rest()
    return processes


def show(bench: Bench, hours: int, runs: int) -> None:
    paths = settled(bench)
    size = sum(Path(path).stat().st_size for path in paths)
    print(f"{len(paths)} files, {size / 2**20:.0f} MiB\n")
    duck = duckdb.connect(config={"threads": len(os.sched_getaffinity(0))})
    duck.execute(f"CREATE VIEW cpu AS SELECT * FROM read_parquet({paths})")
    processes = answering(bench)
    print(
        "| question | clock, ms | processor, ms | DuckDB: clock, ms | processor, ms |\n| --- | --- | --- | --- | --- |"
    )
    with processes.most_memory() as most:
        for question in questions(hours):
            compare(question, bench.frontends[0], duck, processes, runs)
    told = ", ".join(f"{name} {mib:,.0f}" for name, mib in most.items())
    print(f"\nMost memory meanwhile, with what they share counted once: {most.total():,.0f} MiB ({told})")


def compare(
    question: Question, frontend: str, duck: duckdb.DuckDBPyConnection, processes: Processes, runs: int
) -> None:
    """Ask both, and print a line of the table."""
    name, sql, other = question
    theirs = ask(lambda: duck.execute(other or sql).fetchall(), lambda: 1000 * time.process_time(), runs)
    try:
        ours = ask(lambda: run_sql(frontend, sql), processes.cpu_ms, runs)
    except SqlFailed as refused:
        print(f"| {name} | refused: {str(refused)[-150:]} | | {theirs.clock_ms:,.0f} | {theirs.cpu_ms:,.0f} |")
        return
    if not agree(ours.found, theirs.found):
        sys.exit(f"{name}: the answers differ: {len(ours.found)} and {len(theirs.found)} values")
    told = (ours.clock_ms, ours.cpu_ms, theirs.clock_ms, theirs.cpu_ms)
    print(f"| {name} | {' | '.join(f'{value:,.0f}' for value in told)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hosts", type=int, default=1_000)
    parser.add_argument("--hours", type=int, default=12)
    parser.add_argument("--runs", type=int, default=5)
    options = parser.parse_args()
    with running(1, LocalTiming(), (1,)) as bench:
        table, began = create(bench), time.perf_counter()
        rows = fill(bench, table, options.hosts, options.hours)
        print(f"{rows:,} rows, written in {time.perf_counter() - began:.0f} s;", end=" ")
        show(bench, options.hours, options.runs)


if __name__ == "__main__":
    main()

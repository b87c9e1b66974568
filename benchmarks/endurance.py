"""What grows in a cluster that is used for long, although its tables do not.

    .venv/bin/python -m benchmarks.endurance [--minutes 60] [--stores sites]

Each second, rows are written that replace others or soon expire, and are read back. Tables come and go, regions move,
and dn-1 is killed every two minutes. It prints what each program holds, ten times in all. It ends with an error at the
first request that fails, and at the first wrong answer.
"""

import argparse
import contextlib
import itertools
import time
from pathlib import Path

import httpx
import psutil
import psycopg

from benchmarks.local_cluster import Bench, running
from groundwork.core.check import require
from metactl.drill.sql import run_sql
from metactl.local.layout import LocalTiming, Member

ROWS, LOOKS = 500, 10
TABLE_ROUNDS, KILL_ROUNDS = 10, 120
COLUMNS = (
    "(host STRING, ts TIMESTAMP(9) TIME INDEX, v DOUBLE, PRIMARY KEY (host)) PARTITION BY HASH (host) PARTITIONS 4"
)


def write_and_read(web: httpx.Client, frontend: Member, number: int) -> None:
    """Series and texts of queries are new in each round, so that a cache without a limit shows."""
    lines = [f"replaced,host=h{n} v={number} 1\nexpiring,host=h{number}-{n} v={n}" for n in range(ROWS)]
    lines.append(f"passing_{number // TABLE_ROUNDS},host=h f{number % 3}=1")
    answer = web.post(f"http://{frontend.http}/v1/influxdb/write?db=public", content="\n".join(lines))
    require(answer.is_success, f"the write of round {number} failed: {answer.text}")
    found = run_sql(frontend.http, f"SELECT count(*) FROM replaced WHERE v = {number}")
    require(found == [[ROWS]], f"round {number} wrote {ROWS} rows, and found {found}")
    with psycopg.connect(f"postgresql://{frontend.listen}/public") as session:
        last = session.execute("SELECT v FROM expiring WHERE host = %s", [f"h{number}-1"]).fetchall()
        require(last == [(1,)], f"round {number} wrote the value 1, and found {last}")


def change(bench: Bench, web: httpx.Client, number: int) -> None:
    """What operators, their monitoring and bad luck do in this round."""
    if number % TABLE_ROUNDS == 0:
        run_sql(bench.frontends[0], f"DROP TABLE passing_{number // TABLE_ROUNDS - 1}")
        for member in bench.cluster.layout.members:
            web.get(f"http://{member.http}/metrics").raise_for_status()
        bench.metasrv.status()
    if number % KILL_ROUNDS == 0:
        bench.cluster.kill(["dn-1"])
        bench.cluster.spawn("dn-1")
        bench.cluster.wait_ready(["dn-1"])


def held(bench: Bench, member: Member) -> str:
    """One line about a program, with the processes that it has started."""
    own = psutil.Process(bench.cluster.pid(member.name))
    memory = descriptors = threads = disk = 0
    cpu_s = 0.0
    for process in (own, *own.children(recursive=True)):
        with contextlib.suppress(psutil.NoSuchProcess):
            memory += process.memory_full_info().uss
            descriptors += process.num_fds()
            threads += process.num_threads()
            cpu_s += sum(process.cpu_times()[:4])
    for path in Path(bench.cluster.layout.folder, member.name).rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            disk += path.stat().st_blocks * 512
    return (
        f"{member.name:<10} {memory >> 20:5} MiB of memory {descriptors:4} descriptors {threads:3} threads"
        f" {disk >> 20:5} MiB of disk {cpu_s:6.0f} s of processor time"
    )


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--minutes", type=float, default=60)
    options.add_argument("--stores", choices=("sites", "pair"), default="sites")
    given = options.parse_args()
    timing = LocalTiming(flush_bytes=256 << 10)  # an hour has the flushes and merges of days
    with running(1, timing, (1, 1, 2), stores=given.stores) as bench, httpx.Client(timeout=60) as web:
        run_sql(bench.frontends[0], f"CREATE TABLE replaced {COLUMNS}")
        run_sql(bench.frontends[0], f"CREATE TABLE expiring {COLUMNS} WITH (ttl = '2m')")
        layout, began_s, numbers = bench.cluster.layout, time.monotonic(), itertools.count(1)
        for look in range(1, LOOKS + 1):
            while (now_s := time.monotonic()) < began_s + 60 * given.minutes * look / LOOKS:
                number = next(numbers)
                write_and_read(web, layout.of("frontend")[number % 2], number)
                change(bench, web, number)
                time.sleep(max(0.0, now_s + 1 - time.monotonic()))
            for member in layout.members:
                print(f"minute {(now_s - began_s) / 60:3.0f}  {held(bench, member)}", flush=True)


if __name__ == "__main__":
    main()

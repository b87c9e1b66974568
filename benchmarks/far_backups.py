"""What backups and a restore of many busy tables take where PLACE is a real S3 server that is far away.

    .venv/bin/python -m benchmarks.far_backups [--tables 300] [--latency-ms 80] [--every 10s] [--seconds 60]
                                               [--far-store]

On a standalone, where each table gets a row every second. A follower runs for so many seconds, then `backup create`
runs beside it and is proven, and then all is restored into an empty standalone. It needs `make services`.
"""

import argparse
import itertools
import json
import os
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from msgspec.structs import replace

from benchmarks.restore import ask, database, write
from benchmarks.restore_log import PATIENCE_S, TABLES_A_REQUEST, request
from benchmarks.standalone import METACTL
from metactl.drill.sql import run_sql
from metactl.drill.waiting import until
from tests.programs import running
from tests.services.s3 import BUCKET, s3_bucket


@contextmanager
def busy(address: str, tables: int) -> Iterator[None]:
    """All tables are there when the block begins, and are written to until it ends."""
    requests, numbers, stopped = -(-tables // TABLES_A_REQUEST), itertools.count(), threading.Event()

    def write_on() -> None:
        while not stopped.wait(1 / requests):
            write(address, request(next(numbers), tables))

    for _ in range(requests):
        write(address, request(next(numbers), tables))
    writer = threading.Thread(target=write_on, daemon=True)
    writer.start()
    try:
        yield
    finally:
        stopped.set()
        writer.join()


def timed(said: str, *arguments: str) -> None:
    began = time.monotonic()
    ask(*arguments)
    print(f"{said}: {time.monotonic() - began:.1f} s", flush=True)


def follow(place: Sequence[str], objects: Path, every: str, seconds: float) -> None:
    with running(METACTL, "backup", "follow", *place, "--every", every, stderr=subprocess.DEVNULL) as one:
        until("there is a backup", lambda: any(objects.glob("backups/*")), deadline_s=PATIENCE_S)
        time.sleep(seconds)
        records = json.loads(ask("-o", "json", "backup", "list", *place))
        took = ", ".join(f"{(record['ended_ms'] - record['began_ms']) / 1000:.1f}" for record in records)
        print(f"the backups of the follower: {took} s", flush=True)
        timed("backup create beside it", "backup", "create", *place)
        one.terminate()
        one.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tables", type=int, default=300)
    parser.add_argument("--latency-ms", type=int, default=80, help="so much longer takes each request to PLACE")
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--every", default="10s", help="as the follower takes it")
    parser.add_argument("--far-store", action="store_true", help="the standalone has its objects in that server, too")
    given = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="metasrv-bench-") as name,
        s3_bucket(Path(name) / "s3", given.latency_ms) as far,
    ):
        folder, place = Path(name), (f"s3://{BUCKET}/kept", "--endpoint", far.s3_endpoint)
        os.environ["METACTL_CONTEXT"] = str(folder / "context.json")

        def standalone(called: str) -> AbstractContextManager[str]:
            return database(folder / called, replace(far, s3_prefix=called) if given.far_store else None)

        with standalone("first") as address:
            with busy(address, given.tables):
                follow(place, folder / "s3" / BUCKET / "kept", given.every, given.seconds)
            print(ask("proof", *place).splitlines()[0], flush=True)
        with standalone("again") as address:
            timed(f"a restore of {given.tables:,} tables", "restore", *place, "--yes")
            [[rows]] = run_sql(address, f"SELECT count(*) FROM t{given.tables - 1}")
        print(f"rows in the last one: {rows:,}")


if __name__ == "__main__":
    main()

"""How long a restore of many tables takes with the log that a follower has copied, beside one without that log.

    .venv/bin/python -m benchmarks.restore_log [--tables 500] [--requests 1000]

Both on a standalone. The requests come after the last backup, and each has a row for 50 of the tables.
"""

import argparse
import os
import subprocess
import tempfile
import time
from pathlib import Path

from benchmarks.restore import ask, database, write
from benchmarks.standalone import METACTL
from metactl.drill.sql import run_sql
from metactl.drill.waiting import until
from tests.programs import running

TABLES_A_REQUEST, PATIENCE_S = 50, 600


def request(number: int, tables: int) -> list[str]:
    first = number * TABLES_A_REQUEST
    return [f"t{n % tables},host=h{n % 9} v={n} {n}" for n in range(first, first + TABLES_A_REQUEST)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tables", type=int, default=500)
    parser.add_argument("--requests", type=int, default=1000)
    given = parser.parse_args()
    making = -(-given.tables // TABLES_A_REQUEST)
    with tempfile.TemporaryDirectory(prefix="metasrv-bench-") as name:
        folder, place = Path(name), Path(name) / "kept"
        place.mkdir()
        os.environ["METACTL_CONTEXT"] = str(folder / "context.json")
        with database(folder / "first") as address:
            for number in range(making):
                write(address, request(number, given.tables))
            with running(METACTL, "backup", "follow", str(place), "--every", "1h", stderr=subprocess.DEVNULL) as one:
                until("there is a backup", lambda: any(place.glob("backups/*")), deadline_s=PATIENCE_S)
                for number in range(making, making + given.requests):
                    write(address, request(number, given.tables))
                one.terminate()
                one.wait()
        for said, options in (("without the log", ["1"]), ("with the log", [])):
            with database(folder / said.replace(" ", "-")) as address:
                began = time.monotonic()
                ask("restore", str(place), *options, "--yes")
                took_s = time.monotonic() - began
                [[rows]] = run_sql(address, f"SELECT count(*) FROM t{given.tables - 1}")
            print(f"{given.tables:,} tables {said}: {took_s:.1f} s; rows in the last one: {rows:,}", flush=True)


if __name__ == "__main__":
    main()

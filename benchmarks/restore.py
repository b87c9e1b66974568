"""How fast a backup comes back, beside a bare copy of the same files; what a writer notices while one is taken.

    .venv/bin/python -m benchmarks.restore [--megabytes 500] [--turns 3]

Both on a standalone. Each backup goes to a new place, so that it copies everything.
"""

import argparse
import base64
import json
import os
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.standalone import METACTL, settings
from groundwork.runtime.config import ObjectStoreConfig
from metactl.drill.timeline import percentile
from tests.programs import running

ROW_BYTES, BATCH = 1_000, 2_000
REST_S = 5.0
Span = tuple[float, float]


class Writer:
    """Ten small rows, again and again, and how long each of these writes took."""

    def __init__(self, address: str) -> None:
        self._address, self._stopped = address, threading.Event()
        self.writes: list[Span] = []  # when each began, and how long it took, in seconds
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        while not self._stopped.wait(0.01):
            began = time.time()
            write(self._address, [f"small,host=h{n} v={n} {time.time_ns()}" for n in range(10)])
            self.writes.append((began, time.time() - began))

    def within(self, spans: list[Span]) -> list[float]:
        """The milliseconds of the writes that began then."""
        return [1000 * took for at, took in self.writes if any(begin <= at < end for begin, end in spans)]

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()


def write(address: str, lines: list[str]) -> None:
    body = "\n".join(lines).encode()
    with urllib.request.urlopen(f"http://{address}/v1/influxdb/write?db=public", body, timeout=60):
        return


@contextmanager
def database(folder: Path, objects: ObjectStoreConfig | None = None) -> Iterator[str]:
    """A standalone that is ready; the address of its frontend. metactl finds it by itself."""
    settings(folder, objects)
    with running(
        METACTL, "standalone", "--data", str(folder), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as one:
        assert one.stdout is not None
        next(line for line in one.stdout if line.rstrip().endswith(" s  ready"))
        text = (folder / "frontend.toml").read_text()
        yield next(line.split('"')[1] for line in text.splitlines() if line.startswith("http_listen"))


def ask(*arguments: str) -> str:
    """What metactl says."""
    return subprocess.run([METACTL, *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


def synced_copy(source: Path, target: Path) -> float:
    """Each file read and written once, and durable in the end."""
    began = time.time()
    subprocess.run(["cp", "-r", source, target], check=True)
    subprocess.run(["sync", "-f", target], check=True)
    return time.time() - began


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=500, help="so much is in the table, about")
    parser.add_argument("--turns", type=int, default=3)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="metasrv-bench-") as name:
        folder = Path(name)
        os.environ["METACTL_CONTEXT"] = str(folder / "context.json")
        taken, quiet = list[Span](), list[Span]()
        with database(folder / "first") as address:
            for first in range(0, given.megabytes * 10**6 // ROW_BYTES, BATCH):
                text = (base64.b64encode(os.urandom(ROW_BYTES * 3 // 4)).decode() for _ in range(BATCH))
                write(address, [f'large,host=h{n % 9} text="{one}" {first + n}' for n, one in enumerate(text)])
            writer = Writer(address)
            for turn in range(given.turns):
                began = time.time()
                time.sleep(REST_S)
                quiet.append((began, time.time()))
                record = json.loads(ask("-o", "json", "backup", "create", str(folder / f"kept-{turn}")))
                taken.append((record["began_ms"] / 1000, record["ended_ms"] / 1000))
            writer.stop()
        for said, spans in (("without a backup", quiet), ("while one is taken", taken)):
            waits = writer.within(spans)
            print(f"a write {said}: p50 {percentile(waits, 0.5):.0f} ms, p99 {percentile(waits, 0.99):.0f} ms"
                  f" ({len(waits):,} writes)", flush=True)  # fmt: skip
        size = sum(path.stat().st_size for path in (folder / "kept-0" / "files").rglob("*") if path.is_file()) / 1e6
        for turn in range(given.turns):
            copied = synced_copy(folder / f"kept-{turn}", folder / f"copy-{turn}")
            with database(folder / f"again-{turn}"):
                said = ask("restore", str(folder / f"kept-{turn}"), "--yes")
            restored = float(said.partition("done in ")[2].split()[0].replace(",", ""))
            print(f"{size:,.0f} MB: restored at {size / restored:,.0f} MB/s, a bare copy at {size / copied:,.0f} MB/s:"
                  f" {copied / restored:.2f} times its speed", flush=True)  # fmt: skip


if __name__ == "__main__":
    main()

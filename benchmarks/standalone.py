"""A standalone that has nothing to do: how soon it is ready, and what it costs then.

    .venv/bin/python -m benchmarks.standalone [--seconds 30]

The first start makes its settings, the second finds them. The time counts from the start of the process.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psutil

from groundwork.runtime.config import ObjectStoreConfig
from metactl.local.ports import PortHolder
from metactl.local.standalone import PORT, write_settings
from tests.programs import running

METACTL = str(Path(sys.executable).parent / "metactl")


def settings(folder: Path, objects: ObjectStoreConfig | None = None) -> None:
    """Those of a first start, on free ports."""
    write_settings(folder, PORT, objects)
    ports = PortHolder()
    for before in (4000, 4001, 4002, 4003, 4004, 4101, 4102):
        (port,) = ports.take(1)
        for file in folder.glob("*.toml"):
            file.write_text(file.read_text().replace(f"127.0.0.1:{before}", f"127.0.0.1:{port}"))
    ports.close()


def start(folder: Path, seconds: float) -> str:
    """Start it, let it idle, end it; the figures."""
    os.environ["METACTL_CONTEXT"] = str(folder.parent / "context.json")
    with running(
        METACTL, "standalone", "--data", str(folder), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as one:
        assert one.stdout is not None
        ready = next(line.split()[0] for line in one.stdout if line.rstrip().endswith(" s  ready"))
        process = psutil.Process(one.pid)
        before = sum(process.cpu_times()[:2])
        time.sleep(seconds)
        idle = sum(process.cpu_times()[:2]) - before
        memory = process.memory_info().rss + sum(child.memory_info().rss for child in process.children(recursive=True))
        one.terminate()
        one.wait(60)
    return (
        f"ready after {ready} s ({before:.1f} s of processor time), "
        f"idle: {memory / 1e6:.0f} MB and {100 * idle / seconds:.1f} % of a core"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=30, help="how long it idles")
    seconds = parser.parse_args().seconds
    with tempfile.TemporaryDirectory(prefix="metasrv-bench-") as folder:
        settings(Path(folder) / "data")
        for which in ("first start", "second start"):
            print(f"{which}: {start(Path(folder) / 'data', seconds)}", flush=True)


if __name__ == "__main__":
    main()

"""Benchmarks of the cluster run to their end, at a small size. Their figures are not judged."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.programs import running

SMALL = {
    "drain": "--regions 40 --megabytes 1 --by rebalance",
    "endurance": "--minutes 0.3",
    "handshakes": "20",
    "leader": "10000",
    "migration": "--migrations 2 --idle-regions 600",
    "open_regions": "--megabytes 1 --regions 10 20 --busy 1",
    "replay": "--megabytes 1 --regions 4 --repeat 1",
    "rto": "--regions 4 --megabytes 1 --fault witnessed",
    "rto --standby": "--regions 4 --megabytes 1 --fault witnessed",
    "scan": "--rows 20000 --files 2",
    "sites": "--only appends --between-ms 0 --seconds 1 --tls",
    "sites_files": "--seconds 0.3 --megabytes 16 --tls",
    "sites_files --only small": "--objects 200 --tls",
    "size": "--datanodes 30 --regions 1000 --watchers 10",
    "standalone": "--seconds 1",
    "state_memory": "1000",
    "write_path": "--seconds 1",
}


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", SMALL)
def test_a_benchmark_prints_its_figures(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The pages send their readers to these commands."""
    monkeypatch.chdir(Path(__file__).parents[2])
    with running(sys.executable, "-m", *f"benchmarks.{name} {SMALL[name]}".split(), stdout=subprocess.PIPE) as process:
        printed, complaints = process.communicate()
    assert process.returncode == 0, complaints
    assert re.search(r"\d", printed), printed

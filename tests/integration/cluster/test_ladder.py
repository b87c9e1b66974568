"""`metactl drill ladder`: every solution keeps what it promises, on real processes."""

import re
from contextlib import closing
from pathlib import Path

import pytest

from metactl.drill.inputs import TABLE
from metactl.drill.ladder import _load, _missing
from metactl.drill.lines import LineProtocol
from metactl.drill.single import Single
from metactl.drill.sql import read_back
from tests.integration.cluster.metactl_runner import metactl

BACKUP_EVERY_S = 10  # so much would be lost without the log behind the last one


@pytest.mark.long
@pytest.mark.timeout(900)
def test_every_solution_keeps_its_promise(tmp_path: Path) -> None:
    """P1: nothing acknowledged is lost but with everything, and then only the last seconds."""
    drawn = tmp_path / "new" / "ladder.svg"
    done = metactl(tmp_path, "drill", "ladder", f"--picture={drawn}", timeout_s=850)
    assert done.returncode == 0, done.stderr + done.stdout
    cells = [[cell.strip() for cell in line.split("|")] for line in done.stdout.splitlines() if line.startswith("| ")]
    lost = {row[1]: row[3] for row in cells[2:]}
    assert len(lost) == 5
    *kept, everything = lost.values()
    assert all(text.startswith("0 of ") for text in kept)
    found = re.search(r"the last (.+) s$", everything)
    assert float(found[1]) < BACKUP_EVERY_S if found else everything.startswith("0 of ")
    requests = [float(row[8].removesuffix("/s")) for row in cells[2:]]
    assert min(requests) > 0
    assert all(f"{name}: away for {row[4]}<" in drawn.read_text() for name, row in zip(lost, cells[2:], strict=True))
    assert not list(tmp_path.glob("metasrv-ladder-*"))


@pytest.mark.long
def test_the_rows_from_before_are_compared(tmp_path: Path) -> None:
    """They are most of those that it says are not lost: one that was altered counts, though their number is right."""
    with closing(Single(tmp_path)) as single:
        single.start("--data", str(tmp_path / "data"), "--port", str(single.port))
        loaded = _load(single.address)
        assert _missing(single.address, loaded) == 0
        row = next(read_back(single.address, TABLE))
        with closing(LineProtocol([single.address], TABLE).connect(0)) as connection:
            connection.write([row._replace(size=row.size + 1)])
        assert _missing(single.address, loaded) == 1

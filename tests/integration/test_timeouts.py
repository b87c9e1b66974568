"""A test that does not end is ended, and fails alone, whatever turns in its event loop."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
TURNS = """
import asyncio
from tests.sim.clock import run_sim

async def turn():
    while True:
        try:
            await asyncio.sleep(1)
            sum(range(100_000))  # so that the time is over here, and not in the loop itself
        except Exception:
            continue

async def story():
    others = [asyncio.create_task(turn()) for _ in range(3)]
    await asyncio.gather(*others, return_exceptions=True)

def test_turns():
    run_sim(story())

def test_is_well():
    pass
"""


@pytest.mark.long
def test_a_simulated_test_that_turns_for_ever_is_ended(tmp_path: Path) -> None:
    """Its tasks swallowed the time-out, and the run stood still until somebody ended it."""
    (tmp_path / "test_it.py").write_text(TURNS)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.conftest", "-p", "no:cacheprovider", "--timeout=1"]
    ran = subprocess.run(
        [*command, "-c", str(ROOT / "pyproject.toml"), str(tmp_path / "test_it.py")],
        cwd=ROOT, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert "1 failed, 1 passed" in ran.stdout, ran.stdout + ran.stderr
    assert "it took longer than 1 s" in ran.stdout
    assert re.search(r"a task waits at .*test_it.py:15", ran.stdout), "it says where the story stands"

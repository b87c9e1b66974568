"""A real disk that is soon full, which only root can make."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


@contextmanager
def small_disk(folder: Path, options: str) -> Iterator[Path]:
    """Mount a tmpfs with these options, or skip the test."""
    folder.mkdir(exist_ok=True)
    made = os.geteuid() == 0 and subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", folder], check=False)
    if not made or made.returncode:
        pytest.skip("nobody lets this process mount a disk")
    try:
        yield folder
    finally:
        subprocess.run(["umount", folder], check=True)

"""A temporary folder in which a benchmark does not pay for the run before it.

For some minutes, ext4 without a journal passes over each inode that was freed. So a new file takes longer where many
were just deleted. A baseline that creates files then gets slower with each run, and all else looks better than it is.
"""

import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def fresh_folder() -> Iterator[Path]:
    """An empty folder, which ext4 is asked to put in a little-used part of the disk. It is deleted afterwards."""
    with tempfile.TemporaryDirectory(prefix="metasrv-bench-") as top:
        if chattr := shutil.which("chattr"):
            subprocess.run([chattr, "-f", "+T", top], check=False)  # other file systems neither have nor need it
        yield Path(tempfile.mkdtemp(dir=top))

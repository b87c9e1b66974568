"""Two exports into one folder, each the first process of a container."""

import os
from pathlib import Path

import pytest

from metactl.commands import export
from tests.integration.cluster.metactl_runner import in_process
from tests.integration.cluster.test_backup import database, write

pytestmark = pytest.mark.slow


def test_two_with_one_pid_do_not_share_unfinished_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Else the first would finish with files of the second among its own, and call that done."""
    names: list[str] = []
    rename = os.rename
    with database(tmp_path, "data") as address:
        write(address, 0, 10, 1)
        monkeypatch.setattr(os, "rename", lambda old, new: (names.append(Path(old).name), rename(old, new)))
        for folder in ("one", "two"):
            assert in_process(tmp_path, "export", "cpu", folder).returncode == 0
    assert len({name for name in names if name.endswith(export.UNFINISHED)}) == 2

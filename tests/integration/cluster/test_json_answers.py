"""`metactl -o json`: what a script reads from stdout is one JSON document."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.integration.cluster.metactl_runner import in_process
from tests.integration.cluster.test_backup import database, write

pytestmark = pytest.mark.slow


def test_of_restore_prune_and_export(tmp_path: Path) -> None:
    def answer(*arguments: str) -> Any:
        done = in_process(tmp_path, "-o", "json", *arguments)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    with database(tmp_path, "data") as address:
        write(address, 0, 10, 1)
        assert [answer("backup", "create", "kept")["number"] for _ in range(2)] == [1, 2]
        restore = ("restore", "kept", "--table=cpu", "--as=old")
        assert answer(*restore, "--dry-run").items() >= {"done": False, "backup": 2, "tables": 1}.items()
        assert answer(*restore, "--yes").items() >= {"done": True, "tables": 1, "incomplete": []}.items()
        prune = ("backup", "prune", "kept", "--last=1")
        assert answer(*prune, "--dry-run").items() >= {"done": False, "going": [1]}.items()
        assert answer(*prune, "--yes").items() >= {"done": True, "going": [1]}.items()
        assert answer("export", "cpu", "files")["files"] == 1

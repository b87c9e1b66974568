"""The data folder of one program, given to another one."""

from collections.abc import Callable
from contextlib import closing
from itertools import permutations
from pathlib import Path

import pytest

from datanode_agent.agent.folder import DataFolder as DatanodeFolder
from groundwork.core.errors import BadInput
from groundwork.runtime.folder import LockedFolder
from metasrv.api.folder import DataFolder as ReplicaFolder
from sitestore.config import SitestoreConfig, data_folder

FOLDERS: dict[str, Callable[[Path], LockedFolder]] = {
    "datanode": lambda path: DatanodeFolder(path, "c1", "n1"),
    "metasrv": lambda path: ReplicaFolder(path, "c1", "n1"),
    "store": lambda path: data_folder(SitestoreConfig("c1", "n1", str(path), "127.0.0.1:1", "127.0.0.1:2", {})),
}


@pytest.mark.parametrize(("owner", "other"), list(permutations(FOLDERS, 2)))
def test_no_program_takes_the_folder_of_another(tmp_path: Path, owner: str, other: str) -> None:
    """Nothing is changed in it. Whoever later empties the folder of a datanode would delete a copy of the data."""
    with closing(FOLDERS[owner](tmp_path)) as folder:
        folder.open()
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    with (
        closing(FOLDERS[other](tmp_path)) as folder,
        pytest.raises(BadInput, match="another program: correct data_dir"),
    ):
        folder.open()
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before

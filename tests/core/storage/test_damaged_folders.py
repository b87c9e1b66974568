"""The small files of a data folder, when they are damaged."""

from contextlib import closing
from pathlib import Path

import pytest

from groundwork.core.errors import BadInput
from metasrv.api.folder import DataFolder


def _start(path: Path) -> None:
    with closing(DataFolder(path, "c1", "n1")) as folder:
        folder.open()
        folder.check_peers(1, ["n1"])
        folder.keep_peers(1, ["n1"])


@pytest.mark.parametrize("name", ["identity.json", "peers.json"])
def test_the_advice_for_a_damaged_file_helps(tmp_path: Path, name: str) -> None:
    """Also where its bytes are no text any more."""
    _start(tmp_path)
    path = tmp_path / name
    whole = path.read_bytes()
    path.write_bytes(whole.replace(b"n1", b"n\xb1"))
    with pytest.raises(BadInput, match=rf"{name} cannot be read .* delete this file"):
        _start(tmp_path)
    path.unlink()
    _start(tmp_path)
    assert path.read_bytes() == whole

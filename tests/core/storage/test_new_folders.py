"""Folders that are made for good."""

from pathlib import Path

from groundwork.runtime.disk import make_folder


def test_a_folder_may_be_made_in_one_that_cannot_be_read(tmp_path: Path) -> None:
    """A place to drop files has such rights. The folders below it are synced all the same."""
    synced = []

    def sync(folder: Path) -> None:
        if folder == tmp_path:
            raise PermissionError
        synced.append(folder)

    make_folder(tmp_path / "new" / "export", sync)
    assert synced == [tmp_path / "new"]

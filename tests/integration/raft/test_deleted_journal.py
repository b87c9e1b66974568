"""Somebody deletes the journal of a replica that runs."""

from pathlib import Path

import pytest

from groundwork.raft.journal import Journal, Membership
from groundwork.runtime.disk import Disk


def test_p1_nothing_is_promised_from_it(tmp_path: Path) -> None:
    """P1: the replica went on counting as a copy, and had nothing at its next start."""
    journal = Journal.create(tmp_path / "journal", "c" * 32, "metasrv-1", Membership.JOINED, Disk())
    (tmp_path / "journal").unlink()
    journal.add(b"\0entry", 2, 3)
    with pytest.raises(OSError, match="was deleted"):
        journal.sync()
    journal.close()

"""These tests give the library of Raft a virtual clock, and a process has only one of that library."""

from collections.abc import Iterator

import pytest

from groundwork.raft import library


@pytest.fixture(autouse=True)
def real_clock_afterwards() -> Iterator[None]:
    """On a clock that stands still, the replicas of later tests would never elect a leader."""
    yield
    library.use_clock()

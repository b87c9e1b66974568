"""A disk that is slow, and does not hang."""

import asyncio
import itertools
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from groundwork.core.errors import StoreUnavailable
from groundwork.protos.raft.v1 import raft_pb2 as pb
from groundwork.raft.slow_disk import SlowDisk
from tests.stores import NAMES, Stores


@pytest.mark.slow
async def test_a_leader_with_a_slow_disk_hands_over(tmp_path: Path) -> None:
    """Every write of every site waited for that disk, for ever, while two others were well."""
    stores = Stores(tmp_path)
    await stores.start()
    async with AsyncExitStack() as stack:
        for end in (stores.stop, stores.hang_up):
            stack.push_async_callback(end)
        leader = stores.running["store-1"].status().leader_id
        other = next(name for name in NAMES if name != leader)
        stores.slow_down(leader, 0.2)
        store, numbers = stores.client(other), itertools.count()
        with capture_logs() as logged:
            async with asyncio.timeout(30):
                while stores.running[other].status().leader_id in (leader, ""):
                    with suppress(StoreUnavailable):
                        await store.create(f"key-{next(numbers)}", b"x")
        assert "disk_is_slow" in [line["event"] for line in logged]


@pytest.mark.parametrize(
    ("own_s", "of_follower_s", "new_entries", "verdict"),
    [
        ([0.5], 0.01, 1, "b"),
        ([0.5], 0.4, 1, None),  # all disks are slow, or the follower is far
        ([0.05], 0.001, 1, None),
        ([0.5, 0.5, 0.5, 0.001], 0.01, 1, None),  # it is busy now and then
        ([0.5], 0.01, 0, None),  # the follower had nothing to sync
    ],
)
def test_only_a_disk_that_is_slower_than_another_again_and_again_is_slow(
    own_s: list[float], of_follower_s: float, new_entries: int, verdict: str | None
) -> None:
    """A leader that hands over costs its writers a pause, so it must be worth it."""
    disk, said = SlowDisk(), []
    for turn, took_s in enumerate(own_s * 8):
        index = 5 + turn * new_entries
        disk.begin(index, turn)
        answer = pb.Message()
        answer.next_index.success, answer.next_index.next_index = True, index + 1
        if disk.listens and of_follower_s < took_s:
            disk.heard("b", [answer], turn + of_follower_s)
        said.append(disk.end(turn + took_s))
    assert said == [None] * (len(said) - 1) + [verdict]

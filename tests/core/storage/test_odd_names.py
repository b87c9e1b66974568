"""A copy that a person has left may have a name that is no key. To delete it is refused, with all beside it."""

from pathlib import Path

from groundwork.core.ids import Lane
from groundwork.lanes.objects import ObjectsLog
from groundwork.objects import generations
from groundwork.objects.directory import DirectoryStore
from groundwork.runtime.clock import SystemClock
from metasrv.reached import REACHED, Progress, note
from tests.sim.workers import InlineWorkers


async def test_a_lane_is_trimmed(tmp_path: Path) -> None:
    """Each trim ended with a traceback, and deleted nothing."""
    store, lane = DirectoryStore(tmp_path, InlineWorkers()), Lane("a", 1, 0)
    for seq in range(4):
        await store.create(f"lanes/{lane}/{seq:020d}", b"")
    logs = ObjectsLog(store, SystemClock(), InlineWorkers())
    await logs.trim(lane, 2)
    (tmp_path / f"lanes/{lane}/trim/{2:020d} (copy)").touch()
    await logs.trim(lane, 3)
    assert await store.get_many([f"lanes/{lane}/{2:020d}"]) == [None]


async def test_the_revision_is_noted(tmp_path: Path) -> None:
    """The leader takes BadInput for the end of its cluster."""
    store = DirectoryStore(tmp_path, InlineWorkers())
    await generations.begin(store, "a" * 32, 1)
    await note(store, 1, Progress(1))
    (tmp_path / f"{REACHED}{1:010d}/{1:020d} (copy)").touch()
    for revision in (2, 3):
        await note(store, 1, Progress(revision))
    assert len(await store.list(REACHED)) == 3

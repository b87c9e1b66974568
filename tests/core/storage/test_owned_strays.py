"""What a person has left among the metadata of a standalone is neither read nor deleted."""

import asyncio
from pathlib import Path

import pytest

from groundwork.owned.ended import is_elsewhere
from groundwork.owned.log import LOG, SNAPSHOTS
from groundwork.runtime.config import ObjectStoreConfig
from metactl.local.shared import USERS, users_in
from tests.core.storage.test_owned_log import World
from tests.sim.clock import run_sim
from tests.sim.objects import Faults, SimObjectStore


@pytest.mark.parametrize("stray", [f"{LOG}{6:020d}.bak", f"{LOG}notes.txt", f"{SNAPSHOTS}{4:020d}.bak"])
def test_the_next_owner_starts(stray: str) -> None:
    """It turned for ever without a word, advised to restore a backup, or ended with a traceback."""

    async def main() -> None:
        world = World()
        await world.live("A", 6)
        world.bucket.objects[stray] = world.bucket.objects[f"{LOG}{6:020d}"]
        async with asyncio.timeout(10):
            await world.live("B", 6, Faults(latency_ms=(1, 1)))
        await world.check()
        assert stray in world.bucket.objects
        assert not await is_elsewhere(SimObjectStore(world.bucket))

    run_sim(main())


@pytest.mark.parametrize(("name", "text"), [("notes.txt", ""), (f"{1:020d}~", "who was removed")])
def test_the_users_stay(tmp_path: Path, name: str, text: str) -> None:
    """An empty file let everybody in."""
    objects = ObjectStoreConfig(directory=str(tmp_path))
    users_in(objects, "ann")
    (tmp_path / USERS / name).write_text(text)
    assert users_in(objects) == "ann"

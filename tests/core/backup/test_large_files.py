"""How much a backup and a restore hold of a large file: a part of it."""

import os
import tracemalloc

from groundwork.objects.copying import PART_BYTES
from tests.core.backup.files import FOOTER
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.sim.clock import run_sim

LARGE = (os.urandom(PART_BYTES) * 8)[len(FOOTER) :] + FOOTER


def test_a_large_file_is_never_in_memory() -> None:
    """Neither on its way into a backup nor back; the rest of each file waits on the disk, and all of it arrives."""
    held = list[int]()

    async def before_put(operation: str, key: str, when: str) -> None:
        if operation == "create" and "/sst/" in key and when == "before":
            held.append(tracemalloc.get_traced_memory()[1])
            tracemalloc.stop()

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
        region.write()
        await region.flush(LARGE)
        shelf = world.shelf(gate=before_put)
        tracemalloc.start()
        record = await world.taking(shelf, again=True).run()
        target = Target(world, gate=before_put)
        contents = await shelf.contents(record)
        tracemalloc.start()
        await target.restore(record, contents)
        for bucket in (world.backups, target.bucket):
            assert [body for key, body in bucket.objects.items() if "/sst/" in key] == [LARGE]
        assert max(world.live.got_bytes_max, world.backups.got_bytes_max) == PART_BYTES

    try:
        run_sim(main())
    finally:
        tracemalloc.stop()
    assert len(held) == 2 and max(held) < 1.5 * PART_BYTES, held

"""A file is copied once, and all later backups name that copy. So a damaged one must not be copied."""

import pytest

from groundwork.objects.checksums import MARK
from metasrv_backup.core.documents import File
from tests.core.backup.world import World
from tests.integration.engine.test_flipped_bits import flushed_file
from tests.sim.clock import run_sim
from tests.sim.objects import Bucket


@pytest.mark.parametrize("damage", ["page", "footer", "cut", "zeros", "mark", "length", "ones"])
def test_a_file_that_rots_before_its_first_backup_is_copied_once_it_is_whole(damage: str) -> None:
    """The backup counted as complete, and each later one had the damage, also after the file was mended."""

    async def main() -> None:
        world, body = World(1), await flushed_file(Bucket())
        for region in world.regions.values():
            await region.move()
            region.write()
        await world.take()
        broken = next(iter(world.regions.values()))
        broken.write()
        await broken.flush(body)
        assert broken.manifest is not None
        sst, mark = broken.manifest.ssts[-1], body.index(MARK)
        world.live.objects[sst.key] = {
            "page": body.replace(b"h1", b"h3", 1),
            "footer": body.replace(b"host", b"hosu"),
            "cut": body[:-9],
            "zeros": bytes(len(body)),
            "mark": body[: mark - 100] + bytes(200) + body[mark + 100 :],
            "length": body[:-8] + bytes([body[-8] ^ 1]) + body[-7:],
            "ones": b"\xff" * len(body),
        }[damage]
        read = list[str]()
        world.live.on_get = read.append
        record = await world.taking(world.shelf(), again=True).run()
        contents = await world.shelf().contents(record)
        assert f"{sst.key} is damaged in the store of the cluster" in contents.regions[0].lacks
        assert (record.incomplete, world.rows(contents, broken.region)) == (1, [1])
        assert read.count(sst.key) == 2
        world.live.objects[sst.key] = body
        record = await world.taking(world.shelf(), again=True).run()
        copy = (await world.shelf().contents(record)).regions[0].copies[-1]
        assert (record.incomplete, world.backups.objects[File(sst.key, copy).key]) == (0, body)

    run_sim(main())

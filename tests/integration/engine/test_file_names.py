"""What the files of a region are called."""

from tests.integration.engine.cluster import Node, R
from tests.sim.objects import Bucket


async def test_p1_a_cluster_that_is_set_up_anew_gives_other_names(bucket: Bucket) -> None:
    """P1: its backup took the copy that an interrupted backup of the former cluster had left under that name."""
    names = []
    for store in (bucket, Bucket()):
        node = await Node(store, "a", 1).start()
        await node.open(5)
        await node.put(5, [("h", 1, 1.0)])
        await node.engine.flush([R])
        names += [key for key in store.objects if "/sst/" in key]
        await node.kill()
        await node.clock.sleep(60_000)
    assert len(names) == len(set(names)) == 2

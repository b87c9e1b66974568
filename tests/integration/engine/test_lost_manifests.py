"""The object store lacks manifests that metasrv has heard of: the region stays closed until an operator accepts it."""

import pytest

from groundwork.core.manifest import manifest_folder
from groundwork.objects import generations
from metasrv.core import commands as c
from metasrv.core.procedures import undecided
from tests.integration.engine.cluster import V1
from tests.integration.engine.test_accept_loss import World
from tests.integration.engine.test_lost_files import R
from tests.integration.engine.test_lost_log import accept, taken_over, written
from tests.sim.objects import Bucket

ALL = [0, 1, 2, 4, 5, 6, 7]


@pytest.fixture(autouse=True)
def _marked(bucket: Bucket) -> None:
    """As the store of each cluster is."""
    bucket.put(generations.key_of(1), b"")


async def test_p1_a_region_without_manifests_does_not_come_back_empty(bucket: Bucket) -> None:
    """P1: a rule of the bucket has let them expire, or the bucket is a copy that is older than the table."""
    world, a = await written(bucket)
    await a.store.delete(await a.store.list(manifest_folder(R)))
    b = await taken_over(world, a)
    assert not await a.store.list(manifest_folder(R))
    assert await accept(world, b, "has no manifest of it") == []
    await b.kill()


async def test_p1_an_older_manifest_is_not_taken_for_the_newest(bucket: Bucket) -> None:
    """P1: the store is a copy from before the last flush, so neither its files nor its log have the later rows."""
    world, a = await written(bucket)
    lane = [key for key in await a.store.list(f"lanes/{a.lane}/") if key.rpartition("/")[2] >= f"{3:020d}"]
    await a.store.delete([(await a.store.list(manifest_folder(R)))[-1], *lane])
    b = await taken_over(world, a)
    assert await accept(world, b, "has gone back") == [0, 1]
    await b.kill()


async def test_p1_a_manifest_of_a_former_owner_is_not_taken_for_the_newest(bucket: Bucket) -> None:
    """P1: the store is a copy from before the last failover."""
    world, a = await written(bucket)
    b = await world.start("b")
    world.propose(c.Failover(ended=(c.Ended("a", a.token, "operator"),), moves=(c.Move(a.lane, b.lane),)))
    before = await a.store.list(manifest_folder(R))
    await b.until(lambda: b.state(R) == "serving")
    await b.put(b.info(R).epoch, [("h1", 9, 1.0)], R)
    await b.engine.flush([R])
    await world.nodes.pop("b").engine.stop(flush=False)
    await a.store.delete(await a.store.list(manifest_folder(R), before[-1]))
    third = await world.start("c")
    world.propose(c.Failover(ended=(c.Ended("b", b.token, "operator"),), moves=(c.Move(b.lane, third.lane),)))
    await third.until(lambda: third.state(R) == "failed")
    assert undecided(world.machine.state) == [R] and "has gone back" in world.machine.state.failures[R].message
    await third.kill()


async def test_p1_manifests_that_are_put_back_are_not_given_up(bucket: Bucket) -> None:
    """P1: the store is read again after the acceptance."""
    world, a = await written(bucket)
    manifests = {key: await a.store.get(key) for key in await a.store.list(manifest_folder(R))}
    await a.store.delete(list(manifests))
    b = await taken_over(world, a)
    for key, body in manifests.items():
        bucket.put(key, body)
    assert await accept(world, b, "has no manifest of it") == ALL
    await b.kill()


async def test_p1_a_region_that_never_flushed_does_not_begin_anew_in_an_empty_store(bucket: Bucket) -> None:
    """P1: it would answer without its rows, and metasrv would let go of the lane that has them."""
    world = World(bucket)
    a = await world.start("a")
    world.propose(c.CreateTable(name="cpu", columns=V1.columns, lanes=(a.lane,), placement=(0,)))
    await a.until(lambda: a.state(R) == "serving")
    await a.put(a.info(R).epoch, [("h1", 1, 1.0)], R)
    await world.nodes.pop("a").kill()
    bucket.objects.clear()
    b = await world.start("b")
    world.propose(c.Failover(ended=(c.Ended("a", a.token, "operator"),), moves=(c.Move(a.lane, b.lane),)))
    await b.until(lambda: b.state(R) in ("failed", "serving"))
    state = world.machine.state
    assert b.state(R) == "failed" and state.failures[R].kind == "store_unavailable"
    assert a.lane in {stay.lane for stay in state.regions[R].stays} and not await b.store.list("regions/")
    await b.kill()


async def test_a_store_that_lists_nothing_needs_no_acceptance(bucket: Bucket) -> None:
    """Its disk may be mounted again, and metasrv tries again by itself."""
    world, a = await written(bucket)
    await a.store.delete([generations.key_of(1), *await a.store.list(manifest_folder(R))])
    b = await taken_over(world, a)
    assert world.machine.state.failures[R].kind == "store_unavailable" and not undecided(world.machine.state)
    await b.kill()

"""One object cannot be deleted, as where it is immutable or its folder is root's. All others go."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from datanode_agent.engine.cleaning import clean
from groundwork.core.errors import StoreUnavailable
from groundwork.core.manifest import manifest_folder, sst_folder
from groundwork.core.orders import OrderKind
from groundwork.objects.directory import DirectoryStore
from groundwork.owned.log import LOG
from tests.core.storage.test_owned_log import World
from tests.integration.engine.cluster import QUIET, V1, Node, R, order
from tests.integration.engine.test_wrong_clocks import files
from tests.sim.objects import Bucket, Gate
from tests.sim.workers import InlineWorkers


def _keeping(prefix: str) -> Gate:
    """It fails as a directory does."""

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "delete" and key.startswith(prefix):
            raise StoreUnavailable(f"delete {key}: Operation not permitted")

    return gate


async def test_a_directory_deletes_the_keys_behind_it(tmp_path: Path) -> None:
    """No lane was trimmed behind such an object."""
    store = DirectoryStore(tmp_path, InlineWorkers())
    (tmp_path / "a").mkdir()
    await store.create("b", b"")
    with pytest.raises(StoreUnavailable, match="delete a"):
        await store.delete(["a", "b"])
    assert await store.list("") == []


async def test_later_drops_give_room_back(bucket: Bucket) -> None:
    """They did so only in a bucket."""
    node, regions = await Node(bucket, "a", 1, QUIET, _keeping(sst_folder(R))).start(), (R, R + 1)
    for region in regions:
        await node.open(10, region)
        await node.put(10, [("h1", 1, 1.0)], region)
    await node.engine.flush([])
    node.tell(*(order(OrderKind.DROP, 11, region) for region in regions))
    await asyncio.sleep(3 * QUIET.delete_grace_ms / 1000 + 3)
    assert [len(await node.store.list(sst_folder(region))) for region in regions] == [1, 0]
    await node.kill()


async def test_a_standalone_goes_on_taking_snapshots(bucket: Bucket) -> None:
    """It never took another one, and each start had more to read."""
    world = World()
    async with asyncio.timeout(600):
        await world.live("A", 20, gate=_keeping(f"{LOG}{2:020d}"))
    await world.check()


async def test_a_file_that_stays_keeps_no_manifests(bucket: Bucket) -> None:
    """Its region never deleted a manifest again."""
    node = await Node(bucket, "a", 1, QUIET).start()
    await node.open(10)
    for n in range(2):
        await node.put(10, [("h1", 1, 1.0)])
        await node.engine.flush([R], merge=True)
        if not n:
            [first] = await node.store.list(sst_folder(R))
            node.store.gate = _keeping(first)
    await asyncio.sleep(QUIET.delete_grace_ms / 1000 + 1)
    for _ in range(3 * QUIET.manifests_kept):
        await node.put(10, [("h1", 1, 1.0)])
        await node.engine.flush([R])
    with pytest.raises(StoreUnavailable):
        await clean(node.engine._regions[R])
    assert len(await node.store.list(manifest_folder(R))) <= 2 * QUIET.manifests_kept
    await node.kill()


async def test_a_file_that_stays_lets_others_expire_in_a_full_store(bucket: Bucket) -> None:
    """A lower time to live made no room, so the flush that waited for it never ended."""
    node = await Node(bucket, "a", 1, replace(QUIET, tick_ms=1_000, flush_age_ms=5_000)).start()
    await node.open(10)
    await node.put(10, [("h1", 1, 1.0)])
    await node.engine.flush([R])
    [first] = await node.store.list(sst_folder(R))
    await node.put(10, [("h1", 2, 1.0)])
    await node.engine.flush([R], merge=True)
    [merged] = files(node)

    async def gate(operation: str, key: str, when: str) -> None:
        await _keeping(first)(operation, key, when)
        if (operation, when) == ("create", "before") and key.endswith(".parquet") and merged.key in bucket.objects:
            raise StoreUnavailable("no room")

    node.store.gate = gate
    await node.put(10, [("h1", 1 << 62, 1.0)])
    await asyncio.sleep(10)
    node.tell(schema=replace(V1, version=V1.version + 1), ttl_ms=1)
    await asyncio.sleep(600)
    assert node.info(R).memtable_bytes == 0
    await node.kill()


async def test_a_tombstone_that_cannot_be_read_keeps_no_later_drop(bucket: Bucket) -> None:
    """No dropped table gave its room back again."""

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "get" and key.startswith(manifest_folder(R)):
            raise StoreUnavailable(f"get {key}: Input/output error")

    node, regions = await Node(bucket, "a", 1).start(), (R, R + 1)
    for region in regions:
        await node.open(10, region)
        await node.put(10, [("h1", 1, 1.0)], region)
    await node.engine.flush([])
    node.tell(*(order(OrderKind.DROP, 11, region) for region in regions))
    await asyncio.sleep(5)
    node.store.gate = gate
    await asyncio.sleep(3 * QUIET.delete_grace_ms / 1000)
    assert [len(await node.store.list(sst_folder(region))) for region in regions] == [1, 0]
    await node.kill()

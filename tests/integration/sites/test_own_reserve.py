"""A site that has less room than its own `reserve_bytes` takes no more files, and nothing else stops for it."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import StoreUnavailable
from groundwork.objects.sites import SitesStore
from groundwork.owned.log import SNAPSHOTS
from sitestore.core.body import LOGGED_BYTES
from sitestore.service import Service
from tests.integration.raft.cluster import until
from tests.integration.sites.test_healing import BODIES, damage, filled, gauges, is_whole
from tests.integration.sites.test_losses import insist
from tests.stores import NAMES, Stores

LARGE = BODIES["large"]


async def _puts_off(store: Service, count: int) -> None:
    """Wait until it has looked for so many files, and has left them where they are."""
    had, unseen, due = store._bodies.files(), store._machine.unseen, store._machine.due
    await until(lambda: len(unseen) - len(due) == count or store._bodies.files() != had, "it has looked for them")
    assert (store._bodies.files(), store.status().lacking) == (had, count)
    assert gauges(store, "lacking_bodies") == [count]


@pytest.mark.slow
async def test_files_go_to_the_two_others_until_there_is_room(tmp_path: Path) -> None:
    """Full to the last byte it would leave the majority, and no delete could free it. Its clients notice nothing."""
    async with filled(tmp_path) as stores:
        full, alone = stores.running["store-1"], SitesStore([stores.configs["store-1"].listen], None)
        stores.leave_room("store-1", -1)
        had, near = full._bodies.files(), stores.client("store-1")
        await near.create("near", LARGE)
        await stores.client("store-2").create("far", LARGE)
        assert [len(stores.running[name]._bodies.files()) for name in ("store-2", "store-3")] == [3, 3]
        assert await near._choose() is near._sites[0], "appends stay in their own site"
        await _puts_off(full, 2)
        assert full._bodies.files() == had
        assert await alone.get_many(["near", "far"]) == [LARGE, LARGE]
        with pytest.raises(StoreUnavailable, match="no room for it beyond its reserve_bytes"):
            await alone.create("nowhere", LARGE)
        await alone.close()
        stores.leave_room("store-1", 1 << 30)
        await until(lambda: not full.status().lacking, "it has copied them")
        assert gauges(full, "lacking_bodies") == [0]
        assert is_whole(full)


@pytest.mark.slow
async def test_full_sites_heal_and_say_what_is_lost(tmp_path: Path) -> None:
    """P1: disks of one size are full together. Damage must not wait for room, nor a reader for what nobody has."""
    async with filled(tmp_path) as stores:
        first, second, _ = stores.running.values()
        stores.leave_room("store-2", -1)
        await stores.client().create("gone", LARGE)
        await _puts_off(second, 1)
        for name in NAMES:
            stores.leave_room(name, -1)
        (body,) = second._machine.unseen.values()
        for name in ("store-1", "store-3"):
            (tmp_path / name / "bodies" / "large" / body.file).unlink()
        with pytest.raises(StoreUnavailable):
            await second._copies.piece("gone", body, 0)
        await until(lambda: second.status().lost, "it counts as lost")
        await stores.client().delete(["gone"])
        await until(lambda: first.status().objects == len(BODIES), "it is deleted")

        damage(stores, "store-1")
        await first._verifier.verify_once()
        await until(lambda: is_whole(first), "it is healed")


@pytest.mark.slow
async def test_the_witness_keeps_what_a_full_site_of_a_pair_lacks(tmp_path: Path) -> None:
    """P1: it is the second copy, until that site has room and has copied the file."""
    stores = Stores(tmp_path, witness="store-3")
    await stores.start()
    full, other, witness = (stores.running[name] for name in NAMES)
    stores.leave_room("store-1", -1)
    await stores.client("store-1").create("k", LARGE)
    await _puts_off(full, 1)
    await witness._neighbours.look()
    await witness._witness.give_up_files()
    witness._bodies.sync().result()  # it has done all that it was told before
    assert [len(store._bodies.files()) for store in (full, other, witness)] == [0, 1, 1]
    stores.leave_room("store-1", 1 << 30)
    await until(lambda: not witness._bodies.files(), "the witness has given it up")
    assert is_whole(full)
    await asyncio.gather(stores.hang_up(), stores.stop())


@pytest.mark.slow
async def test_a_new_disk_that_is_too_small_counts_for_the_majority(tmp_path: Path) -> None:
    """It gets the names and what came through the log, and reads files from the others."""
    async with filled(tmp_path) as stores:
        await stores.lose("store-3")
        stores.configs["store-3"] = replace(stores.configs["store-3"], reserve_bytes=1 << 60)
        await stores.start("store-3")
        await _puts_off(stores.running["store-3"], 1)
        await stores.stop("store-2")
        assert await insist(lambda: stores.client("store-3").get_many(list(BODIES))) == list(BODIES.values())


@pytest.mark.slow
async def test_p1_a_full_site_still_copies_the_snapshot_of_a_standalone(tmp_path: Path) -> None:
    """P1: it had deleted the one before. When the two other sites were lost, so were all tables."""
    stores = Stores(tmp_path)
    await stores.start()
    try:
        stores.leave_room("store-3", -1)
        client, full = stores.client(), stores.running["store-3"]
        await client.create("regions/file", bytes(LOGGED_BYTES + 1))
        await client.create(f"{SNAPSHOTS}1", bytes(LOGGED_BYTES + 2))
        wanted = (2, LOGGED_BYTES + 1)
        await until(lambda: (full.status().objects, full.status().lacking_bytes) == wanted, "it lacks only the file")
    finally:
        await stores.hang_up()
        await stores.stop()

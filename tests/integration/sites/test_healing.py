"""Bytes on a disk go bad, or go away and come back: each store mends its own copy."""

import asyncio
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from groundwork.core.errors import Lost, StoreUnavailable
from groundwork.objects.sites import SitesStore
from groundwork.raft.moved import Moved
from sitestore.environment import LIMITS
from sitestore.service import Service
from tests.integration.raft.cluster import until
from tests.stores import NAMES, Stores

BODIES = {"logged": b"a" * 20_000, "large": b"b" * 1_200_000}
PATIENCE_S = 20.0  # only there to end a broken run


def is_whole(store: Service) -> bool:
    """Whether its own disk has every byte that its names stand for."""
    bodies = [body for _, body in store._machine.names.bodies()]
    return all(store._bodies.read(body, number) for body in bodies for number in range(body.pieces))


def gauges(store: Service, *names: str) -> list[float | None]:
    """What Prometheus would get now."""
    store._refresh()
    return [store._metrics.registry.get_sample_value(f"sitestore_{name}") for name in names]


@asynccontextmanager
async def filled(folder: Path) -> AsyncIterator[Stores]:
    """Three stores, of which each has all of BODIES."""
    stores = Stores(folder)
    await stores.start()
    try:
        for key, body in BODIES.items():
            await stores.client().create(key, body)
        sites = stores.running.values()
        await until(lambda: all(s.status().objects == len(BODIES) and not s.status().lacking for s in sites), "copies")
        async with asyncio.timeout(PATIENCE_S):
            yield stores
    finally:
        await stores.hang_up()
        await stores.stop()


def damage(stores: Stores, name: str) -> None:
    """Spoil the end of each body on one disk. Sizes stay as they are."""
    for path in (stores.folder / name / "bodies").rglob("0*"):
        with path.open("r+b") as file:
            file.seek(max(map(len, BODIES.values())) - 9 if path.parent.name == "large" else 10_000)
            file.write(b"damage")
    assert not is_whole(stores.running[name])


@pytest.mark.slow
async def test_a_store_that_catches_up_logs_no_line_for_each_body(tmp_path: Path) -> None:
    """A new disk filled the journal of its host."""
    async with filled(tmp_path) as stores:
        for number in range(5):
            await stores.client().create(f"file-{number}", BODIES["large"])
        await stores.lose("store-3")
        with capture_logs() as said:
            await stores.start("store-3")
            await until(lambda: sum(line.get("bodies", 0) for line in said) > 5, "it tells of all its files")
        assert len([line for line in said if "copied" in line["event"] and line["log_level"] != "debug"]) < 6


@pytest.mark.slow
async def test_damage_is_read_from_another_site_and_healed(tmp_path: Path) -> None:
    """Bytes that fail their checksum are never answered; the site that has them copies the body anew."""
    async with filled(tmp_path) as stores:
        damage(stores, "store-1")
        # One that knows the others, too, may ask whom it is connected to first.
        store = SitesStore([stores.configs["store-1"].listen], None)
        assert await store.get_many(list(BODIES)) == list(BODIES.values())
        await store.close()
        await until(lambda: not stores.running["store-1"].status().lacking, "it lacks nothing")
        assert is_whole(stores.running["store-1"])
        assert [stores.running[name].status().damaged for name in NAMES] == [2, 0, 0]
        assert [gauges(stores.running["store-1"], "damaged_objects_total") for _ in range(2)] == [[2], [2]]


@pytest.mark.slow
async def test_damage_that_a_store_finds_at_its_start_is_counted(tmp_path: Path) -> None:
    """It was healed without a word. What a store has only missed, or lost with its disk, is no damage."""
    stores = Stores(tmp_path, replace(LIMITS, journal_entries_max=20, journal_tail_entries=2))
    sites = stores.running
    try:
        await stores.start()
        for key, body in [*BODIES.items(), *((f"other/{number}", b"x") for number in range(30))]:
            await stores.client().create(key, body)
        await until(lambda: (tmp_path / "store-1" / "raft" / "snapshot").exists(), "no log brings the small one again")
        await until(lambda: is_whole(sites["store-1"]), "it has all")
        damage(stores, "store-1")
        (file,) = sites["store-1"]._bodies.files()
        await stores.stop("store-1")
        (tmp_path / "store-1" / "bodies" / "large" / file).write_bytes(b"cut")
        for key, body in BODIES.items():
            await stores.client("store-2").create(f"missed/{key}", body)
        await stores.start("store-1")
        await until(lambda: not sites["store-1"].status().lacking and is_whole(sites["store-1"]), "it is healed")
        await stores.lose("store-3")
        await stores.start("store-3")
        await until(lambda: not sites["store-3"].status().lacking, "the new disk is filled")
        assert [sites[name].status().damaged for name in NAMES] == [2, 0, 0]
    finally:
        await stores.hang_up()
        await stores.stop()


@pytest.mark.slow
async def test_damage_that_nobody_reads_is_healed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: else the copies of an old file would go bad one after the other, and nobody would know."""
    monkeypatch.setattr("sitestore.verifying.VERIFY_S", 0.05)
    async with filled(tmp_path) as stores:
        damage(stores, "store-1")
        await until(lambda: is_whole(stores.running["store-1"]), "it is healed")


@pytest.mark.slow
async def test_what_is_lost_is_looked_for_while_all_else_is_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Reading a large disk takes days. A file that is put back must not count as lost for so long."""
    monkeypatch.setattr("sitestore.verifying.VERIFY_S", 0.05)
    monkeypatch.setattr("sitestore.verifying.VERIFIED_BYTES_A_SECOND", 1)
    async with filled(tmp_path) as stores:
        store = stores.running["store-1"]
        await until(lambda: store._verifier._verifying._free_at, "it has begun to read its disk")
        (file,) = store._bodies.files()
        for name in NAMES:
            (tmp_path / name / "bodies" / "large" / file).rename(tmp_path / name / "aside")
        with pytest.raises((StoreUnavailable, Lost)):  # from now on the stores look for it
            await stores.client().get("large")
        await until(lambda: store.status().lost, "it counts as lost")
        assert gauges(store, "lost_objects") == [1]
        (tmp_path / "store-1" / "aside").rename(tmp_path / "store-1" / "bodies" / "large" / file)
        await until(lambda: not store.status().lost and not store.status().lacking, "it is found")
        assert gauges(store, "lost_objects") == [0]
        assert is_whole(store)


async def _lose_the_file(stores: Stores, folder: Path) -> Callable[[str], object]:
    """Until store-1 counts it as lost. What is returned puts it back into a site."""
    store = stores.running["store-1"]
    (file,) = store._bodies.files()
    for name in NAMES:
        (folder / name / "bodies" / "large" / file).rename(folder / name / "aside")
    with pytest.raises((StoreUnavailable, Lost)):
        await stores.client("store-1").get_part("large", 0, 10)
    await until(lambda: all(one.status().lost for one in stores.running.values()), "it counts as lost")
    return lambda name: (folder / name / "aside").rename(folder / name / "bodies" / "large" / file)


@pytest.mark.slow
@pytest.mark.parametrize(("site", "whole"), [("store-1", False), ("store-2", False), ("store-2", True)])
async def test_p1_no_reader_is_told_of_a_loss_that_is_over(tmp_path: Path, site: str, whole: bool) -> None:
    """P1: for an hour the store said that no site has the file, and `accept-loss` gave up its rows on that word."""
    async with filled(tmp_path) as stores:
        put_back, client = await _lose_the_file(stores, tmp_path), stores.client("store-1")
        read = partial(client.get, "large") if whole else partial(client.get_part, "large", 0, len(BODIES["large"]))
        with pytest.raises(Lost):
            await read()
        put_back(site)
        assert await read() == BODIES["large"]


@pytest.mark.slow
async def test_what_is_lost_is_looked_for_when_another_store_starts(tmp_path: Path) -> None:
    """Its disk may be mounted again. Until that is copied, the last copy is on it."""
    async with filled(tmp_path) as stores:
        put_back = await _lose_the_file(stores, tmp_path)
        await stores.running.pop("store-2").stop()
        put_back("store-2")
        await stores.start("store-2")
        await until(lambda: all(map(is_whole, stores.running.values())), "all have it")


@pytest.mark.slow
async def test_damage_that_another_site_meets_is_healed(tmp_path: Path) -> None:
    """Nobody reads at store-2 but store-1, which asks it first."""
    async with filled(tmp_path) as stores:
        first = stores.running["store-1"]
        damage(stores, "store-1")
        damage(stores, "store-2")
        for key, body in first._machine.names.bodies():
            first._copies._sources._ask_last("store-3")
            assert BODIES[key].endswith(await first._copies.piece(key, body, body.pieces - 1, patience_s=None))
            # Its own healing changes whom it asks first, so that has to be over before the next read.
            await until(lambda: not first.status().lacking, "store-1 is healed")
        await until(lambda: is_whole(stores.running["store-2"]), "it is healed")


@pytest.mark.slow
@pytest.mark.parametrize("damaged", [("store-1", "store-2"), ("store-2",)])
async def test_a_new_witness_keeps_a_file_until_both_others_have_it_whole(
    tmp_path: Path, damaged: tuple[str, ...]
) -> None:
    """P1: their files have the right names and sizes, and nobody has read them since they went bad."""
    async with filled(tmp_path) as stores:
        for name in damaged:
            damage(stores, name)
        await stores.stop()
        stores.configs = {name: replace(config, witness="store-3") for name, config in stores.configs.items()}
        await stores.start()
        await until(lambda: not stores.running["store-3"]._bodies.files(), "the witness has given up its file")
        assert is_whole(stores.running["store-1"])
        assert is_whole(stores.running["store-2"])


@pytest.mark.slow
async def test_a_witness_takes_no_silence_for_a_yes(tmp_path: Path) -> None:
    """P1: a site may go away after it has said that it lacks nothing, and before it has read its file."""
    async with filled(tmp_path) as stores:
        third = stores.running["store-3"]
        body = dict(third._machine.names.bodies())["large"]
        assert await third._witness._may_go("large", body)
        await stores.running.pop("store-1").stop()
        assert not await third._witness._may_go("large", body)


@pytest.mark.slow
async def test_a_witness_keeps_a_small_body_that_the_others_count_as_lost(tmp_path: Path) -> None:
    """P1: its disk was not mounted when they asked for it. They lack nothing else, and it has the last copy."""
    stores = Stores(tmp_path, replace(LIMITS, journal_entries_max=20, journal_tail_entries=2))
    sites, body = stores.running, BODIES["logged"]
    try:
        await stores.start()
        store = stores.client()
        await store.create("lost", body)
        for number in range(30):  # until it is in no log any more
            await store.create(f"other/{number}", body)
        await until(lambda: all((tmp_path / name / "raft" / "snapshot").exists() for name in NAMES), "snapshots")
        for name in ("store-1", "store-2"):
            damage(stores, name)
        await stores.stop()
        stores.configs = {name: replace(config, witness="store-3") for name, config in stores.configs.items()}
        (tmp_path / "store-3").rename(tmp_path / "not-mounted")
        await stores.start()
        await until(lambda: [sites[name].status().lost for name in NAMES] == [1, 1, 0], "both count it as lost")
        for name in ("store-1", "store-2"):  # the witness must not depend on how soon they look again
            sites[name]._neighbours._restarted = lambda: None
        await stores.lose("store-3")
        (tmp_path / "not-mounted").rename(tmp_path / "store-3")
        await stores.start("store-3")

        def kept() -> set[str]:
            witness = sites["store-3"]
            return {key for key, body in witness._machine.names.bodies() if witness._bodies.read(body)}

        await until(lambda: kept() <= {"lost"}, "the witness has given up all others")
        assert kept() == {"lost"}
        for name in ("store-1", "store-2"):
            sites[name]._machine.look_for_lost()
        await until(lambda: not kept(), "the witness has given up that one, too")
        assert is_whole(sites["store-1"]) and is_whole(sites["store-2"])
    finally:
        await stores.hang_up()
        await stores.stop()


@pytest.mark.slow
async def test_one_unreadable_file_does_not_cost_a_client_its_last_store(tmp_path: Path) -> None:
    """Only the store that is away has it. The two others say so, and both were left: writes then went to any."""
    async with filled(tmp_path) as stores:
        leader = stores.running["store-1"].status().leader_id
        away = next(name for name in NAMES if name != leader)
        await stores.stop(away)
        for name in stores.running:
            damage(stores, name)
        store = stores.client(away)
        await store._choose()
        await until(lambda: [site.is_there for site in store._sites] == [False, True, True], "it has the two others")
        with pytest.raises(StoreUnavailable, match="no site that answers has the body"):
            await store.get("large")
        assert any(site.is_there and not site.is_in_doubt for site in store._sites)


@pytest.mark.slow
@pytest.mark.parametrize("deleted", ["large", "00000000"])
async def test_p1_bodies_that_are_deleted_under_a_store_come_back(tmp_path: Path, deleted: str) -> None:
    """P1: for an hour it said that any one site may be lost."""
    async with filled(tmp_path) as stores:
        store, path = stores.running["store-1"], tmp_path / "store-1" / "bodies" / deleted
        await store._spot_check.look()
        assert not store.status().lacking
        (shutil.rmtree if deleted == "large" else Path.unlink)(path)
        await store._spot_check.look()
        await until(lambda: is_whole(store) and not store.status().lacking, "it has them again")


@pytest.mark.slow
async def test_p1_bodies_that_a_late_mount_hides_come_back(tmp_path: Path) -> None:
    """P1: that disk has the oldest bodies, so the store had not noticed, and said that any one site may be lost."""
    async with filled(tmp_path) as stores:
        store, folder = stores.running["store-1"], tmp_path / "store-1" / "bodies"
        await store._spot_check.look()
        older = shutil.copytree(folder, tmp_path / "older")
        await stores.client("store-1").create("later", bytes(1 << 20))
        await until(lambda: len(list(folder.glob("large/*"))) == 2 and not store.status().lacking, "it has both")
        folder.rename(tmp_path / "hidden")
        older.rename(folder)
        await store._spot_check.look()
        await until(lambda: len(list(folder.glob("large/*"))) == 2 and not store.status().lacking, "it has both again")


@pytest.mark.slow
async def test_a_store_whose_bodies_are_gone_says_so_and_gets_them_back(tmp_path: Path) -> None:
    """It ended with a traceback."""
    async with filled(tmp_path) as stores:
        (tmp_path / "store-1" / "bodies").rename(tmp_path / "hidden")
        with pytest.raises(Moved, match="store-1/bodies is gone"):
            async with asyncio.timeout(PATIENCE_S):
                await stores.running["store-1"].failed()
        await stores.stop("store-1")
        await stores.start("store-1")
        store = stores.running["store-1"]
        await until(lambda: not store.waits_for() and is_whole(store), "it has them again")
        assert list((tmp_path / "store-1" / "bodies").glob("large/*"))

"""What several faults, one after the other, may not take from three stores; histories by chance are in `make soak`."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

import pytest

from groundwork.objects.sites import MESSAGE_BODY_MAX, SitesStore
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.raft import RaftLimits
from sitestore.agreement import MUCH_S
from sitestore.copies import COPIED_BYTES_A_SECOND
from tests.sim.processes import Crashed
from tests.sim.rot import OF_FILES, OF_SMALL_ONES, is_whole
from tests.sim.stores import StoreHost
from tests.sim.stores_alone import StoresAlone

FILLED_MIB = 20


class Told(StoresAlone):
    """Nothing happens but what the story says. Then all heals, and every acknowledged object must be there."""

    def __init__(self, story: "Callable[[Told], Awaitable[None]]", layout: str = "sites") -> None:
        super().__init__(2, layout)
        self._story = story
        self.sizes.raft = RaftLimits(journal_entries_max=12, journal_tail_entries=2, chunk_bytes=2_000)
        self.sizes.copied_bytes_a_second = COPIED_BYTES_A_SECOND
        self.sizes.sweep_s = 1_000.0  # each would have the log cut again, and all that it waits for synced

    async def _what_happens(self) -> None:
        await self._story(self)


def _is_killed_at_its_sync(store: StoreHost) -> None:
    """Once it has written what it lacked, and before that is durable: it is for its next process to see to it."""
    disk, sync = store.disk, store.disk.sync

    def killed(descriptor: int) -> None:
        if disk._paths[descriptor].parent == store.bodies:
            store.crash()
            raise Crashed(store.name)
        sync(descriptor)

    disk.sync = killed  # type: ignore[method-assign]


def _tells_what_it_gives(store: StoreHost, gave: set[str]) -> None:
    copies = store.service._copies
    own_piece = copies.own_piece

    async def told(key: str, raw: bytes, number: int) -> pb.Piece:
        gave.add(store.name)
        return await own_piece(key, raw, number)

    copies.own_piece = told  # type: ignore[method-assign]


def _tell(story: Callable[[Told], Awaitable[None]], layout: str = "sites") -> None:
    assert Told(story, layout).run().failures == []


@pytest.mark.parametrize("layout", ["sites", "pair"])
@pytest.mark.slow
def test_what_was_copied_outlasts_a_power_cut(layout: str) -> None:
    """P1: a store that says it has everything has it on its disk, and not in the memory of its machine."""

    async def story(world: Told) -> None:
        await asyncio.sleep(3.0)
        await world.ends_writing()
        for store in world.stores:  # each loses its disk, once the one before has everything again
            world.nemesis.sites.burn(store, 0.0)
            store.start()
            if layout == "sites" or store is not world.stores[2]:  # a witness copies nothing
                _is_killed_at_its_sync(store)
                starts = store.starts
                assert await world.holds_within(lambda: store.starts > starts, 9.0)  # noqa: B023  # awaited here
            await world.well()
        world.nemesis.sites.all_lose_power()
        await asyncio.sleep(2.0)

    _tell(story, layout)


@pytest.mark.parametrize("layout", ["sites", "pair"])
@pytest.mark.slow
def test_p1_damage_that_no_client_meets_is_healed(layout: str) -> None:
    """P1: each kind is found by the store itself, and then the sites that had the good copies may burn."""

    async def story(world: Told) -> None:
        await asyncio.sleep(3.0)
        await world.ends_writing()
        await world.well()
        for kind in OF_FILES + OF_SMALL_ONES:
            damage = world.rot.damage(kind)
            assert damage is not None and not is_whole(damage.store, damage.body)
            assert world.stored.bear_a_loss() == (layout == "sites")
            await world.well()
            assert is_whole(damage.store, damage.body), kind
        for store in world.stores:
            world.nemesis.sites.burn(store, 0.0)
            store.start()
            await world.well()

    _tell(story, layout)


def test_a_site_that_is_filled_leaves_room_for_writers() -> None:
    """Copies are bounded in bytes a second, and the store that leads gives none: every writer waits for it."""

    async def story(world: Told) -> None:
        user, store, gave = world.users[0], world.stores[2], set[str]()
        for number in range(FILLED_MIB):
            await user.ask(lambda: user.writer.store.create(f"large/{number}", bytes(1 << 20)))  # noqa: B023  # awaited here
        await world.ends_writing()
        await world.well()
        world.nemesis.sites.burn(store, 0.0)
        store.start()

        def copies() -> bool:
            status = store.status()
            return status is not None and not status.waits_for and status.lacking > 0

        for other in world.stores[:2]:
            _tells_what_it_gives(other, gave)
        assert await world.holds_within(copies, 9.0)
        leader_id = store.status().leader_id
        began_s = world.loop.time()
        await world.well()
        took_s = world.loop.time() - began_s
        assert gave == {"store-1", "store-2"} - {leader_id}
        assert 0.9 < took_s * COPIED_BYTES_A_SECOND / (FILLED_MIB << 20) < 2.0

    _tell(story)


@pytest.mark.slow
def test_p3_bodies_that_a_site_lacks_are_fetched_side_by_side() -> None:
    """P3: a witness lacks all, and so does a site with a new disk. Each would add a way to another site and back."""

    async def story(world: Told) -> None:
        user, keys = world.users[0], [f"claims/{number}" for number in range(25)]
        body = bytes(MESSAGE_BODY_MAX + 1)  # a file, which goes to the two sites only
        for key in keys:
            await user.ask(lambda: user.writer.store.create(key, body))  # noqa: B023  # awaited here
        await world.ends_writing()
        await world.well()
        witness, took_s = SitesStore([world.stores[2].address], None), []
        for some in (keys[:1], keys[:1], keys):
            began_s = world.loop.time()
            assert await user.ask(lambda: witness.get_many(some)) == [body] * len(some)  # noqa: B023  # awaited here
            took_s.append(world.loop.time() - began_s)
        await user.ask(witness.close)
        assert took_s[2] < 4 * took_s[1]

    _tell(story, "pair")


def test_a_store_that_is_alone_waits_in_peace() -> None:
    """It looks for the bodies that it knows of, and for a leader, and needs hardly any processor time for either."""

    async def story(world: Told) -> None:
        await asyncio.sleep(3.0)
        for store in world.stores:
            store.wanted = False
            store.crash()
        world.stores[0].start()
        await asyncio.sleep(6.0)  # the loop refuses to stand still
        assert "two " in world.users[0].writer.reason  # of three must be up, or must have it

    _tell(story)


@pytest.mark.slow
def test_the_next_leader_is_where_clients_write() -> None:
    """What they write waits for one way to another site then, and not for two: a failover writes as well."""

    async def story(world: Told) -> None:
        for _ in range(3):  # by chance it would be so one time in eight
            await world.well()
            old = next(store for store in world.stores if store.service.status().leader_id == store.name)
            quiet, busy = (store for store in world.stores if store is not old)
            user = world.users[world.stores.index(quiet)]
            user.wanted = False
            user.crash()
            await asyncio.sleep(MUCH_S + 1.0)
            old.wanted = False
            old.crash()
            assert await world.holds_within(lambda: busy.service.status().leader_id not in ("", old.name), 4.0)  # noqa: B023
            assert busy.service.status().leader_id == busy.name
            old.start()
            user.start()

    _tell(story)


def test_p1_no_site_may_be_lost_before_the_log_is_applied() -> None:
    """P1: after a power cut all know their leader before they know their names, and so what they lack."""

    async def story(world: Told) -> None:
        user = world.users[0]
        await world.ends_writing()
        await user.ask(lambda: user.writer.store.create("last", b"body"))
        objects = max(store.status().objects for store in world.stores)
        world.nemesis.sites.all_lose_power()
        while not world.stored.bear_a_loss():  # noqa: ASYNC110  it must not be said for a moment, either
            await asyncio.sleep(0.002)
        assert [store.status().objects for store in world.stores] == [objects] * 3
        await asyncio.sleep(5.0)  # the users notice meanwhile that their connections are gone

    _tell(story)


@pytest.mark.parametrize("layout", ["sites", "pair"])
@pytest.mark.slow
def test_new_files_raise_no_alarm(layout: str) -> None:
    """Each store counts a new file as lacking until it has looked for it, although two have it by then."""

    async def story(world: Told) -> None:
        await asyncio.sleep(3.0)
        await world.ends_writing()
        await world.well()

        async def put(store: SitesStore, name: str) -> None:
            for number in range(5):
                await store.create(f"{name}/{number}", bytes(MESSAGE_BODY_MAX + 1))

        putting = asyncio.gather(*(u.ask(partial(put, u.writer.store, u.name)) for u in world.users))
        while not putting.done():
            assert world.stored.bear_a_loss(), world.stored.how_they_are()
            await asyncio.sleep(0.001)
        await putting

    _tell(story, layout)

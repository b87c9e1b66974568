"""A new watcher of routes holds up nobody: what it is sent is made in slices, tables as well as routes."""

import asyncio
import cProfile
import random
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import Refused
from groundwork.core.route_cache import RouteCache
from groundwork.core.wire import route_from_wire, route_to_wire, table_from_wire, table_to_wire
from groundwork.protos.metasrv.v1 import catalog_pb2, nodes_pb2, routes_pb2, types_pb2
from metasrv.api.dashboard import Summary
from metasrv.api.metrics import Metrics
from metasrv.api.nodes import Nodes
from metasrv.api.operations import EVENTS_IN_SLICE, Admin
from metasrv.api.parts import Parts
from metasrv.api.route_news import (
    NEW_OWNERS_S,
    TOLD_IN_A_TURN,
    WORK_IN_EVENT_MAX,
    WORK_IN_SNAPSHOT_MAX,
    RouteNews,
    Told,
)
from metasrv.api.routes import Routes
from metasrv.api.status import StatusFace
from metasrv.api.tables import SLICE_BYTES, Catalog
from metasrv.core import commands as c
from metasrv.core.replicated.routes import live_tables, table_routes
from tests.core.metasrv.test_properties import MAKERS
from tests.core.metasrv.world import COLUMNS, Agent, World, lane_of
from tests.integration.metasrv.world import configs
from tests.sim.clock import SimClock, run_sim
from tests.sim.solo import SoloConsensus


def _world() -> World:
    world = World()
    world.add("dn-1", "site-1/zone-a", capacity=100_000)
    world.run(600)
    world.create_table("cpu", 1)
    return world


def _parts(world: World) -> Parts:
    consensus = SoloConsensus(world.machine, "metasrv-1")
    return Parts(configs(Path(), 1)[0], SimClock(), world.machine, consensus, Metrics())


async def _watch(world: World) -> AsyncIterator[routes_pb2.RoutesEvent]:
    async for body in Routes(_parts(world)).Watch(routes_pb2.WatchRequest(), None):
        yield _event(body)


def _event(body: bytes) -> routes_pb2.RoutesEvent:
    return routes_pb2.RoutesEvent.FromString(body)


def _same(cache: RouteCache, world: World) -> bool:
    state = world.machine.state
    tables = {t.name: table_from_wire(table_to_wire(t)) for t in state.tables.values() if not t.dropping}
    owners = {r: x.lane.node_id for r, x in state.regions.items() if r >> 32 in {t.table_id for t in tables.values()}}
    held = {r: route.node_id for r in owners if (route := cache.route(r)) is not None}
    return {t.name: t for t in cache.tables()} == tables and held == owners


async def test_tables_and_routes_come_in_slices() -> None:
    """No slice is more work than another, however many tables and regions there are; together they are everything."""
    world = _world()
    for n in range(WORK_IN_EVENT_MAX // 2):
        world.create_table(f"small-{n}", 1)
    world.create_table("big", 2 * WORK_IN_EVENT_MAX)
    cache, slices = RouteCache(), 0
    async for event in _watch(world):
        slices += 1
        columns = sum(1 + len(t.columns) for t in event.tables)
        assert len(event.routes) + columns <= WORK_IN_SNAPSHOT_MAX + len(COLUMNS)
        assert len(event.SerializeToString()) < 150 * WORK_IN_EVENT_MAX
        cache.apply_event(event)
        if not event.more:
            break
    assert slices >= 4
    assert _same(cache, world)


async def test_long_tables_of_few_columns_come_in_slices_too() -> None:
    """Comments, ranges and past columns count: a slice above 64 MiB would reach no frontend, however often it asked."""
    world = _world()
    columns = (replace(COLUMNS[0], comment="x" * 500_000), *COLUMNS[1:])
    for n in range(8):
        world.propose(c.CreateTable(name=f"t{n}", columns=columns, lanes=(lane_of(world, "dn-1"),), placement=(0,)))
    sizes = [len(told.body) async for told in RouteNews(world.machine).told(0)]
    assert max(sizes) < 2_000_000 < sum(sizes)


async def test_who_missed_the_same_is_told_the_same() -> None:
    """What a failover changed is made once, not for each of a thousand frontends; who is far behind begins again."""
    world = _world()
    news, began = RouteNews(world.machine, changes_max=2), world.machine.state.revision
    world.create_table("first", 2 * WORK_IN_EVENT_MAX)
    one, other = [[event async for event in news.told(began)] for _ in range(2)]
    assert len(one) == 3
    assert all(mine is theirs for mine, theirs in zip(one, other, strict=True))
    assert not _event(one[0].body).snapshot
    later = one[0].revision
    assert [list(_event(told.body).tables) async for told in news.told(later)] == [[]]
    for name in ("second", "third"):
        world.create_table(name, 1)
    tables = [[table.name for table in _event(told.body).tables] async for told in news.told(later)]
    assert tables == [["second", "third"]]
    assert _event((await anext(news.told(began))).body).snapshot


async def _all(told: AsyncIterator[Told]) -> routes_pb2.RoutesEvent:
    return _event(b"".join([event.body async for event in told]))


async def test_snapshots_that_are_read_at_the_same_time_are_encoded_once() -> None:
    """P7: after a cold start all frontends ask. Each waited for the slices of all others, and would have given up."""
    world = _world()
    world.create_table("big", 4 * WORK_IN_SNAPSHOT_MAX)
    news = RouteNews(world.machine)

    async def encoded(readers: int) -> int:
        with cProfile.Profile() as profile:
            heard = await asyncio.gather(*(_all(news.told(0)) for _ in range(readers)))
        assert {len(event.routes) for event in heard} == {len(world.machine.state.regions)}
        return sum(entry.callcount for entry in profile.getstats() if entry.code is route_to_wire.__code__)

    assert await encoded(3 * TOLD_IN_A_TURN) == len(world.machine.state.regions)
    assert await encoded(1) == len(world.machine.state.regions), "the pieces are kept though nobody reads"


@pytest.mark.parametrize("seed", range(3))
def test_a_snapshot_beside_a_slow_reader_has_nothing_that_is_out_of_date(seed: int) -> None:
    """The pieces are kept for as long as that one reads. Nothing that changed before a snapshot is told after it."""

    async def story() -> None:
        world, chance = _world(), random.Random(seed)
        world.add("dn-2", "site-2/zone-a", capacity=100_000)
        world.run(600)
        world.create_table("t0", 2 * WORK_IN_SNAPSHOT_MAX)
        machine, news = world.machine, RouteNews(world.machine)
        earlier = list(machine.snapshot())
        slow = news.told(0)
        await anext(slow)
        for step in range(150):
            if step == 100:
                machine.restore(earlier)
                await anext(slow)
                await anext(slow := news.told(0))
            machine.apply(machine.state.revision + 1, c.encode(chance.choice(MAKERS)(machine.state, chance.randrange)))
            await asyncio.sleep(NEW_OWNERS_S)
            told, tables = await _all(news.told(0)), live_tables(machine.state)
            assert sorted(told.tables, key=lambda table: table.table_id) == list(map(table_to_wire, tables))
            routes = [route for table in tables for route in table_routes(machine.state, table.table_id)]
            assert sorted(map(route_from_wire, told.routes), key=lambda route: route.region_id) == routes

    run_sim(story())


async def test_who_comes_back_is_told_all_that_he_missed_before_it_is_whole() -> None:
    """He got what was made for others long ago, and wrote by it as if he were up to date."""
    world = _world()
    routes = Routes(_parts(world))
    request = routes_pb2.WatchRequest(from_revision=world.machine.state.revision)
    for names in (["first"], ["first", "second"]):
        world.create_table(names[-1], 1)
        heard: list[str] = []
        async for body in routes.Watch(request, None):
            heard += [table.name for table in _event(body).tables]
            if not _event(body).more:
                break
        assert heard == names


@pytest.mark.slow
async def test_a_watcher_that_missed_a_failover_is_told_in_even_slices() -> None:
    """The first slice used to look up every route that had changed. Each is told once, however often it changed."""
    world = _world()
    for name in ("first", "second"):
        world.create_table(name, 2 * WORK_IN_EVENT_MAX)
    world.add("dn-2", "site-2/zone-a", capacity=100_000)
    world.run(600)
    news, state = RouteNews(world.machine), world.machine.state
    missed = news.told(state.revision)
    world.agents["dn-1"].running = False
    world.run(4_500)
    calls, heard, more = [], [], True
    while more:
        with cProfile.Profile() as profile:
            told = await anext(missed)
        calls.append(sum(entry.callcount for entry in profile.getstats()))
        heard += [(route.region_id, route.node_id) for route in _event(told.body).routes]
        more = told.more
    assert heard == sorted((region_id, "dn-2") for region_id, _ in state.regions.items())
    assert max(calls) < 1.2 * min(calls[:-1])


async def test_watchers_that_come_at_once_take_turns() -> None:
    """All frontends of a lost replica come to the others. Heartbeats are answered in between."""
    world = _world()
    routes, request = Routes(_parts(world)), routes_pb2.WatchRequest(from_revision=world.machine.state.revision)
    waiting = [asyncio.ensure_future(anext(routes.Watch(request, None))) for _ in range(4 * TOLD_IN_A_TURN)]
    while waiting:
        await asyncio.sleep(0)
        assert len([task.result() for task in waiting if task.done()]) <= TOLD_IN_A_TURN
        waiting = [task for task in waiting if not task.done()]


async def test_a_new_watcher_of_events_gets_them_in_slices() -> None:
    """The replicas keep thousands of them."""
    world = _world()
    for n in range(4 * EVENTS_IN_SLICE):
        world.propose(c.Note(kind="credit", sentence=str(n)))
    status = StatusFace(parts := _parts(world))
    heard: list[str] = []

    async def hear() -> None:
        async for event in Admin(parts, status, Summary(parts, status)).events(0, follow=False):
            heard.append(event.sentence)

    hearing = asyncio.ensure_future(hear())
    while not hearing.done():
        before = len(heard)
        await asyncio.sleep(0)
        assert len(heard) - before <= EVENTS_IN_SLICE
    assert heard == [event.sentence for event in world.machine.events()]


async def test_a_thousand_watchers_hold_up_no_decision() -> None:
    """P3: those who hear of a failover take turns, and each is still told the same while the leader decides more."""
    world = _world()
    news, told = RouteNews(world.machine), list[list[Told]]()

    async def hear(since: int) -> None:
        mine: list[Told] = []
        told.append(mine)
        while since < world.machine.state.revision:
            async for event in news.told(since):
                mine.append(event)
            since = event.revision

    began, in_turn = world.machine.state.revision, []
    world.create_table("first", 2 * WORK_IN_EVENT_MAX)
    hearing = [asyncio.ensure_future(hear(began)) for _ in range(4 * TOLD_IN_A_TURN)]
    while not all(task.done() for task in hearing):
        before = sum(map(len, told))
        await asyncio.sleep(0)
        in_turn.append(sum(map(len, told)) - before)
        if len(in_turn) == 10:
            world.create_table("second", 1)
    assert max(in_turn) == TOLD_IN_A_TURN
    assert {table.name for event in told[0] for table in _event(event.body).tables} == {"first", "second"}
    assert all(mine is theirs for others in told for mine, theirs in zip(told[0], others, strict=True))


def test_new_owners_are_decided_before_anybody_hears_of_a_loss() -> None:
    """P3: telling a thousand frontends of lost regions would hold up the failover. Without one they do hear of it."""

    async def story() -> None:
        world = _world()
        world.add("dn-2", "site-2/zone-a", capacity=100_000)
        world.run(600)
        news = RouteNews(world.machine)

        async def heard(since: int) -> list[tuple[str, int]]:
            told = [_event(event.body) async for event in news.told(since)]
            return [(route.node_id, route.phase) for event in told for route in event.routes]

        [route] = [region.lane for _, region in world.machine.state.regions.items()]
        other = {"dn-1": "dn-2", "dn-2": "dn-1"}[route.node_id]
        began = world.machine.state.revision
        world.propose(c.Release(node_id=route.node_id, incarnation=route.incarnation, witness="its host"))
        hearing = asyncio.ensure_future(heard(began))
        for _ in range(100):
            await asyncio.sleep(0)
        assert not hearing.done()
        world.run(100)
        [(owner, phase)] = await hearing
        assert (owner, phase) != (route.node_id, types_pb2.LOST)
        assert owner == other

        node, began = world.machine.state.nodes[other], world.machine.state.revision
        world.propose(c.Release(node_id=other, incarnation=node.incarnation, witness="its host"))
        assert await heard(began) == [(other, types_pb2.LOST)]

    run_sim(story())


def test_watchers_that_are_being_told_wait_for_the_next_failover() -> None:
    """P3: datanodes die one after the other. The news of the first failover held up the decision on the second."""

    async def story() -> None:
        world = _world()
        news, began = RouteNews(world.machine), world.machine.state.revision
        world.create_table("first", 2 * WORK_IN_EVENT_MAX)
        watchers = [news.told(since) for since in (began, 0)]
        for told in watchers:
            assert (await anext(told)).more
        world.propose(c.Release(node_id="dn-1", incarnation=world.agents["dn-1"].incarnation, witness="its host"))
        waiting = [asyncio.ensure_future(anext(told)) for told in watchers]
        assert not (await asyncio.wait(waiting, timeout=0.9 * NEW_OWNERS_S))[0]
        assert not (await asyncio.wait(waiting, timeout=0.2 * NEW_OWNERS_S))[1]

    run_sim(story())


async def test_what_changes_between_two_slices_follows() -> None:
    """A client that held tables of before ends with the cluster's, though some go and come while it is told."""
    world = _world()
    cache = RouteCache()

    async def take(watch: AsyncIterator[routes_pb2.RoutesEvent], slices: int = 0) -> None:
        """So many slices, or up to the last one."""
        while True:
            event = await anext(watch)
            cache.apply_event(event)
            slices -= 1
            if slices == 0 or not event.more:
                return

    await take(_watch(world))
    world.propose(c.DropTable(name="cpu"))
    world.run(100)
    assert not world.machine.state.tables
    for name in ("first", "second", "third"):
        world.create_table(name, WORK_IN_SNAPSHOT_MAX)
    await take(_watch(world), slices=2)  # and breaks
    watch = _watch(world)
    await take(watch, slices=2)
    assert cache.table("cpu") is not None, "nothing is gone before the last slice"
    world.propose(c.DropTable(name="first"))
    world.propose(c.DropTable(name="third"))
    world.create_table("fourth", 1)
    await take(watch)
    assert cache.table("cpu") is None
    await take(watch)
    assert _same(cache, world)


async def test_datanodes_that_all_ask_for_their_orders_hold_up_nobody() -> None:
    """P7: after a cold start they do, and leases are granted meanwhile: in each turn of the loop one gets an answer."""
    world = World()
    agents = [world.add(f"dn-{n}", f"site-{n % 2}/zone-a") for n in range(20)]
    world.run(600)
    world.create_table("cpu", 100)
    nodes, told = Nodes(_parts(world)), []

    async def ask(agent: Agent) -> None:
        who = types_pb2.Sender(node_id=agent.node_id, incarnation=agent.incarnation)
        async for reply in nodes.Orders(nodes_pb2.OrdersRequest(sender=who), None):
            if reply.snapshot:
                told.append(len(reply.orders))
                return

    asking = [asyncio.ensure_future(ask(agent)) for agent in agents]
    in_turn = []
    while len(told) < len(agents):
        before = len(told)
        await asyncio.sleep(0)
        in_turn.append(len(told) - before)
    await asyncio.gather(*asking)
    assert (sum(told), max(in_turn)) == (100, 1)


async def test_who_registers_again_while_it_waits_does_not_get_the_orders_of_its_successor() -> None:
    """T8: a snapshot has the orders of the present incarnation, whoever asked for it."""
    world = _world()
    nodes, agent = Nodes(_parts(world)), world.agents["dn-1"]
    who = types_pb2.Sender(node_id=agent.node_id, incarnation=agent.incarnation)
    replies = nodes.Orders(nodes_pb2.OrdersRequest(sender=who), None)
    async with nodes._one_snapshot:
        assert not (await anext(replies)).revision
        assert not agent.register().refused
    with pytest.raises(Refused, match="registered again"):
        await anext(replies)


async def test_a_long_list_of_tables_lets_others_work_and_is_of_one_revision() -> None:
    """A backup goes by that list."""
    world = _world()
    columns = (replace(COLUMNS[0], comment="x" * SLICE_BYTES), *COLUMNS[1:])
    for name in ("first", "second"):
        world.propose(c.CreateTable(name=name, columns=columns, lanes=(lane_of(world, "dn-1"),), placement=(0,)))
    revision = world.machine.state.revision
    listing = asyncio.ensure_future(Catalog(_parts(world)).ListTables(catalog_pb2.ListTablesRequest(), None))
    await asyncio.sleep(0)
    assert not listing.done()
    world.propose(c.DropTable(name="second"))
    world.create_table("third", 1)
    reply = await listing
    assert (reply.revision, [table.name for table in reply.tables]) == (revision, ["cpu", "first", "second"])

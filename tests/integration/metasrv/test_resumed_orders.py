"""A stream of orders goes on from the revision of its datanode, at a replica that may be ahead of it or behind."""

import asyncio
import contextlib
import copy
import random
from dataclasses import dataclass, field
from itertools import product

import pytest

from groundwork.core.ids import table_of
from groundwork.core.orders import Order, OrderKind, Orders, TrimOrder
from groundwork.core.table import Column, ColumnRole
from groundwork.core.wire import orders_from_wire
from metasrv.api.feeds import Feed
from metasrv.api.order_writer import ORDERS_IN_SLICE, OrderWriter
from metasrv.api.state_feeds import Key, StateFeeds
from metasrv.core import commands as c
from metasrv.core.machine import CHANGES_MAX, Machine
from metasrv.core.replicated.orders import orders_of, trim_orders_of
from metasrv.core.replicated.state import ClusterState
from tests.core.metasrv.test_properties import MAKERS, gist
from tests.core.metasrv.world import COLUMNS, World, lane_of
from tests.sim.clock import run_sim

NODE = "dn-1"
CHANGES = 14  # in one history


@dataclass
class View:
    """What the datanode knows."""

    revision: int
    orders: dict[int, Order]
    schemas: dict[int, int]
    trims: set[TrimOrder] = field(default_factory=set)

    @classmethod
    def of(cls, state: ClusterState) -> "View":
        """The least that it must know at this revision."""
        orders = {order.region_id: order for order in orders_of(state, NODE)}
        schemas = {table_of(region): state.tables[table_of(region)].schema.version for region in orders}
        return cls(state.revision, orders, schemas, set(trim_orders_of(state, NODE)))

    def take(self, told: Orders) -> None:
        assert not told.snapshot
        for table in told.tables:
            self.schemas[table.table_id] = max(table.schema.version, self.schemas.get(table.table_id, 0))
        if told.revision >= self.revision:
            orders = self.orders | {order.region_id: order for order in told.orders}
            self.orders = {region: order for region, order in orders.items() if order.kind is not OrderKind.CLOSE}
            self.revision = told.revision
            self.trims.update(told.trims)


def _world() -> World:
    world = World()
    for n in (1, 2, 3):
        world.add(f"dn-{n}", f"site-{n}/zone-a", lanes=2)
    world.run(600)
    world.create_table("t0", 6)
    world.run(600)
    return world


def _restored(slices: list[bytes]) -> Machine:
    machine = Machine()
    machine.restore(slices)
    return machine


def _history(begin: list[bytes], chance: random.Random) -> tuple[list[bytes], list[View]]:
    """Commands that change something and leave the datanode alive, and what it must know before and after each."""
    machine, commands = _restored(begin), list[bytes]()
    views, incarnation = [View.of(machine.state)], machine.state.nodes[NODE].incarnation
    while len(commands) < CHANGES:
        trial = _restored(list(machine.snapshot()))
        widen = c.WidenTable(name="t0", columns=(Column(f"c{len(commands)}", "int64", ColumnRole.FIELD),))
        command = c.encode(widen if chance.random() < 0.02 else chance.choice(MAKERS)(trial.state, chance.randrange))
        outcome = trial.apply(trial.state.revision + 1, command)
        if trial.state.is_alive(NODE, incarnation) and (outcome.orders or outcome.tables):
            machine = trial
            commands.append(command)
            views.append(View.of(machine.state))
    return commands, views


async def _told(writer: OrderWriter, feed: Feed[Key]) -> list[Orders]:
    return [orders_from_wire(reply) async for reply in writer.replies(feed)]


async def _first(machine: Machine, from_revision: int) -> Orders:
    feeds = StateFeeds(machine)
    with feeds.orders(NODE, from_revision) as feed:
        return (await _told(OrderWriter(machine, asyncio.Lock(), NODE), feed))[-1]


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 20), marks=pytest.mark.long)])
async def test_from_every_revision_at_every_other_the_changes_add_up_to_the_orders(seeds: range) -> None:
    """P2: a lease counts with the revision of a reply, so nothing up to that revision may be missing."""
    begin = list(_world().machine.snapshot())
    for seed in seeds:
        chance = random.Random(seed)
        commands, views = _history(begin, chance)
        for has, applied in product(range(len(views)), repeat=2):
            machine, view = _restored(begin), copy.deepcopy(views[has])
            for command in commands[:applied]:
                machine.apply(machine.state.revision + 1, command)
            feeds = StateFeeds(machine)
            with feeds.orders(NODE, view.revision) as feed:
                writer = OrderWriter(machine, asyncio.Lock(), NODE)
                for now in range(applied, len(views)):
                    if now in (applied, CHANGES) or chance.random() < 0.5:
                        for told in await _told(writer, feed):
                            view.take(told)
                        due, where = views[max(has, now)], (seed, has, applied, now)
                        assert (view.revision, gist(view.orders)) == (due.revision, gist(due.orders)), where
                        assert view.schemas.items() >= due.schemas.items(), where
                        assert now > applied or view.trims >= due.trims, where
                    if now < CHANGES:
                        machine.apply(machine.state.revision + 1, commands[now])


async def test_a_replica_that_does_not_know_what_was_missed_sends_a_snapshot() -> None:
    """P2: it has forgotten those changes, or it got its own state as a snapshot."""
    world = _world()
    had = world.machine.state.revision
    world.create_table("t1", 3)
    assert not (await _first(world.machine, had)).snapshot
    assert (await _first(world.machine, 0)).snapshot
    assert (await _first(_restored(list(world.machine.snapshot())), had)).snapshot
    for _ in range(CHANGES_MAX):
        world.machine.apply(world.machine.state.revision + 1, c.encode(c.Undrain(node_id=NODE)))
    assert (await _first(world.machine, had)).snapshot


async def test_a_revision_of_an_older_generation_gets_a_snapshot() -> None:
    """P2: the same number stands for another state now, in which the datanode has no regions."""
    world = _world()
    world.machine.apply(
        world.machine.state.revision + 1, c.encode(c.Bootstrap(cluster_id=world.machine.state.cluster_id, generation=2))
    )
    told = await _first(world.machine, world.machine.state.revision)
    assert (told.snapshot, told.orders) == (True, ())


async def test_a_changed_table_wakes_only_the_datanodes_that_need_it() -> None:
    """Each new column of any table made all streams of a cluster look, and answer. The target of a move needs it."""
    world = _world()
    table_id = world.propose(
        c.CreateTable(name="t1", columns=COLUMNS, lanes=(lane_of(world, "dn-1"),), placement=(0,))
    ).value
    world.run(600)
    [region_id] = world.machine.state.tables[table_id].region_ids
    assert not world.propose(c.StartMigration(moves=(c.Placement(region_id, lane_of(world, "dn-2")),))).refused
    feeds = StateFeeds(world.machine)
    with contextlib.ExitStack() as ends:
        streams = [ends.enter_context(feeds.orders(node_id, 0)) for node_id in ("dn-1", "dn-2", "dn-3")]
        assert [feed.take() for feed in streams] == [None] * 3
        world.propose(c.WidenTable(name="t1", columns=(Column("more", "int64", ColumnRole.FIELD),)))
        assert [feed.take() for feed in streams] == [{("table", table_id)}, {("table", table_id)}, set()]


async def test_p1_no_grant_counts_for_who_has_missed_a_new_time_to_live() -> None:
    """Its heartbeats went on while its stream of orders was broken, and it deleted rows by the former one."""
    world = _world()
    world.propose(c.CreateTable(name="t1", columns=COLUMNS, lanes=(lane_of(world, NODE),), placement=(0,)))
    world.run(600)
    world.propose(c.Activate(to=c.FEATURE_LEVEL))
    had, nodes = world.machine.state.revision, world.machine.state.nodes
    raised = world.propose(c.SetOptions(name="t1", ttl_ms=0)).revision
    assert [name for name, node in nodes.items() if node.orders_revision == raised] == [NODE]
    assert (await _first(world.machine, had)).revision == raised


def test_many_changes_name_the_revision_at_which_they_were_taken() -> None:
    """P2: what is committed while they are encoded is not among them, so they must not claim its revision."""

    async def main() -> None:
        world = _world()
        feeds, lanes = StateFeeds(world.machine), (lane_of(world, NODE),)

        def create(name: str, regions: int) -> int:
            table = c.CreateTable(name=name, columns=COLUMNS, partitions=regions, lanes=lanes, placement=(0,) * regions)
            return world.propose(table).revision

        with feeds.orders(NODE, world.machine.state.revision) as feed:
            writer = OrderWriter(world.machine, asyncio.Lock(), NODE)
            revision = create("many", ORDERS_IN_SLICE + 1)
            asyncio.get_running_loop().call_soon(create, "one", 1)
            first, second = (await _told(writer, feed))[-1], (await _told(writer, feed))[-1]
        assert (first.revision, len(first.orders), len(second.orders)) == (revision, ORDERS_IN_SLICE + 1, 1)

    run_sim(main())

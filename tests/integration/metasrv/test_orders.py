"""Orders on their way to a datanode."""

import asyncio

import pytest

from datanode_agent.agent.metasrv_link import ORDERS_SILENT_MS_MAX
from groundwork.core.table import COLUMNS_MAX, Column, ColumnRole
from groundwork.protos.metasrv.v1 import nodes_pb2
from metasrv.api.feeds import Feed
from metasrv.api.order_writer import TABLES_IN_REPLY_MAX, OrderWriter
from metasrv.api.state_feeds import Key
from metasrv.core import commands as c
from tests.core.metasrv.world import COLUMNS, World, lane_of
from tests.sim.clock import run_sim

MESSAGE_BYTES = 6 << 20  # a connection takes ten times as much


async def test_a_datanode_with_many_wide_tables_gets_its_orders() -> None:
    """P3: all schemas in one message were more than a connection takes, and no region of the node was ever opened."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    columns = (
        *COLUMNS,
        *(Column(f"{n:0200}", "int64", ColumnRole.FIELD, comment="x" * 200) for n in range(COLUMNS_MAX - len(COLUMNS))),
    )
    for n in range(21):
        command = c.CreateTable(name=f"t{n}", columns=columns, lanes=(lane_of(world, "dn-1"),), placement=(0,))
        assert not world.propose(command).refused
    known: set[int] = set()
    sizes, last = [], nodes_pb2.OrdersReply()
    async for reply in OrderWriter(world.machine, asyncio.Lock(), "dn-1").replies(Feed[Key]()):
        assert {order.table_id for order in reply.orders} <= known, "schemas come first"
        known |= {table.table_id for table in reply.tables}
        sizes.append(reply.ByteSize())
        last = reply
    assert (last.snapshot, len(last.orders), len(known)) == (True, 21, 21)
    assert max(sizes) < MESSAGE_BYTES < sum(sizes)


def test_who_waits_for_a_snapshot_hears_that_the_stream_lives() -> None:
    """Hundreds that asked at once gave up and asked again. A wait names no revision, or a lease would count."""

    async def main() -> None:
        machine, one_snapshot = World().machine, asyncio.Lock()
        machine.state.revision += 1
        stalled, left, patient = (OrderWriter(machine, one_snapshot, f"dn-{n}").replies(Feed[Key]()) for n in range(3))
        async with one_snapshot:  # those who came before them
            for replies in (stalled, left, patient):
                async with asyncio.timeout(machine.state.config.beat_ms / 4_000):
                    assert not (await anext(replies)).ListFields()
            for _ in range(9):
                async with asyncio.timeout(ORDERS_SILENT_MS_MAX / 2_000):
                    assert not (await anext(patient)).ListFields()
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.1):
                    await anext(left)
        assert (await anext(patient)).snapshot, "a datanode that does not read, or has left, holds up the others"
        assert (await anext(stalled)).snapshot

    run_sim(main())


async def test_many_tables_for_a_datanode_let_others_work() -> None:
    """A new time to live of a large database sent all its tables in one turn of the loop."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    for n in range(3 * TABLES_IN_REPLY_MAX):
        world.propose(c.CreateTable(name=f"t{n}", columns=COLUMNS, lanes=(lane_of(world, "dn-1"),), placement=(0,)))
    replies = OrderWriter(world.machine, asyncio.Lock(), "dn-1").replies(Feed[Key]())
    while not (await anext(replies)).tables:
        pass
    other = asyncio.get_running_loop().create_future()
    asyncio.get_running_loop().call_soon(other.set_result, None)
    assert (await anext(replies)).tables
    assert other.done()

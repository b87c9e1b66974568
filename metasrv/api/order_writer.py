"""What one stream of orders sends to its datanode.

A reply that names a revision completes the orders up to that revision, and a lease counts on that. A reply without a
revision says that orders are on their way, so the datanode stays with this stream.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import NamedTuple

from groundwork.core.ids import Lane
from groundwork.core.orders import Order, Orders, TrimOrder
from groundwork.core.table import Table
from groundwork.core.wire import add_orders, orders_to_wire, table_to_wire
from groundwork.protos.metasrv.v1 import nodes_pb2
from metasrv.api.feeds import QUIET_S, Feed
from metasrv.api.state_feeds import NODE, TRIM, Key
from metasrv.core.machine import Machine
from metasrv.core.replicated.orders import needs_table, orders_for, orders_of, trim_orders_of

ORDERS_IN_SLICE = 500
TABLES_IN_REPLY_MAX, REPLY_FULL_BYTES = 20, 1 << 20  # each may have megabytes, and a connection takes 64 MB
ANNOUNCE_S = 0.02  # a datanode waits only one heartbeat for orders that were not announced


class _News(NamedTuple):
    """What was read from the state at one revision. The orders are encoded into the reply afterwards."""

    reply: nodes_pb2.OrdersReply
    tables: Sequence[Table] = ()
    orders: Sequence[Order] = ()


class OrderWriter:
    """What one stream has sent so far, and what it sends next."""

    def __init__(self, machine: Machine, one_snapshot: asyncio.Lock, node_id: str) -> None:
        self._machine, self._one_snapshot, self._node_id = machine, one_snapshot, node_id
        self._schemas: dict[int, int] = {}  # table id -> schema version sent
        self._trims: dict[Lane, TrimOrder] = {}

    async def replies(self, feed: Feed[Key]) -> AsyncIterator[nodes_pb2.OrdersReply]:
        """A snapshot, or the changes since, behind the tables that they need; with nothing new, only the revision."""
        keys = feed.take()
        news = None if keys is None else self._read(keys)  # now, or its revision would cover changes that it lacks
        if news is not None and len(news.orders) <= ORDERS_IN_SLICE:
            add_orders(news.reply, news.orders)
        else:
            work = asyncio.create_task(self._snapshot() if news is None else _encoded(news))
            try:
                await asyncio.wait([work], timeout=ANNOUNCE_S)
                while not work.done():
                    yield nodes_pb2.OrdersReply()  # or its datanode would give up, and lose its place
                    await asyncio.wait([work], timeout=QUIET_S)
            finally:
                work.cancel()
            news = work.result()
        some, tables = nodes_pb2.OrdersReply(), news.tables
        for table in tables:
            some.tables.append(table_to_wire(table))
            if table is tables[-1] or len(some.tables) >= TABLES_IN_REPLY_MAX or some.ByteSize() >= REPLY_FULL_BYTES:
                yield some
                some = nodes_pb2.OrdersReply()
                if table is not tables[-1]:
                    await asyncio.sleep(0)  # a stream takes a megabyte before it lets anybody else run
        yield news.reply

    async def _snapshot(self) -> _News:
        """Snapshots are made one at a time. If hundreds were made side by side, each would take as long as all."""
        async with self._one_snapshot:
            await asyncio.sleep(0)
            return await _encoded(self._read(None))

    def _read(self, keys: set[Key] | None) -> _News:
        state = self._machine.state
        if keys is None:
            orders = orders_of(state, self._node_id)
            self._schemas.clear()
            trims = trim_orders_of(state, self._node_id)
            self._trims.clear()
        elif keys:
            orders = orders_for(state, self._node_id, [k for kind, k in keys if kind == "region"])
            trims = trim_orders_of(state, self._node_id) if TRIM in keys or NODE in keys else []
        else:
            return _News(nodes_pb2.OrdersReply(revision=state.revision))
        altered = (k for kind, k in keys or () if kind == "table")
        # The datanode may have got a table from an earlier stream.
        widened = [k for k in altered if k in self._schemas or needs_table(state, self._node_id, k)]
        reply = orders_to_wire(Orders(state.revision, trims=self._new_trims(trims), snapshot=keys is None))
        return _News(reply, self._new_tables(orders, widened), orders)

    def _new_trims(self, trims: Sequence[TrimOrder]) -> tuple[TrimOrder, ...]:
        new = tuple(t for t in trims if self._trims.get(t.lane) != t)
        self._trims.update((t.lane, t) for t in new)
        return new

    def _new_tables(self, orders: Sequence[Order], widened: Sequence[int]) -> tuple[Table, ...]:
        found = []
        for table_id in sorted({o.table_id for o in orders} | set(widened)):
            table = self._machine.state.tables.get(table_id)
            if table is not None and self._schemas.get(table_id) != table.schema.version:
                self._schemas[table_id] = table.schema.version
                found.append(table.as_stored())
        return tuple(found)


async def _encoded(news: _News) -> _News:
    """Encode its orders in slices, to stall nobody."""
    for start in range(0, len(news.orders), ORDERS_IN_SLICE):
        add_orders(news.reply, news.orders[start : start + ORDERS_IN_SLICE])
        await asyncio.sleep(0)
    return news

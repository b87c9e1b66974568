"""Engines of several datanodes over one bucket, and the orders that metasrv would give them."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, TypeVar

import pyarrow as pa
from msgspec.structs import replace

from datanode_agent.engine.engine import Engine, EngineConfig
from groundwork.core.arrow import arrow_schema
from groundwork.core.ids import Lane, region_id, table_of
from groundwork.core.levels import FEATURE_LEVEL
from groundwork.core.orders import Order, OrderKind, Orders, StayEnd
from groundwork.core.reports import Covered, Report
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.core.wire import orders_from_wire, orders_to_wire
from groundwork.lanes.objects import ObjectsLog
from groundwork.lanes.places import LaneLimits
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metasrv.core.replicated.orders import orders_of, trim_orders_of
from metasrv.core.replicated.state import ClusterState
from tests.sim.clock import SimClock, run_sim
from tests.sim.objects import Bucket, Faults, Gate, SimObjectStore
from tests.sim.workers import InlineWorkers

T = TypeVar("T")
TABLE = 7
R = region_id(TABLE, 0)
V1 = Schema(
    1,
    (
        Column("host", "string", ColumnRole.TAG),
        Column("ts", "timestamp_ns", ColumnRole.TIME),
        Column("value", "float64", ColumnRole.FIELD),
    ),
)
V2 = Schema(
    2, (*V1.columns, Column("note", "string", ColumnRole.FIELD, 2), Column("rack", "string", ColumnRole.TAG, 2))
)
QUIET = EngineConfig(
    tick_ms=3_600_000, settle_ms=3_600_000, canary_ms=3_600_000, probe_ms=3_600_000, idle_lag_max=0
)  # fmt: skip
Row = tuple[Any, ...]


class Lease:
    """A lease that a test turns on and off."""

    def __init__(self) -> None:
        self.on = True

    def valid(self) -> bool:
        """Whether it runs."""
        return self.on


class Node:
    """One datanode process: kill() it and what it had is gone, but for what it put in the bucket."""

    def __init__(
        self, bucket: Bucket, name: str, token: int, config: EngineConfig = QUIET, gate: Gate | None = None,
        limits: LaneLimits | None = None,
    ) -> None:  # fmt: skip
        self.name, self.token, self.lease, self.faults = name, token, Lease(), Faults()
        self.reports: list[Report] = []
        self.clock = SimClock()
        self.store = SimObjectStore(bucket, self.faults, seed=token, gate=gate)
        self.logs = ObjectsLog(self.store, self.clock, InlineWorkers(), limits)
        self.engine = Engine(
            node_id=name, store=self.store, logs=self.logs, clock=self.clock, workers=InlineWorkers(),
            config=config, lease=self.lease, report=self.reports.append,
        )  # fmt: skip
        self.revision = 0

    async def start(self, lanes: int = 1) -> "Node":
        """Open its lanes, with a grant that names them."""
        await self.engine.start(self.token, lanes)
        self.engine.admit(list(range(lanes)), FEATURE_LEVEL)
        return self

    @property
    def lane(self) -> Lane:
        """Its first lane."""
        return Lane(self.name, self.token, 0)

    def tell(
        self, *orders: Order, schema: Schema = V1, snapshot: bool = False, regions: int = 1, ttl_ms: int = 0
    ) -> None:
        """Give orders, as one reply of the stream."""
        self.revision += 1
        told = tuple(replace(order, revision=self.revision) for order in orders)
        tables = (table(schema, regions, ttl_ms),)
        self.engine.apply(Orders(self.revision, told, tables=tables, snapshot=snapshot))

    async def open(
        self, epoch: int, region: int = R, over: Sequence[Lane] = (), ends: Sequence[tuple[Lane, int, int]] = (),
        schema: Schema = V1, lane_index: int = 0, ttl_ms: int = 0,
    ) -> None:  # fmt: skip
        """Order it open and wait until it serves."""
        opening = order(OrderKind.OPEN, epoch, region, over=over, ends=ends, lane_index=lane_index)
        self.tell(opening, schema=schema, ttl_ms=ttl_ms)
        await self.until(lambda: self.state(region) == "serving")

    def state(self, region: int = R) -> str:
        """What a region is here."""
        return next((r.state for r in self.engine.regions() if r.region_id == region), "closed")

    def info(self, region: int = R) -> pb.RegionInfo:
        """What an operator sees of it."""
        return next(r for r in self.engine.regions() if r.region_id == region)

    async def until(self, condition: Callable[[], bool], ms: float = 60_000) -> None:
        """Wait in virtual time; what it came to is in the message."""
        for _ in range(int(ms)):
            if condition():
                return
            await asyncio.sleep(0.001)
        raise AssertionError(f"{self.name}: {self.engine.regions()} {self.reports[-3:]}")

    def last(self, kind: type[T]) -> T:
        """The newest report of a kind."""
        return next(r for r in reversed(self.reports) if isinstance(r, kind))

    def last_covered(self, region: int) -> int:
        """The highest position of its own lane that was reported as covered."""
        reports = [r for r in self.reports if isinstance(r, Covered) and r.region_id == region]
        return max((s.covered for r in reports for s in r.stays if s.lane.incarnation == self.token), default=0)

    @property
    def memory_bytes(self) -> int:
        """What counts against its memory budget."""
        return self.engine._context.memory.used_bytes

    @property
    def memtable_bytes(self) -> int:
        """What its regions hold, each by its own count."""
        return sum(region.unflushed_bytes for region in self.engine._regions.values())

    async def kill(self) -> None:
        """The process is gone: nothing of it acts any more."""
        await self.engine.abandon()
        await self.engine.stop(flush=False)

    async def write(
        self, epoch: int, rows: Sequence[Row], region: int = R, schema: Schema = V1, deletes: bool = False
    ) -> pb.RegionOutcome:
        """One write, and its outcome."""
        [outcome] = await self.engine.write([region_write(epoch, rows, region, schema, deletes)], 5_000)
        return outcome

    async def put(
        self, epoch: int, rows: Sequence[Row], region: int = R, schema: Schema = V1, deletes: bool = False
    ) -> None:
        """Write, and insist that it is acknowledged."""
        outcome = await self.write(epoch, rows, region, schema, deletes)
        assert outcome.outcome == pb.DONE, outcome

    async def rows(self, epoch: int, region: int = R, **options: Any) -> list[Row]:
        """Scan, sorted."""
        got = await self.scan(epoch, region, **options)
        assert isinstance(got, pa.Table), got
        return sorted(zip(*(column_values(got, i) for i in range(got.num_columns)), strict=True), key=repr)

    async def scan(self, epoch: int, region: int = R, **options: Any) -> pa.Table | pb.RegionOutcome:
        """A table, or the refusal."""
        request = pb.ScanRequest(region_id=region, epoch=epoch, **options)
        pieces: list[bytes] = []
        async for reply in self.engine.scan(request, 5_000):
            if reply.HasField("refused"):
                return reply.refused
            pieces.append(reply.ipc)
        return pa.ipc.open_stream(b"".join(pieces)).read_all()


def column_values(table: pa.Table, index: int) -> list[Any]:
    """Python values; times as nanoseconds."""
    column = table.column(index)
    return (column.cast(pa.int64()) if pa.types.is_timestamp(column.type) else column).to_pylist()


def table(schema: Schema, regions: int = 1, ttl_ms: int = 0) -> Table:
    """The table of the tests' regions."""
    return Table(TABLE, "cpu", schema, partitions=regions, ttl_ms=ttl_ms)


def order(
    kind: OrderKind, epoch: int, region: int = R, *, attempt: int = 0, over: Sequence[Lane] = (),
    ends: Sequence[tuple[Lane, int, int]] = (), from_lane: Lane | None = None, lane_index: int = 0,
) -> Order:  # fmt: skip
    """An order; `ends` are (lane, stay epoch, position)."""
    return Order(
        region, table_of(region), kind, epoch, attempt, lane_index, tuple(StayEnd(*end) for end in ends), tuple(over),
        from_lane,
    )  # fmt: skip


def snapshot_for(state: ClusterState, node_id: str) -> Orders:
    """What the state wants of a datanode, as the stream of orders brings it there."""
    orders, trims = tuple(orders_of(state, node_id)), tuple(trim_orders_of(state, node_id))
    told = Orders(state.revision, orders, trims, tuple(state.tables.values()), snapshot=True)
    return orders_from_wire(orders_to_wire(told))


def region_write(
    epoch: int, rows: Sequence[Row], region: int = R, schema: Schema = V1, deletes: bool = False
) -> pb.RegionWrite:
    """One region's part of a write request."""
    told = arrow_schema(schema)
    columns = [pa.array([row[i] for row in rows], type=field.type) for i, field in enumerate(told)]
    batch = pa.RecordBatch.from_arrays(columns, schema=told)
    return pb.RegionWrite(
        region_id=region, epoch=epoch, schema_version=schema.version, rows=len(rows),
        batch=batch.serialize().to_pybytes(), deletes=deletes,
    )  # fmt: skip


def simulate(main: Callable[[Bucket], Awaitable[T]]) -> T:
    """Run a test over a fresh bucket, in virtual time."""

    async def run() -> T:
        return await main(Bucket())

    return run_sim(run())

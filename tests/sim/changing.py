"""Histories with two more users. Each has a table whose rows it writes and deletes, and which it alters and drops.

Each keeps a model of its table, and compares strong reads with that. A value is written once only, so one that shows in
another row, column or table is found. Some writes have an older schema, as those of a frontend that is behind.
"""

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, NamedTuple, TypeVar

import pyarrow as pa

from groundwork.client.routes import RouteClient
from groundwork.core.arrow import arrow_schema
from groundwork.core.errors import MetasrvError, Refused
from groundwork.core.table import Column, ColumnRole, MergeMode, Table
from groundwork.runtime.rpc import use_transport
from metasrv_frontend.core.budget import ByteBudget
from metasrv_frontend.core.pushdown import Need, Read
from metasrv_frontend.core.rows import partitions_of_batch, split
from tests.sim.clients import DEADLINE_MS, GONE_S, READ_MS
from tests.sim.clock import SimClock
from tests.sim.frontends import FrontendGone, FrontendHost
from tests.sim.hosts import CLUSTER, DatanodeHost
from tests.sim.processes import SimProcess
from tests.sim.world import SETTLE_S, World

T = TypeVar("T")
LAST_DIGIT = 3
COLUMNS = (
    Column("key", "string", ColumnRole.TAG),
    Column("ts", "timestamp_ns", ColumnRole.TIME),
    Column("a", "int32", ColumnRole.FIELD),
)
NAMES = "abcde"  # so few that a new column often has the name of a former one
MERGE_MODES: tuple[MergeMode, ...] = ("last_row", "last_non_null")
CHANGE_MS = 600_000  # a change is asked for until it is answered, so its outcome is always known
TIMES = 4
Fields = dict[int, int]  # values by the numbers of their columns


class Row(NamedTuple):
    """Which one. `tag` is the value of the tag that a table may get later."""

    key: str
    time: int
    tag: str = ""


class Model:
    """What one table must have."""

    def __init__(self, table: Table) -> None:
        self.versions = [table]
        self.rows: dict[Row, Fields] = {}
        self.in_doubt = set[Row]()  # a write of them had no answer, and may take effect at any time
        self.first_time = 0  # later writes have later times, so that few of them meet such rows
        self.places: dict[int, tuple[Row, int]] = {}  # by each value, the row and the column that it was written to

    @property
    def table(self) -> Table:
        """As it is now."""
        return self.versions[-1]

    def wrote(self, rows: dict[Row, Fields], deletes: bool) -> None:
        """This was acknowledged."""
        for row, fields in rows.items():
            before = self.rows.pop(row, {})
            if not deletes:
                self.rows[row] = before | fields if self.table.schema.merge_mode == "last_non_null" else fields

    def differences(self, found: list[tuple[Row, Fields]]) -> list[str]:
        """Between this and what a strong read shows."""
        shown, kept = dict(found), {column.number for column in _of_role(self.table, ColumnRole.FIELD)}
        wrong = [] if len(shown) == len(found) else ["a row is there twice"]
        for row in sorted({*shown, *self.rows}):
            due = {n: value for n, value in self.rows[row].items() if n in kept} if row in self.rows else None
            is_foreign = any(self.places.get(value) != (row, n) for n, value in shown.get(row, {}).items())
            if is_foreign or (row not in self.in_doubt and shown.get(row) != due):
                wrong.append(f"{row} has {shown.get(row)}, and not {due}")
        return wrong


class User:
    """See the module docstring."""

    model: Model

    def __init__(self, world: World, routes: RouteClient, name: str) -> None:
        self._world, self._routes, self._names = world, routes, (name, f"{name}_renamed")
        self._chance = random.Random(f"{world.seed}/{name}")
        self._values = itertools.count(1)
        self.stops = False
        self.waits_for = ""

    async def run(self) -> None:
        """Until it `stops`. Then it writes and reads once more."""
        acts: dict[Callable[[], Awaitable[object]], int] = {
            self._write: 20, partial(self._write, deletes=True): 6, self._compare: 6, self._alter: 10,
            self._move: 5, self._make_anew: 3,
        }  # fmt: skip
        await self._create()
        while not self.stops:
            await asyncio.sleep(self._chance.expovariate(self._chance.choice((3, 20, 300))))
            await self._chance.choices(list(acts), list(acts.values()))[0]()
        for act in (self._write, self._compare):
            while not await act():
                pass

    # ---------------------------------------------------------------- changes of the table

    async def _create(self) -> None:
        chance, self.waits_for = self._chance, "a new table"
        create = partial(
            self._routes.create_table, chance.choice(self._names), COLUMNS, partition_columns=("key",),
            partitions=chance.randint(1, 3), merge_mode=chance.choice(MERGE_MODES), deadline_ms=CHANGE_MS,
            request_id=f"{chance.getrandbits(64):016x}",
        )  # fmt: skip
        while True:
            try:
                self.model = Model(await create())
            except Refused as refused:
                if refused.kind != "no_node":
                    raise
                await asyncio.sleep(GONE_S)
            else:
                return

    async def _make_anew(self) -> None:
        self._meets_a_fault("table_dropped")
        await self._routes.drop_table(self.model.table.name, deadline_ms=CHANGE_MS)
        await self._create()

    async def _alter(self) -> None:
        chance, routes, table = self._chance, self._routes, self.model.table
        name, fields = table.name, _of_role(table, ColumnRole.FIELD)
        changes = [partial(routes.rename_table, name, self._names[1 - self._names.index(name)])]
        if free := [one for one in NAMES if not table.schema.column(one)]:
            new = chance.choice(free)
            changes += 3 * [partial(routes.widen_table, name, [Column(new, "int32", ColumnRole.FIELD)])]
            if len(table.schema.tags) == 1:
                changes.append(partial(routes.widen_table, name, [Column(new, "string", ColumnRole.TAG)]))
            if others := [column for column in table.schema.columns if column.name in NAMES]:
                changes += 2 * [partial(routes.rename_column, name, chance.choice(others).name, new)]
        if fields:
            field = chance.choice(fields)
            changes += 2 * [partial(routes.drop_columns, name, [field.name])]
            if field.type == "int32":
                changes.append(partial(routes.change_type, name, field.name, "int64"))
        self._meets_a_fault("table_altered")
        self.model.versions.append(await chance.choice(changes)(deadline_ms=CHANGE_MS))

    async def _move(self) -> None:
        self._world.operators.migrate(self.model.table)

    def _meets_a_fault(self, change: str) -> None:
        """Now and then the leader or a datanode dies while the change is on its way."""
        nemesis, self.waits_for = self._world.nemesis, change
        self._world.trace.marks[change] += 1
        if self._chance.random() < 0.1:
            owner = self._chance.choice(self._owners())
            fault = self._chance.choice((nemesis.kill_leader, partial(nemesis.kill, owner)))
            nemesis.later(self._chance.uniform(0.0, 0.1), fault)

    def _owners(self) -> list[DatanodeHost]:
        routes = map(self._routes.cache.route, self.model.table.region_ids)
        names = {route.node_id for route in routes if route is not None}
        return [host for host in self._world.datanodes if host.name in names] or self._world.datanodes

    # ---------------------------------------------------------------- rows

    async def _ask(self, work: Callable[[FrontendHost], Coroutine[Any, Any, T]]) -> T | None:
        """What any frontend answers; None where it does not."""
        frontends = self._world.frontends
        frontend = self._chance.choice([one for one in frontends if one.up and one.ready] or frontends)
        try:
            return await frontend.ask(partial(work, frontend))
        except (MetasrvError, FrontendGone) as error:
            self.waits_for = str(error)
            await asyncio.sleep(GONE_S)
            return None

    async def _write(self, deletes: bool = False) -> bool:
        """Some rows; whether that was acknowledged."""
        chance, model = self._chance, self.model
        table = model.table if chance.random() < 0.75 else chance.choice(model.versions[-4:])
        tags, fields = ("", "x")[: len(table.schema.tags)], [] if deletes else _of_role(table, ColumnRole.FIELD)
        rows: dict[Row, Fields] = {}
        for _ in range(chance.randint(1, 6)):
            row = Row(f"k{chance.randrange(4)}", model.first_time + chance.randrange(TIMES), chance.choice(tags))
            rows[row] = {field.number: next(self._values) for field in fields if chance.random() < 0.7}
        model.places |= {value: (row, n) for row, values in rows.items() for n, value in values.items()}
        batch = _batch(table, rows)
        pieces = {
            region_id: [piece._replace(deletes=deletes) for piece in some]
            for region_id, some in split(table, batch, partitions_of_batch(table, batch)).items()
        }
        undone = await self._ask(lambda frontend: frontend.writer.write(pieces, frontend.clock.now_ms() + DEADLINE_MS))
        self._world.trace.note("user", "wrote", table=table.table_id, deletes=deletes, rows=rows, undone=undone)
        if undone == []:
            model.wrote(rows, deletes)
            return True
        model.in_doubt.update(rows)
        model.first_time += TIMES - 1
        self.waits_for = f"a write: {undone}"
        await asyncio.sleep(GONE_S)
        return False

    async def _compare(self) -> bool:
        """The whole table with its model; whether it could be read."""
        table = self.model.table
        read = Read(table.table_id, table, Need(frozenset(column.name for column in table.schema.columns)))

        async def streams(frontend: FrontendHost) -> list[bytes]:
            with ByteBudget(1 << 30, "queries_bytes_max").share() as budget:
                found = await frontend.scanner.read(read, True, frontend.clock.now_ms() + READ_MS, budget)
                return [b"".join(sent.stream) for sent in found]

        if (found := await self._ask(streams)) is None:
            return False
        self._world.trace.marks["changed_table_compared"] += 1
        for wrong in self.model.differences([row for stream in found for row in _rows(table, stream)])[:2]:
            self._world.fail(f"P1: in version {table.schema.version} of table {table.table_id}, {wrong}")
        return True


def _of_role(table: Table, role: ColumnRole) -> list[Column]:
    return [column for column in table.schema.columns if column.role is role]


def _batch(table: Table, rows: dict[Row, Fields]) -> pa.RecordBatch:
    def values(column: Column) -> list[Any]:
        if column.role is ColumnRole.FIELD:
            return [fields.get(column.number) for fields in rows.values()]
        return [{"key": row.key, "ts": row.time}.get(column.name, row.tag or None) for row in rows]

    return pa.record_batch({c.name: values(c) for c in table.schema.columns}, schema=arrow_schema(table.schema))


def _rows(table: Table, stream: bytes) -> list[tuple[Row, Fields]]:
    found = pa.ipc.open_stream(stream).read_all()
    _, *added = _of_role(table, ColumnRole.TAG)
    fields = _of_role(table, ColumnRole.FIELD)
    times = found["ts"].cast(pa.int64()).to_pylist()
    return [
        (
            Row(row["key"], time, *(row[tag.name] or "" for tag in added)),
            {field.number: row[field.name] for field in fields if row[field.name] is not None},
        )
        for time, row in zip(times, found.drop_columns("ts").to_pylist(), strict=True)
    ]


class ChangingTables(World):
    """See the module docstring. `run()` once."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.calm_at, self.one_dead, self.active_s = 1.0, False, max(self.active_s, 10.0)
        self._users: dict[User, asyncio.Task[None]] = {}

    async def _what_happens(self) -> None:
        process = SimProcess(self.loop, "user-1", SimClock(loop=self.loop))
        process.call(use_transport, self.fabric.host(process))
        await process.spawn(self._users_begin(process))
        await super()._what_happens()

    async def _users_begin(self, process: SimProcess) -> None:
        routes = RouteClient(self.replica_addresses, CLUSTER, None, process.clock)
        await routes.start()
        for user in (User(self, routes, name) for name in ("disk", "memory")):
            self._users[user] = process.spawn(user.run())
            self._users[user].add_done_callback(self.clients.failed)

    async def _ends_well(self) -> None:
        for user in self._users:
            user.stops = True
        await super()._ends_well()
        await self.holds_within(lambda: not self._unfinished(), SETTLE_S)
        for what in self._unfinished():
            self.fail(f"{what} after all faults ended")

    def _unfinished(self) -> list[str]:
        state = self.nemesis.leader().service.machine.state
        dropping = [f"table {table.table_id} is being dropped" for table in state.tables.values() if table.dropping]
        waiting = [user for user, task in self._users.items() if not task.done()]
        return dropping + [f"a user waits for {user.waits_for}" for user in waiting]

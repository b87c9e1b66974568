"""Real datanodes whose store loses files and parts of the log, and every state that their regions have had."""

import asyncio
import random
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Any, NamedTuple

from msgspec.structs import replace

from groundwork.core.errors import Damaged, Unknown
from groundwork.core.ids import Lane, first_token, generation_of, region_ids
from groundwork.core.manifest import manifest_folder, sst_folder
from groundwork.core.orders import Order, OrderKind
from groundwork.core.reports import RegionFailed
from groundwork.core.table import Column, ColumnRole
from groundwork.objects.manifests import newest_manifest
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metasrv.core import commands as c
from metasrv_backup.core.ports import Held, Settled
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.integration.engine.cluster import TABLE, Node, order, table
from tests.integration.engine.test_altered_tables import Catalog
from tests.sim.objects import Bucket

REGIONS = tuple(region_ids(TABLE, 3))
State = frozenset[tuple[int, int]]  # the time and the value of each row


class Seen(NamedTuple):
    """A region had a state after so many writes, and not before that moment."""

    writes: int
    wall_ms: int


class Past:
    """Of one region. An accepted loss begins another line of states. The line without that loss goes on, too."""

    def __init__(self) -> None:
        self.writes = self.acknowledged = 0
        self.lines: list[dict[int, int]] = [{}]
        self.seen: dict[State, list[Seen]] = {frozenset(): [Seen(0, 0)]}

    def write(self, times: Iterable[int], deletes: bool, wall_ms: int) -> None:
        """The value of a row is the number of its write."""
        self.writes += 1
        rows = dict.fromkeys(times, self.writes)
        lines, self.lines = self.lines, []
        for line in lines:
            self.add({at: line[at] for at in line.keys() - rows.keys()} if deletes else line | rows, wall_ms)

    def add(self, line: dict[int, int], wall_ms: int) -> None:
        """A state that it has now."""
        if line not in self.lines:
            self.lines.append(line)
        self.seen.setdefault(frozenset(line.items()), []).append(Seen(self.writes, wall_ms))


class Losing(Target):
    """The Cluster port on two datanodes, and what befalls them."""

    def __init__(self, seed: int) -> None:
        super().__init__(World(seed))
        self.random, self.live, self.columns, self.clock = random.Random(seed), Bucket(), Catalog(), self.world.clock
        self.token, self.nodes, self.over, self.silent = first_token(1), list[Node](), list[Lane](), set[Node]()
        self.at, self.epochs, self.routes = dict[int, Node](), dict[int, int](), dict[int, int]()
        self.ends = {region: list[tuple[Lane, int, int]]() for region in REGIONS}
        self.past = {region: Past() for region in REGIONS}
        self.fields, self.skipped_ms = ["note"], 0
        self.tables[TABLE] = table(self.columns.schema, len(REGIONS))

    async def start(self) -> None:
        """Make it two datanodes, and open the regions that have none."""
        while len(self.nodes) < 2:
            self.token += 1
            node = Node(self.live, f"n{self.token}", self.token)
            node.clock.set_wall(self.skipped_ms)
            self.nodes.append(await node.start())
        for region in REGIONS:
            if self.at.get(region) not in self.nodes:
                await self._open(region, self.random.choice(self.nodes))

    def serves(self, region: int) -> bool:
        """Whether it takes writes."""
        return self.at[region] in self.nodes and self.at[region].state(region) == "serving"

    def owners(self) -> dict[int, int]:
        """The routes may be behind."""
        return self.routes

    def versions(self) -> dict[int, int]:
        """As the port has it."""
        return {TABLE: self.columns.schema.version}

    async def held(self, region_ids: Collection[int]) -> Held:
        """As RunningCluster makes it of the answers."""
        told = [one for node in self.nodes if node not in self.silent for one in node.engine.regions()]
        idle = (one for one in told if one.state == "serving" and not one.memtable_bytes)
        return Held(
            {one.region_id: Settled(one.epoch, one.files_version) for one in idle},
            {Lane.parse(one.lane): one.lane_end for one in told if one.lane_end},
            {one.region_id: one.manifest_version for one in told},
        )

    async def flush(self, region_id: int) -> int | None:
        """As the port has it."""
        node, epoch = self.at[region_id], self.epochs[region_id]
        answers = self.serves(region_id) and node not in self.silent
        if not answers or (await node.engine.flush([region_id]))[0].outcome != pb.DONE:
            raise Unknown("nobody flushes it")
        return epoch

    async def _tell(self, node: Node, *orders: Order) -> None:
        node.tell(*orders, schema=self.columns.schema, regions=len(REGIONS))
        await asyncio.sleep(0.1)

    async def _open(self, region: int, node: Node, **more: Any) -> None:
        self.token += 1
        self.at[region], self.epochs[region] = node, self.token
        opening = order(OrderKind.OPEN, self.token, region, over=self.over, ends=self.ends[region])
        await self._tell(node, replace(opening, **more))

    async def _stop(self, region: int) -> None:
        self.token += 1
        await self._tell(self.at[region], order(OrderKind.STOP, self.epochs[region], region, attempt=self.token))

    # ---------------------------------------------------------------- steps

    async def write(self, region: int, times: Collection[int] = (), deletes: bool = False) -> None:
        """A new row, and one that may be there already."""
        past, schema = self.past[region], self.columns.schema
        if self.serves(region):
            times = times or (past.writes + 1, self.random.randint(0, past.writes))
            past.write(times, deletes, self.clock.wall_ms())
            fields = (past.writes, *[str(past.writes)] * len(schema.columns))
            rows = [("h", at, *(None if deletes else field for field in fields)) for at in times]
            await self.at[region].put(self.epochs[region], rows, region, schema, deletes)
            past.acknowledged = past.writes

    async def delete(self, region: int) -> None:
        """One row, or all as by TRUNCATE."""
        times = sorted(self.past[region].lines[-1])
        if times:
            await self.write(region, times if self.random.random() < 0.2 else [self.random.choice(times)], True)

    async def alter(self, _: int) -> None:
        """Add, drop or rename a column."""
        name, how = f"f{self.columns.revision}", self.random.randrange(3) if self.fields else 0
        if how == 0:
            self.columns.do(c.WidenTable(name="t", columns=(Column(name, "string", ColumnRole.FIELD),)))
        elif how == 1:
            self.columns.do(c.RenameColumn(name="t", column=self.fields.pop(), to=name))
        else:
            self.columns.do(c.DropColumns(name="t", columns=(self.fields.pop(0),)))
        self.fields += [name] * (how < 2)
        self.tables[TABLE] = table(self.columns.schema, len(REGIONS))
        for node in self.nodes:
            await self._tell(node)

    async def merge(self, region: int) -> None:
        """A region that meets a lost file serves reads only."""
        if self.serves(region):
            await self.at[region].engine.flush([region], merge=True)
            await asyncio.sleep(0.1)

    async def move(self, region: int) -> None:
        """To the other datanode."""
        node = self.at[region]
        with suppress(Damaged):
            if self.serves(region) and len(self.nodes) > 1 and (last := await newest_manifest(node.store, region)):
                await self._stop(region)
                self.ends[region] = [(*last.stays[-1].key, node.info(region).lane_end)]
                await self._open(region, next(other for other in self.nodes if other is not node))
                await self._tell(node, order(OrderKind.CLOSE, self.token, region))

    async def stay(self, region: int) -> None:
        """A move is cancelled."""
        if self.serves(region):
            await self._stop(region)
            self.token = self.epochs[region] = self.token + 1
            await self._tell(self.at[region], order(OrderKind.RESUME, self.token, region))

    async def crash(self, region: int) -> None:
        """Its datanode is lost."""
        if (node := self.at[region]) in self.nodes:
            self.nodes.remove(node)
            self.over.append(node.lane)
            await node.kill()

    async def fail_over(self, region: int) -> None:
        """Others take over."""
        await self.crash(region)
        await self.start()

    async def begin_again(self, _: int) -> None:
        """A new generation."""
        for region in REGIONS:
            await self.crash(region)
        self.token = first_token(generation_of(self.token) + 1)
        await self.start()

    async def hush(self, region: int) -> None:
        """Its datanode does not answer backups, or does so again."""
        self.silent ^= {self.at[region]}

    async def lose_file(self, region: int) -> None:
        """One that no backup has."""
        before = set(self.live.objects)
        if self.serves(region):
            await self.at[region].engine.flush([region])
        self.live.lost |= {key for key in self.live.objects.keys() - before if key.startswith(sst_folder(region))}

    async def lose_log(self, region: int) -> None:
        """One of the last objects of its lane is damaged."""
        keys = sorted(key for key in self.live.objects if key.startswith(f"lanes/{self.at[region].lane}/"))[1:]
        if keys and self.serves(region):
            key = self.random.choice(keys[-3:])
            self.live.objects[key] = self.live.objects[key][:-9] + b"\xff" * 9
            await self.random.choice((self.hush, self.crash, self.fail_over))(region)

    async def lose_manifest(self, region: int) -> None:
        """The newest one is damaged."""
        self.live.objects[max(key for key in self.live.objects if key.startswith(manifest_folder(region)))] = b"?"

    async def accept(self, region: int) -> None:
        """Whatever it has lost is given up."""
        node, began_ms = self.at[region], self.clock.wall_ms()
        await self.merge(region)
        for _ in range(3):
            if node in self.nodes and node.state(region) == "read_only":
                said = tuple(one.message for one in node.reports if isinstance(one, RegionFailed))
                await self._open(region, node, had_loss=True, accepted=said)
        if self.serves(region):
            await node.engine.flush([region])
            found = await node.scan(self.epochs[region], region)
            if not isinstance(found, pb.RegionOutcome):
                self.past[region].add(
                    {row[1]: row[2] for row in await node.rows(self.epochs[region], region)}, began_ms
                )
            await asyncio.sleep(0.1)

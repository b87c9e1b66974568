"""Random takeovers with too little memory, with more regions and passes than the histories of the cluster have."""

import asyncio
import random
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from groundwork.core.errors import StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.core.orders import OrderKind
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.effort import SEEDS
from tests.integration.engine.cluster import QUIET, Node, R, order
from tests.integration.engine.test_memory import TEXTS
from tests.sim.objects import Bucket

REGIONS = range(R, R + 8)


class History:
    """Datanodes that own the regions one after another, and what they have acknowledged."""

    def __init__(self, bucket: Bucket, seed: int) -> None:
        self.bucket, self.chance = bucket, random.Random(seed)
        self.rows: dict[int, dict[int, str]] = {region: {} for region in REGIONS}
        self.epochs = dict.fromkeys(REGIONS, 0)
        self.over: list[Lane] = []

    async def start(self, token: int, budget_bytes: int) -> Node:
        """Its store is slow and fails now and then, and some take no files."""
        chance = self.chance
        slow_s, takes_files = chance.choice((0, 0.02, 0.3)), chance.random() < 0.8

        async def gate(operation: str, key: str, when: str) -> None:
            reads = operation == "get"
            await asyncio.sleep(chance.random() * slow_s * reads)
            if (reads and chance.random() < 0.01) or (operation == "create" and "/sst/" in key and not takes_files):
                raise StoreUnavailable("it is refused")

        node = Node(self.bucket, f"dn-{token}", token, replace(QUIET, memory_budget_bytes=budget_bytes, tick_ms=200))
        await node.start(lanes=2)
        node.store.gate = gate
        self.open(node, REGIONS)
        return node

    def open(self, node: Node, regions: Sequence[int]) -> None:
        for region in regions:
            self.epochs[region] += 1
        lanes = {region: self.chance.randrange(2) for region in regions}
        orders = (order(OrderKind.OPEN, self.epochs[r], r, over=self.over, lane_index=lanes[r]) for r in regions)
        node.tell(*orders, schema=TEXTS)

    async def step(self, node: Node) -> None:
        """Some writes, or a region gets another stay: with or without being closed first."""
        chance, region = self.chance, self.chance.choice(REGIONS)
        await asyncio.sleep(chance.choice((0, 0, 0.01, 0.1, 0.4)))
        if chance.random() < 0.8:
            await asyncio.gather(*(self.write(node, one) for one in chance.sample(REGIONS, 3)))
            return
        if chance.random() < 0.5:
            node.tell(order(OrderKind.CLOSE, self.epochs[region], region), schema=TEXTS)
            await asyncio.sleep(chance.choice((0, 0.05)))
        self.open(node, [region])

    async def write(self, node: Node, region: int) -> None:
        if node.state(region) not in ("replaying", "serving"):
            return
        time, text = self.chance.randrange(30), f"{self.chance.random()}" + "x" * self.chance.choice((0, 3_000, 9_000))
        outcome = await node.write(self.epochs[region], [("host", time, text)], region, schema=TEXTS)
        assert outcome.outcome in (pb.DONE, pb.OVERLOADED), outcome
        if outcome.outcome == pb.DONE:
            self.rows[region][time] = text

    async def kill(self, node: Node) -> None:
        await node.kill()
        self.over += (replace(node.lane, index=index) for index in range(2))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(SEEDS))
async def test_p1_regions_that_are_put_off_keep_their_rows_through_new_epochs_and_deaths(
    bucket: Bucket, seed: int
) -> None:
    history = History(bucket, seed)
    for token, budget_bytes in enumerate((1 << 30, 300_000, 20_000), start=1):
        node = await history.start(token, budget_bytes)
        for _ in range(60 if token == 1 else history.chance.randrange(20)):
            await history.step(node)
        await history.kill(node)
    last = await history.start(4, 100_000)
    for _ in range(20):
        await history.step(last)
    last.store.gate = None
    await last.until(lambda: all(last.state(region) == "serving" for region in REGIONS), ms=600_000)
    for region, rows in history.rows.items():
        assert sorted(row[1:] for row in await last.rows(history.epochs[region], region)) == sorted(rows.items())
    assert last.engine._context.memory.early_bytes == 0
    await last.kill()

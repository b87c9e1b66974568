"""Damaged acknowledged entries, from the lane to the operator and back: the engine under the real state machine."""

import asyncio
from collections.abc import Callable
from functools import partial

import msgspec
import pytest

from datanode_agent.engine.engine import EngineConfig
from groundwork.core.entry import Entry, EntryKind
from groundwork.core.errors import Refused, StoreUnavailable
from groundwork.core.ports import LogStore
from groundwork.core.reports import RegionFailed, Report
from groundwork.core.routes import Phase
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metasrv.core import commands as c
from metasrv.core.explain import explain_region
from metasrv.core.machine import Machine
from metasrv.core.replicated.audit import Outcome
from tests.integration.engine.cluster import QUIET, V1, Node, snapshot_for
from tests.sim.objects import Bucket

Logs = Callable[[], LogStore] | None  # makes the log store of a datanode; None: the log is in the bucket


class World:
    """The machine, and engines that get its orders and whose reports it gets, at once."""

    def __init__(self, bucket: Bucket, logs: Logs = None) -> None:
        self._logs = logs
        self.bucket, self.machine, self.revision = bucket, Machine(), 0
        self.nodes: dict[str, Node] = {}
        self.propose(c.Activate(to=c.FEATURE_LEVEL))
        self.propose(c.Bootstrap(cluster_id="c1", generation=1))

    def propose(self, command: c.Command) -> Outcome:
        """Commit, apply, tell every node its orders."""
        self.revision += 1
        outcome = self.machine.apply(self.revision, c.encode(command))
        state = self.machine.state
        for node in self.nodes.values():
            node.engine.apply(snapshot_for(state, node.name))
        return outcome

    async def start(self, name: str, config: EngineConfig = QUIET) -> Node:
        """A datanode process."""
        outcome = self.propose(
            c.Register(
                node_id=name, folder_id=name, locality="s/z", address="x:1", lanes=1, capacity_regions=9,
                level=c.FEATURE_LEVEL,
            )
        )  # fmt: skip
        node = Node(self.bucket, name, outcome.value, config)

        def report(told: Report) -> None:
            self.propose(c.Reports(items=(told,)))

        node.engine._context.report = report
        if self._logs is not None:
            node.engine._context.logs = self._logs()
        self.nodes[name] = await node.start()
        return node

    def accept(self, region_id: int) -> Outcome:
        """As the Admin service does it: a plan, then its command."""
        plan = c.AcceptLossRequest(region_id).plan(self.machine.state, {}, c.Caller("ops"))
        assert plan.command is not None and "1 damaged place" in plan.sentence
        return self.propose(msgspec.structs.replace(plan.command, who="ops"))


async def damaged(bucket: Bucket, lost_file: bool = False) -> tuple[World, Node, int]:
    """A region whose second of three acknowledged writes is damaged, failed over to B, which has it read-only.

    With `lost_file` it has one beside them, of two rows.
    """
    world = World(bucket)
    a = await world.start("a")
    world.propose(c.CreateTable(name="cpu", columns=V1.columns, lanes=(a.lane,), placement=(0,)))
    [(region_id, region)] = world.machine.state.regions.items()
    await a.until(lambda: a.state(region_id) == "serving")
    if lost_file:
        await a.put(region.epoch, [("h1", 7, 7.0), ("h1", 8, 8.0)], region_id)
        await a.engine.flush([region_id])
        bucket.lost |= {key for key in bucket.objects if key.endswith(".parquet")}
    for n in range(3):
        await a.put(region.epoch, [("h1", n, float(n))], region_id)
    await world.nodes.pop("a").kill()
    key = f"lanes/{a.lane}/{2 + lost_file:020d}"
    body = bytearray(bucket.objects[key])
    body[len(body) // 2] ^= 0xFF
    bucket.objects[key] = bytes(body)
    b = await world.start("b")
    world.propose(c.Failover(ended=(c.Ended("a", a.token, "operator"),), moves=(c.Move(a.lane, b.lane),)))
    await b.until(lambda: b.state(region_id) == "read_only")
    return world, b, region_id


async def test_an_operator_accepts_a_loss_and_the_region_serves(bucket: Bucket) -> None:
    """Read-only and loud until the loss is accepted; then it serves without the damaged entry, and the trail has it."""
    world, b, region_id = await damaged(bucket)
    state = world.machine.state
    before = state.regions[region_id]
    assert before.phase is Phase.OPENING and state.failures[region_id].read_only
    assert (await b.write(before.epoch, [("h1", 9, 9.0)], region_id)).outcome == pb.READ_ONLY
    outcome = world.accept(region_id)
    await b.until(lambda: b.state(region_id) == "serving")
    epoch = state.regions[region_id].epoch
    assert epoch == outcome.value > before.epoch and state.regions[region_id].phase is Phase.SERVING
    assert await b.rows(epoch, region_id) == [("h1", 0, 0.0), ("h1", 2, 2.0)]
    await b.put(epoch, [("h1", 9, 9.0)], region_id)
    [event] = [e for e in state.audit if e.kind == "accept_loss"]
    assert event.fields["who"] == "ops" and "the first at 2" in event.fields["lost"]
    assert any("ops accepts a loss" in line for line in explain_region(state, region_id))
    with pytest.raises(Refused, match="no loss to accept"):
        world.accept(region_id)
    await b.engine.flush([])
    await world.nodes.pop("b").kill()
    d = await world.start("d")
    world.propose(c.Failover(ended=(c.Ended("b", b.token, "operator"),), moves=(c.Move(b.lane, d.lane),)))
    await d.until(lambda: d.state(region_id) == "serving")
    assert len(await d.rows(state.regions[region_id].epoch, region_id)) == 3, "nothing is damaged any more"
    await d.kill()


async def test_files_that_the_store_has_lost_are_given_up_when_an_operator_says_so(bucket: Bucket) -> None:
    """Whatever needs them is refused until then; afterwards the rest can be read, of the same times, too."""
    world = World(bucket)
    a = await world.start("a")
    world.propose(c.CreateTable(name="cpu", columns=V1.columns, lanes=(a.lane,), placement=(0,)))
    [(region_id, region)] = world.machine.state.regions.items()
    await a.until(lambda: a.state(region_id) == "serving")
    for n in range(4):
        before = set(bucket.objects)
        await a.put(region.epoch, [("h1", 1, -1.0), (f"h{n}", 9, float(n))], region_id)
        await a.engine.flush([region_id])
        if n in (1, 2):
            bucket.lost |= {key for key in bucket.objects.keys() - before if key.endswith(".parquet")}
    await a.put(region.epoch, [("h1", 5, 5.0)], region_id)
    await world.nodes.pop("a").kill()
    b = await world.start("b")
    world.propose(c.Failover(ended=(c.Ended("a", a.token, "operator"),), moves=(c.Move(a.lane, b.lane),)))
    await b.until(lambda: b.state(region_id) == "serving")
    assert b.info(region_id).sst_files == 4, "nobody has accepted anything"
    refused = await b.scan(world.machine.state.regions[region_id].epoch, region_id)
    assert isinstance(refused, pb.RegionOutcome) and refused.outcome == pb.READ_ONLY and "is lost" in refused.message
    await b.until(lambda: b.state(region_id) == "read_only")
    plan = c.AcceptLossRequest(region_id).plan(world.machine.state, {}, c.Caller("ops"))
    assert plan.command is not None and "2 of its 4 files are lost, with 4 rows" in plan.sentence
    world.propose(plan.command)
    await b.until(lambda: b.state(region_id) == "serving")
    epoch = world.machine.state.regions[region_id].epoch
    assert await b.rows(epoch, region_id) == [("h0", 9, 0.0), ("h1", 1, -1.0), ("h1", 5, 5.0), ("h3", 9, 3.0)]
    await b.put(epoch, [("h1", 6, 6.0)], region_id)
    await b.kill()


async def test_who_accepts_damaged_entries_is_told_of_lost_files_first(bucket: Bucket) -> None:
    """P1: they are given up with them, and may be most of what the region has."""
    world, b, region_id = await damaged(bucket, lost_file=True)
    said = world.machine.state.failures[region_id].message
    assert "1 damaged place" in said and "1 of its 1 files are lost, with 2 rows" in said
    world.accept(region_id)
    await b.until(lambda: b.state(region_id) == "serving")
    assert not b.info(region_id).sst_files
    await b.kill()


async def test_a_file_that_nobody_can_look_for_is_not_given_up_nor_waited_for(bucket: Bucket) -> None:
    """A site that is away may have it, and may come back much later: the region takes writes meanwhile."""
    world, b, region_id = await damaged(bucket, lost_file=True)

    async def gate(operation: str, key: str, when: str) -> None:
        if key.endswith(".parquet"):
            raise StoreUnavailable("no site that answers has the body")

    b.store.gate = gate
    world.accept(region_id)
    async with asyncio.timeout(60):
        await b.until(lambda: b.state(region_id) == "serving")
    assert b.info(region_id).sst_files == 1
    await b.kill()


async def test_an_acceptance_outlives_a_failover(bucket: Bucket) -> None:
    """The node dies before it could serve: the next owner knows that the loss is accepted."""
    world, b, region_id = await damaged(bucket)
    b.faults.hang = True
    world.accept(region_id)
    del world.nodes["b"]
    d = await world.start("d")
    world.propose(c.Failover(ended=(c.Ended("b", b.token, "operator"),), moves=(c.Move(b.lane, d.lane),)))
    await d.until(lambda: d.state(region_id) == "serving")
    assert len(await d.rows(world.machine.state.regions[region_id].epoch, region_id)) == 2
    assert region_id not in world.machine.state.failures
    b.faults.heal()
    await b.kill()
    await d.kill()


@pytest.mark.parametrize("accept", [c.AcceptLoss, partial(c.AcceptReportedLoss, lost="its manifest is damaged")])
async def test_only_a_loss_that_was_reported_can_be_accepted(bucket: Bucket, accept: Callable[..., c.Command]) -> None:
    """A region that serves, or failed for something else, has no loss to accept; a repeat is refused too."""
    world = World(bucket)
    a = await world.start("a")
    world.propose(c.CreateTable(name="cpu", columns=V1.columns, lanes=(a.lane,), placement=(0,)))
    [(region_id, region)] = world.machine.state.regions.items()
    await a.until(lambda: a.state(region_id) == "serving")
    refused = "no loss to accept"
    assert refused in (world.propose(accept(region_id=region_id)).refused or "")
    item = RegionFailed("a", a.token, region_id, region.epoch, "damaged", "its manifest is damaged")
    world.propose(c.Reports(items=(item,)))
    assert refused in (world.propose(accept(region_id=region_id)).refused or "")
    assert "comes back, restart a," in world.propose(c.AcceptReportedLoss(region_id=region_id, lost="")).refused
    assert refused in (world.propose(accept(region_id=99)).refused or "")
    await a.kill()


async def test_rows_that_cannot_be_flushed_make_a_region_read_only_once(bucket: Bucket) -> None:
    """An entry whose checksum holds and whose rows do not: one report, no flush again and again; then it goes."""
    world = World(bucket)
    config = msgspec.structs.replace(QUIET, tick_ms=50, flush_age_ms=100)
    a = await world.start("a", config)
    world.propose(c.CreateTable(name="cpu", columns=V1.columns, lanes=(a.lane,), placement=(0,)))
    [(region_id, region)] = world.machine.state.regions.items()
    await a.until(lambda: a.state(region_id) == "serving")
    await a.put(region.epoch, [("h1", 1, 1.0)], region_id)
    lane = a.engine._context.lanes[0]
    await lane.append(Entry(EntryKind.DATA, region_id, region.epoch, 2, 1, 1, b"x" * 64))
    await a.put(region.epoch, [("h1", 3, 3.0)], region_id)
    await a.until(lambda: a.state(region_id) == "read_only")
    said = [e for e in world.machine.state.audit if e.kind == "region_failed"]
    [outcome] = await a.engine.flush([region_id])
    assert outcome.outcome != pb.DONE
    await asyncio.sleep(5)
    assert len(said) == 1 and said == [e for e in world.machine.state.audit if e.kind == "region_failed"]
    assert (await a.write(region.epoch, [("h1", 9, 9.0)], region_id)).outcome == pb.READ_ONLY
    plan = c.AcceptLossRequest(region_id).plan(world.machine.state, {}, c.Caller("ops"))
    assert plan.command is not None
    world.propose(plan.command)
    await a.until(lambda: world.machine.state.reads_only(region_id))  # only a replay counts the entries
    world.accept(region_id)
    await a.until(lambda: a.state(region_id) == "serving")
    epoch = world.machine.state.regions[region_id].epoch
    assert await a.rows(epoch, region_id) == [("h1", 1, 1.0), ("h1", 3, 3.0)]
    await a.until(lambda: a.info(region_id).sst_files == 1 and a.engine.heartbeat().unflushed_bytes == 0)
    assert await a.rows(epoch, region_id) == [("h1", 1, 1.0), ("h1", 3, 3.0)]
    await a.kill()

"""Scans against a dictionary: whatever was written, flushed, merged, widened, lost and reopened in between."""

import json
import random
from typing import Any

import msgspec
import pyarrow as pa
import pytest
from datafusion import SessionContext
from datafusion.substrait import Producer
from hypothesis import given, settings
from hypothesis import strategies as st

from datanode_agent.core.deciding import decisive
from datanode_agent.engine.cleaning import clean
from datanode_agent.engine.engine import EngineConfig
from groundwork.core.arrow import arrow_schema
from groundwork.core.fragments import ROWS
from groundwork.core.ids import Lane
from groundwork.core.table import MergeMode
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.effort import examples
from tests.integration.engine.cluster import QUIET, V1, V2, Node, R, Row, simulate
from tests.sim.objects import Bucket

CONFIG = msgspec.structs.replace(QUIET, files_max=1, delete_grace_ms=0, manifests_kept=2)
Key = tuple[str | None, int, str | None]

hosts = st.sampled_from([None, "", "h1", "ü"])
MINUTE_NS = 60 * 10**9
MINUTES = (-9_000, -9, 1, 2, 15, 70, 300, 9_000)  # files are cut between them
times = st.sampled_from([-1, 0, 1, 2, *(n * MINUTE_NS for n in MINUTES)])
v1_row = st.tuples(hosts, times, st.one_of(st.none(), st.integers(0, 99).map(float)))
v2_row = st.tuples(
    hosts, times, st.integers(0, 99).map(float) | st.none(), st.sampled_from([None, "n"]), st.sampled_from([None, "r1"])
)
deleted_row = st.tuples(hosts, times, st.none(), st.none(), st.sampled_from([None, "r1"]))
operation = st.one_of(
    st.tuples(st.just("v1"), st.lists(v1_row, min_size=1, max_size=6)),
    st.tuples(st.just("v2"), st.lists(v2_row, min_size=1, max_size=6)),
    st.tuples(st.just("delete"), st.lists(deleted_row, min_size=1, max_size=3)),
    st.tuples(st.sampled_from(["flush", "compact", "crash", "move"]), st.none()),
    st.tuples(st.just("scan"), st.tuples(times, times, st.integers(1, 5))),
)


def fragment(sql: str) -> bytes:
    """A question for which the newest or the oldest rows are enough, as it travels."""
    session, rows = SessionContext(), pa.schema([arrow_schema(V2).field(name) for name in ASKED])
    session.register_record_batches(ROWS, [[pa.RecordBatch.from_pylist([], schema=rows)]])
    plan = Producer.to_substrait_plan(session.sql(sql.replace("rows", ROWS)).optimized_logical_plan(), session)
    assert decisive(json.loads(plan.to_json())) is not None
    return plan.encode()


ASKED = ["host", "ts", "value"]
LATEST = fragment("SELECT host, last_value(value ORDER BY ts), max(ts) FROM rows GROUP BY host")
FIRST = fragment("SELECT host, first_value(value ORDER BY ts), min(ts) FROM rows GROUP BY host")
NEWEST_3 = fragment("SELECT ts FROM rows ORDER BY ts DESC LIMIT 3")
OLDEST_3 = fragment("SELECT ts FROM rows ORDER BY ts LIMIT 3")


class Model:
    """The dictionary."""

    def __init__(self, mode: MergeMode) -> None:
        self.mode = mode
        self.rows: dict[Key, tuple[Any, Any]] = {}

    def put(self, rows: list[Row]) -> None:
        """The last write wins, as a whole or field by field."""
        for row in rows:
            host, ts, value, note, rack = row if len(row) == 5 else (*row, None, None)
            older = self.rows.get((host, ts, rack), (None, None))
            if self.mode == "last_non_null":
                value, note = older[0] if value is None else value, older[1] if note is None else note
            self.rows[host, ts, rack] = (value, note)

    def delete(self, rows: list[Row]) -> None:
        """What is there of these keys and times goes."""
        for host, ts, _, _, rack in rows:
            self.rows.pop((host, ts, rack), None)

    def all(self, low: int | None = None, high: int | None = None) -> list[Row]:
        """What a scan must find."""
        found = [
            (host, ts, value, note, rack)
            for (host, ts, rack), (value, note) in self.rows.items()
            if low is None or high is None or low <= ts < high
        ]
        return sorted(found, key=repr)


class World:
    """One region, and whoever owns it now."""

    def __init__(self, bucket: Bucket, mode: MergeMode, config: EngineConfig = CONFIG) -> None:
        self.config = config
        self.bucket, self.token, self.epoch, self.model = bucket, 0, 100, Model(mode)
        self.schema = msgspec.structs.replace(V2, merge_mode=mode)
        self.over: list[Lane] = []

    async def begin(self) -> None:
        """The next incarnation."""
        self.token += 1
        self.node = await Node(self.bucket, "a", self.token, self.config).start(lanes=2)
        await self.claim()

    async def claim(self, ends: tuple[tuple[Lane, int, int], ...] = ()) -> None:
        """The region moves to it, or to its other lane."""
        self.epoch += 2
        await self.node.open(self.epoch, over=self.over, ends=ends, schema=self.schema, lane_index=self.epoch // 2 % 2)

    async def step(self, what: str, argument: Any) -> None:
        """Carry out one operation."""
        engine = self.node.engine
        if what in ("v1", "v2"):
            await self.node.put(self.epoch, argument, schema=V1 if what == "v1" else V2)
            self.model.put(argument)
        elif what == "delete":
            await self.node.put(self.epoch, argument, schema=V2, deletes=True)
            self.model.delete(argument)
        elif what == "flush":
            await engine.flush([])
        elif what == "compact":
            await engine._orders.flusher.compact(engine._regions[R])
            await clean(engine._regions[R])
        elif what == "crash":
            await self.node.kill()
            self.over += [Lane("a", self.token, 0), Lane("a", self.token, 1)]
            await self.begin()
        elif what == "move":
            await self.claim()  # to the other lane of the same node, by its own last position
        else:
            low, high, limit = argument
            if (low, high) != (0, 0):
                await self.compare(low, high)
            some = await self.node.rows(self.epoch, limit=limit)
            assert len(some) == min(limit, len(self.model.rows)) and set(some) <= set(self.model.all())

    async def compare(self, low: int | None = None, high: int | None = None) -> None:
        """A scan against the dictionary."""
        bounds = {} if low is None else {"from_ns": low, "to_ns": high}
        got = await self.node.rows(self.epoch, **bounds)
        assert got == self.model.all(low, high)
        narrow = await self.node.rows(self.epoch, columns=["value"], **bounds)
        assert narrow == sorted([(row[2],) for row in self.model.all(low, high)], key=repr)
        tags = [pb.TagValues(column="host", values=["ü", "h1"]), pb.TagValues(column="rack", values=["r1"])]
        for chosen, place in ((tags[:1], 0), (tags[1:], 4)):
            some = [row for row in self.model.all(low, high) if row[place] in chosen[0].values]
            assert await self.node.rows(self.epoch, tags=chosen, **bounds) == some

    async def compare_ends(self) -> None:
        """The first and last values of each host, and the first and last times, which need not be merged here."""
        rows = self.model.all()
        for asked, sign in ((LATEST, 1), (FIRST, -1)):
            best: dict[Any, tuple[int, Any]] = {}
            for host, value, ts in await self.node.rows(self.epoch, columns=ASKED, fragment=asked):
                best[host] = max(best.get(host, (sign * ts, value)), (sign * ts, value), key=lambda found: found[0])
            assert best.keys() == {row[0] for row in rows}
            for host, (ts, value) in best.items():
                assert sign * ts == max((row[1] for row in rows if row[0] == host), key=lambda at: sign * at)
                assert value in {row[2] for row in rows if row[:2] == (host, sign * ts)}
        for asked, sign in ((NEWEST_3, -1), (OLDEST_3, 1)):
            found = await self.node.rows(self.epoch, columns=ASKED, fragment=asked)
            first = sorted(sign * ts for (ts,) in found)[:3]
            assert first == sorted(sign * row[1] for row in rows)[:3]


@pytest.mark.more
@pytest.mark.parametrize("mode", ["last_row", "last_non_null"])
@given(operations=st.lists(operation, max_size=14))
@settings(max_examples=examples(60), derandomize=True, database=None)
@pytest.mark.slow
def test_scans_agree_with_a_dictionary(mode: MergeMode, operations: list[tuple[str, Any]]) -> None:
    """After any operations, in any order, a scan finds exactly the last write of each key and time."""

    async def main(bucket: Bucket) -> None:
        world = World(bucket, mode)
        await world.begin()
        for what, argument in operations:
            await world.step(what, argument)
        await world.compare()
        await world.compare_ends()
        await world.node.kill()
        assert world.node.memory_bytes == 0

    simulate(main)


@pytest.mark.slow
@pytest.mark.more
@pytest.mark.parametrize("mode", ["last_row", "last_non_null"])
@given(seed=st.integers(0, 2**32))
@settings(max_examples=examples(6), derandomize=True, database=None)
def test_scans_of_many_files_agree_with_a_dictionary(mode: MergeMode, seed: int) -> None:
    """The files form chains, and some reach over many others. So they are read in parts, and several of them twice."""
    chance = random.Random(seed)

    async def main(bucket: Bucket) -> None:
        world = World(bucket, mode, msgspec.structs.replace(CONFIG, file_bytes_max=1))  # none is merged
        await world.begin()
        for _ in range(50):
            first, host = chance.randrange(100), chance.choice(("h1", "ü"))
            last = first + chance.choice((0, 3, 5, 8, 8, 60))
            what, value = chance.choice((("v2", chance.random()), ("v2", 1.0), ("v2", None), ("delete", None)))
            await world.step(what, [(host, ts, value, None, None) for ts in (first, last)])
            await world.step("flush", None)
        await world.step("v1", [("h1", ts, 0.5) for ts in range(0, 120, 7)])
        await world.compare()
        await world.compare(30, 90)
        await world.compare_ends()
        await world.node.kill()

    simulate(main)


@pytest.mark.more
@pytest.mark.parametrize("mode", ["last_row", "last_non_null"])
@given(seed=st.integers(0, 2**32))
@settings(max_examples=examples(5), derandomize=True, database=None)
def test_p1_files_that_are_merged_in_parts_agree_with_a_dictionary(mode: MergeMode, seed: int) -> None:
    """P1: at most two files fit into one, so they are cut at all times, and their rests are merged with others."""
    chance = random.Random(seed)
    file_bytes_max = chance.randrange(1_500, 3_000)

    async def main(bucket: Bucket) -> None:
        world = World(bucket, mode, msgspec.structs.replace(CONFIG, files_max=3, file_bytes_max=file_bytes_max))
        await world.begin()
        for _ in range(12):
            for _ in range(chance.randint(1, 5)):
                first = chance.randrange(30)
                what, value = chance.choice((("v2", chance.random()), ("v2", 1.0), ("v2", None), ("delete", None)))
                for ts in chance.sample(range(first, first + chance.choice((3, 9, 20))), 3):
                    await world.step(what, [("h1", ts, value, None, None)])
                await world.step("flush", None)
            for _ in range(chance.randint(0, 4)):
                await world.step("compact", None)
            assert await world.node.rows(world.epoch) == world.model.all()
        await world.node.engine.flush([], merge=True)
        await world.compare()
        await world.node.kill()

    simulate(main)

"""The rows of a region's snapshot, streamed: what a scan reads, merges and sends.

SSTs whose times overlap form a group, and the rows in memory of that time belong to it. Groups do not overlap, so each
is merged by itself. One of many files is cut into shorter times. Of each file one row group is here and the next on its
way: what a scan holds grows with the files that overlap, not with the region, and `held_bytes` says how much that is.
"""

import asyncio
import sys
from collections import deque
from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from msgspec.structs import replace

from datanode_agent.core.compaction import Group, grouped, sliced
from datanode_agent.engine.answers import HELD_BYTES, Answer, Sent
from datanode_agent.engine.memtable import Part, absent_values, stack
from datanode_agent.engine.merge import (
    ORDER,
    STEP_BYTES,
    Source,
    in_range,
    merged,
    stored_schema,
    take_final,
    times,
    with_tags,
    without_deletions,
)
from datanode_agent.engine.reading import VALUE_BYTES, FileSource, OpenFile, Wanted
from datanode_agent.engine.region import Snapshot
from datanode_agent.engine.skipping import Skipping
from datanode_agent.engine.sst import GROUP_BYTES
from datanode_agent.engine.turns import Turn
from groundwork.core.arrow import arrow_schema
from groundwork.core.manifest import Manifest, Sst
from groundwork.core.ports import Workers
from groundwork.core.table import TIME_MAX, TIME_MIN, TIME_UNITS_NS, Schema, Table
from groundwork.protos.datanode.v1 import datanode_pb2 as pb

UNPACKED = 16  # times the bytes of a file, at most: its rows in memory
BLANK_ROWS = 1 << 17  # longer tables without values repeat one piece of so many rows
FEW_COLUMNS = 16  # their nulls are not worth a look at each write in memory
STEPS_HELD = 5  # copies of it on the way from the files to the messages


def in_files(manifest: Manifest, parts: Sequence[Part] = ()) -> Snapshot:
    """What the files of a manifest hold, and rows that came since, whatever the time is: none of it has expired."""
    return Snapshot([*parts], manifest, replace(manifest.table, ttl_ms=0), 0)


class ScanPlan(NamedTuple):
    """What a scan is to do."""

    schema: Schema  # the newest: a tag that the caller does not know yet still tells two keys apart
    columns: list[str]  # that the caller gets
    start: int  # of the times, in the unit of the time column
    end: int  # exclusive
    tags: dict[str, list[str]]  # only rows that have one of these values in each of these columns

    def reads(self, sst: Sst) -> bool:
        """Whether it may have rows in range."""
        return sst.max_ts >= self.start and sst.min_ts < self.end

    def holds(self, sst: Sst) -> bool:
        """Whether all of its rows are in range."""
        return sst.min_ts >= self.start and sst.max_ts < self.end and not self.tags

    def within(self, group: Group) -> "ScanPlan":
        """For these files only. Rows of theirs that lie outside of the group are read with another one."""
        start = max(self.start, group.min_ts) if any(s.min_ts < group.min_ts for s in group.ssts) else self.start
        end = min(self.end, group.max_ts + 1) if any(s.max_ts > group.max_ts for s in group.ssts) else self.end
        return self._replace(start=start, end=end)

    def blank(self, count: int) -> pa.Table:
        """So many rows without their values: for whoever only counts them."""
        told = arrow_schema(self.schema)
        some = pa.table({name: pa.nulls(min(count, BLANK_ROWS), told.field(name).type) for name in self.columns})
        return pa.concat_tables([some] * (count // BLANK_ROWS + 1)).slice(0, count)

    def wanted(self, merged: bool) -> Wanted:
        """What it needs of its sources: merging needs the keys and the order of writes as well."""
        keys = [*(c.name for c in self.schema.tags), *ORDER] if merged else [*self.tags]
        return Wanted(self.schema, list(dict.fromkeys([*keys, self.schema.time.name, *self.columns])), *self[2:])


def plan_scan(request: pb.ScanRequest, table: Table, now_ms: int) -> ScanPlan | str:
    """The plan, or why the request is bad. `table` is the newest that the region knows, `now_ms` by the wall clock."""
    schema = table.schema
    told = schema.at(request.schema_version or schema.version)
    unknown = [n for n in request.columns if told.column(n) is None or schema.column(n) is None]
    if unknown:
        return f"schema version {told.version} has no column {unknown[0]!r}, or it was dropped since"
    columns = list(dict.fromkeys(request.columns)) or [c.name for c in told.columns if schema.column(c.name)]
    if told.version != schema.version and (widened := sorted(_widened_floats(told, schema) & set(columns))):
        return f"{widened[0]!r} was widened since schema version {told.version}, in which its values would be rounded"
    if request.names and len(request.names) != len(columns):
        return f"{len(request.names)} names for {len(columns)} columns"
    start, end = TIME_MIN, TIME_MAX
    if request.from_ns or request.to_ns:
        unit_ns = TIME_UNITS_NS[schema.time.type]
        start = -(-request.from_ns // unit_ns) if request.from_ns > TIME_MIN else TIME_MIN
        end = -(-request.to_ns // unit_ns) if request.to_ns < TIME_MAX else TIME_MAX
    text = {column.name for column in schema.tags if column.type == "string"}
    others = [told.column for told in request.tags if told.column not in text]
    if others:
        return f"{others[0]!r} is no tag that is text"
    tags = {told.column: sorted(told.values) for told in request.tags}
    return ScanPlan(schema, columns, start if request.expired else max(start, table.expires_below(now_ms)), end, tags)


def _widened_floats(told: Schema, schema: Schema) -> set[str]:
    """The columns that were FLOAT in the older schema, and are DOUBLE now."""
    doubles = {column.name for column in schema.columns if column.type == "float64"}
    return {c.name for c in told.columns if c.type == "float32" and c.name in doubles}


def _groups(snapshot: Snapshot, plan: ScanPlan) -> list[Group]:
    """Files in range, in groups that do not overlap in time, oldest first."""
    return [part for group in grouped(filter(plan.reads, snapshot.manifest.ssts)) for part in sliced(group)]


def held_bytes(snapshot: Snapshot, plan: ScanPlan, computes: bool) -> int:
    """About how much reading it holds at most: twice a row group of each file and the memtable, and what is merged.

    Beside them what a fragment of a query takes.
    """
    groups = [[sst.bytes for sst in group.ssts] for group in _groups(snapshot, plan)]
    sources = max((sum(min(GROUP_BYTES, 4 * size) for size in sizes) for sizes in groups), default=0)
    sources += snapshot.unflushed_bytes
    if len(plan.columns) > FEW_COLUMNS:
        sources += VALUE_BYTES * absent_values(snapshot.parts, plan.schema, len(plan.columns))
    whole = UNPACKED * sum(map(sum, groups)) + snapshot.unflushed_bytes
    return 2 * sources + STEPS_HELD * min(STEP_BYTES, sources) + (min(HELD_BYTES, whole) if computes else 0)


async def pieces(
    snapshot: Snapshot, plan: ScanPlan, limit: int, open_file: OpenFile, workers: Workers, answer: Answer,
    turn: Turn | None = None,
) -> AsyncIterator[bytes]:  # fmt: skip
    """What `answer` makes of at most `limit` rows (0: all). Between two groups others may have their `turn`.

    Raises Damaged, StoreError, NotComputed, NoRoom.
    """
    left = limit or sys.maxsize
    groups = _groups(snapshot, plan)
    if not groups and not snapshot.parts:
        return
    memory = await workers.run(lambda: _memory(snapshot.parts, plan, groups))
    skipping = Skipping(answer, plan.schema, plan.columns, open_file)
    for at in reversed(range(len(memory))) if skipping.newest_first else range(len(memory)):
        if turn is not None and turn.is_over:
            for message in await workers.run(answer.rest):
                yield message
            memory = []
            await turn.again()
            memory = await workers.run(lambda: _memory(snapshot.parts, plan, groups))
        ssts, rows = groups[at // 2].ssts if at % 2 else [], memory[at]
        if not ssts and not rows.num_rows:
            continue
        if skipping.possible:
            for message in await workers.run(answer.rest):
                yield message
            if await skipping.skips(ssts, rows, plan.tags, workers):
                continue
        alone = len(ssts) + bool(rows.num_rows) == 1 and not any(sst.deletions for sst in ssts)
        here = plan.within(groups[at // 2]) if ssts else plan
        if alone and answer.counts and ssts and here.holds(ssts[0]):
            count = min(left, ssts[0].rows)
            for message in await workers.run(partial(answer.take, plan.blank(count))):
                yield message
            left -= count
            continue
        wanted = here.wanted(merged=not alone)
        if alone and not isinstance(answer, Sent):  # what is computed of them is little
            wanted = wanted._replace(step_bytes=STEP_BYTES)
        files = [FileSource(open_file(sst, wanted), rows.slice(0, 0)) for sst in ssts]
        sources: list[Source] = [*files, *([Source(rows, ended=True)] if rows.num_rows else [])]
        portions = deque[pa.Table]()
        try:
            while portions or (left and any(source.rows.num_rows or not source.ended for source in sources)):
                await asyncio.gather(*(file.fetch() for file in files))
                count, messages = await workers.run(partial(_step, files, sources, portions, plan, left, answer))
                for message in messages:
                    yield message
                messages.clear()
                left -= count
        finally:
            while files:
                files.pop().groups.close()
        del rows, sources  # the scan may wait for its next turn now, and no budget counts what it holds meanwhile
    for message in await workers.run(answer.rest):
        yield message


def _step(
    files: Sequence[FileSource], sources: Sequence[Source], portions: deque[pa.Table], plan: ScanPlan, limit: int,
    answer: Answer,
) -> tuple[int, list[bytes]]:  # fmt: skip
    """Give the answer its next portion: how many rows were taken out of the sources for that, and what is sent."""
    taken = 0
    if not portions:
        for file in files:
            file.decode()
        if not any(source.rows.num_rows for source in sources) or any(file.waits for file in files):
            return 0, []
        table = without_deletions(take_final(sources, plan.schema, STEP_BYTES)).select(plan.columns).slice(0, limit)
        taken = table.num_rows
        portions.extend(answer.portions(table))
    return taken, answer.take(portions.popleft())


def _memory(parts: Sequence[Part], plan: ScanPlan, groups: Sequence[Group]) -> list[pa.Table]:
    """The rows in memory, merged: before all groups, of the first one's time, between it and the next, and so on."""
    schema, columns, start, end, tags, _ = plan.wanted(merged=True)
    if not parts:
        return [stored_schema(schema).empty_table()] * (2 * len(groups) + 1)
    rows = in_range(stack(parts, schema, columns), schema, start, end)
    table = merged(with_tags(rows, tags), schema)
    stamps = times(table, schema)
    places = np.searchsorted([ts for group in groups for ts in (group.min_ts, group.max_ts + 1)], stamps, side="right")
    found = [table.slice(0, 0)] * (2 * len(groups) + 1)
    for place in np.unique(places):
        found[place] = table.filter(pa.array(places == place))
    return found

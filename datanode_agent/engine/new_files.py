"""The files that a flush or a merge makes."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from msgspec.structs import replace

from datanode_agent.core.reclaiming import Merge
from datanode_agent.engine.merge import (
    EPOCH,
    ORDER,
    SEQUENCE,
    STEP_BYTES,
    coded,
    in_range,
    merged,
    stored_schema,
    take_final,
    without_deletions,
)
from datanode_agent.engine.old_files import OldFiles
from datanode_agent.engine.reading import FileSource, Footers, RowGroups, Wanted
from datanode_agent.engine.sst import SstWriter, by_window, own_dictionaries, write_sst
from groundwork.core.manifest import Sst, sst_key
from groundwork.core.ports import Workers
from groundwork.core.table import COLUMNS_MAX, TIME_MAX, TIME_MIN, Schema
from groundwork.runtime.spool import Spool

FLUSH_VALUES = 16 << 20  # that a flush merges at once, absent ones included
SPARSE_LEVEL = 2  # the feature level from which each flush leaves out empty columns, and names count the others
Made = list[tuple[memoryview, Sst]]


class TooWide(Exception):
    """The files of a merge have more columns together than it was chosen for."""

    def __init__(self, columns: int) -> None:
        super().__init__(columns)
        self.columns = columns


class Target(NamedTuple):
    """The SSTs that rows are to become."""

    schema: Schema
    region_id: int
    name: str  # that no others have
    epoch: int
    level: int  # 0 of a flush
    oldest: bool  # no other SST has older rows
    expires_below: int
    sparse: bool = False  # see SPARSE_LEVEL

    def keeps(self, rows: pa.Table) -> pa.Table:
        """Of merged rows. Deletions and expired ones stay only while older rows are elsewhere."""
        if not self.oldest:
            return rows
        return without_deletions(in_range(rows, self.schema, self.expires_below, TIME_MAX))

    def key(self, number: int) -> str:
        """Of one of the files."""
        columns = len(self.schema.columns) if self.sparse else 0
        return sst_key(self.region_id, self.epoch, f"{self.name}-{number}", columns)

    def write(self, rows: pa.Table) -> list[tuple[bytes, Sst]]:
        """Merged; none where no row is left."""
        made: list[tuple[bytes, Sst]] = []
        for some, schema in _in_turns(rows, self.schema, self.sparse):
            turn = self._replace(schema=schema, oldest=self.oldest and not made)
            for piece in by_window(turn.keeps(merged(coded(some, schema), schema)), schema):
                made.append(write_sst(piece, schema, turn.key(len(made)), self.epoch, self.level))
        return made


def _in_turns(rows: pa.Table, schema: Schema, sparse: bool) -> Iterator[tuple[pa.Table, Schema]]:
    """In the order of their writes, as several flushes would take them.

    Rows that were written before their table got many columns are small in memory, and large once they are merged.
    So a turn has only the columns in which it has values.
    """
    count = max(1, FLUSH_VALUES // rows.num_columns)
    if rows.num_rows <= count:
        yield _used(rows, schema) if sparse and rows.num_rows else (rows, schema)
        return
    order = np.lexsort((rows.column(SEQUENCE).to_numpy(), rows.column(EPOCH).to_numpy()))
    is_sorted = bool((np.diff(order) == 1).all())
    for at in range(0, rows.num_rows, count):
        yield _used(rows.slice(at, count) if is_sorted else rows.take(order[at : at + count]), schema)


def _used(some: pa.Table, schema: Schema) -> tuple[pa.Table, Schema]:
    """Without the columns in which these rows have no value. Not by conform(), which remembers each schema."""
    used = replace(schema, columns=tuple(c for c in schema.columns if some[c.name].null_count < some.num_rows))
    return some.select(_names(used)), used


def _names(schema: Schema) -> list[str]:
    return [*(column.name for column in schema.columns), *ORDER]


async def carry_out(merge: Merge, target: Target, old: OldFiles, workers: Workers) -> Made:
    """The merged files, and what is left of each that reaches further.

    Raises Damaged, NotFound, StoreUnavailable, TooWide.
    """
    made = await _merged(merge.ssts, (TIME_MIN, *merge.cuts, merge.until), target, old, workers, merge.columns_max)
    for number, sst in enumerate(merge.ssts):
        if sst.max_ts >= merge.until:
            rest = target._replace(name=f"{target.name}-{number}", oldest=False)
            made += await _merged([sst], (merge.until, TIME_MAX), rest, old, workers)
    old.measured()
    return made


async def _opened(
    ssts: Sequence[Sst], schema: Schema, borders: Sequence[int], old: OldFiles
) -> tuple[Schema, list[FileSource]]:
    """The schema without the columns that all of the files lack, and their rows. Those would only fill the footer."""
    wanted = Wanted(schema, (), borders[0], borders[-1], {})
    files = [RowGroups(sst, old.get_part, Footers(0), wanted) for sst in ssts]
    footers = [await file.footer() for file in files]
    present = {name for footer in footers for name in footer.metadata.schema.names}
    schema = replace(schema, columns=tuple(column for column in schema.columns if column.name in present))
    for file in files:
        file.want(wanted._replace(columns=_names(schema)))
    nothing = stored_schema(wanted.schema).empty_table().select(_names(schema))
    return schema, [FileSource(file, nothing) for file in files]


async def _merged(
    ssts: Sequence[Sst], borders: Sequence[int], target: Target, old: OldFiles, workers: Workers,
    columns_max: int = COLUMNS_MAX,
) -> Made:  # fmt: skip
    """A file for the rows between each two of these times. Raises as carry_out() does.

    Step by step: it holds what a scan of the old files does, and the new ones are on the disk until they are put.
    """
    schema, sources = await _opened(ssts, target.schema, borders, old)
    if len(schema.columns) > columns_max:
        raise TooWide(len(schema.columns))
    target = target._replace(schema=schema)

    def step() -> None:
        while True:
            for source in sources:
                source.decode()
            if any(source.waits for source in sources) or not any(source.rows.num_rows for source in sources):
                return
            rows = target.keeps(take_final(sources, target.schema, STEP_BYTES))
            for writer, (start, end) in zip(writers, pairwise(borders), strict=True):
                if (its := in_range(rows, target.schema, start, end)).num_rows:
                    writer.add(own_dictionaries(its))  # one that gets few rows would hold the tags of all steps

    async def fetch() -> None:
        for source in sources:  # one part is read at a time anyway
            await source.fetch()

    try:
        await fetch()
        full = set.intersection(*(source.groups.full for source in sources))
        sinks = [await workers.run(Spool) for _ in borders[1:]]
        writers = [
            SstWriter(target.schema, target.key(number), target.epoch, target.level, full, sink)
            for number, sink in enumerate(sinks)
        ]
        while any(source.rows.num_rows or not source.ended for source in sources):
            await workers.run(step)
            await fetch()
    finally:
        for source in sources:
            source.groups.close()
    new = [await workers.run(writer.finish) for writer in writers]
    # They take the place of the newest old file in the order of writes, also where that one's last write is elsewhere.
    place = max(sst.max_order for sst in ssts)
    return [(sink.body(), replace(sst, max_order=place)) for sink, sst in zip(sinks, new, strict=True) if sst]

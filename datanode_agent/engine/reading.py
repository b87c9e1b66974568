"""Reads of an SST only what a scan needs: the columns asked for, of one row group after the other.

Row groups are small, so some are fetched together. While they are decoded and merged, one after the other, the next are
fetched. A small file is fetched whole: a request costs more.
"""

import asyncio
import io
from bisect import bisect_left
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Hashable, Iterator, Mapping, Sequence
from typing import Any, Generic, NamedTuple, TypeVar

import pyarrow as pa
import pyarrow.parquet as pq

from datanode_agent.engine.merge import Source, conform, in_range, with_tags
from datanode_agent.engine.sst import DECODE_ERRORS, GROUP_BYTES, Undecodable
from groundwork.core.manifest import Sst
from groundwork.core.table import Schema
from groundwork.objects.checksums import Checksums, checksums_in, tail_bytes
from groundwork.runtime.outcomes import outcome_seen

T = TypeVar("T")
WHOLE_BYTES = 1 << 20
FOOTER_BYTES = 64 << 10  # as many as the library asks for first
FOOTERS_BYTES = 32 << 20  # of those that are kept, in memory
PARSED = 8  # times its bytes in the file: what a footer takes in memory
GAP_BYTES = 64 << 10  # between two columns: read over rather than ask twice
FETCH_SHARE = 4  # a fetch takes a quarter of the bytes of a step at most, unless one row group is larger
VALUE_BYTES = 8  # of most values in memory, however small they are in the file
TABLE_BYTES = 2 << 10  # that a table takes beside its values
GetPart = Callable[[str, int, int], Awaitable[bytes]]  # of an ObjectStore


class Wanted(NamedTuple):
    """What a scan needs of each file."""

    schema: Schema
    columns: Sequence[str]  # of the schema, and the order of writes where files are merged
    start: int  # of the times, in the unit of the time column
    end: int  # exclusive
    tags: Mapping[str, Sequence[str]]  # only rows that have one of these values in each of these columns; in order
    step_bytes: int = GROUP_BYTES  # about so much is decoded at once


class _Parts:
    """What the library needs of a file to read from it, of which only some parts are here."""

    closed = False

    def __init__(self, size: int, parts: Sequence[tuple[int, bytes]]) -> None:
        self._size, self._parts, self._at = size, parts, 0

    def check(self, checksums: Checksums) -> None:
        """Raises OSError where a part is damaged."""
        for start, body in self._parts:
            checksums.check(start, body)

    def opened(self) -> pa.NativeFile:
        """From its beginning."""
        told: Any = self
        return pa.PythonFile(told, mode="r")

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        """Where the next read() begins."""
        self._at = offset + (0, self._at, self._size)[whence]
        return self._at

    def tell(self) -> int:
        """The same."""
        return self._at

    def read(self, size: int) -> memoryview:
        """So many bytes. Raises OSError where they are not here."""
        at, self._at = self._at, self._at + size
        for start, body in self._parts:
            if start <= at and at + size <= start + len(body):
                return memoryview(body)[at - start : at - start + size]
        raise OSError(f"{size} bytes at {at} are not there")

    def close(self) -> None:
        """Nothing is open."""


class _Kept(Generic[T]):
    """Values by their names, up to so many bytes. Those go first that nobody has asked for the longest."""

    def __init__(self, bytes_max: int, size: Callable[[T], int]) -> None:
        self._bytes_max, self._size = bytes_max, size
        self._bytes = 0
        self._kept: OrderedDict[Hashable, T] = OrderedDict()

    def find(self, name: Hashable) -> T | None:
        """The value, if it is here."""
        if name in self._kept:
            self._kept.move_to_end(name)
        return self._kept.get(name)

    def keep(self, name: Hashable, value: T) -> None:
        """Let go of others for it."""
        if name not in self._kept:
            self._kept[name] = value
            self._bytes += self._size(value)
        while self._bytes > self._bytes_max:
            self._bytes -= self._size(self._kept.popitem(last=False)[1])


class Footer(NamedTuple):
    """What the end of a file says of the rest."""

    metadata: pq.FileMetaData
    checksums: Checksums


class Footers(_Kept[Footer]):
    """Those of the large files that were read last: questions come back to the same ones, and files never change.

    `series` has which series they hold (skipping.py), in a quarter of that beside them.
    """

    def __init__(self, bytes_max: int = FOOTERS_BYTES) -> None:
        super().__init__(
            bytes_max, lambda footer: PARSED * footer.metadata.serialized_size + len(footer.checksums.sums)
        )
        self.series = _Kept[pa.Table](bytes_max // 4, lambda keys: TABLE_BYTES + keys.get_total_buffer_size())


class Fetched:
    """Row groups whose bytes are here."""

    def __init__(self, key: str, file: _Parts, footer: Footer, steps: Sequence[list[int]], wanted: Wanted) -> None:
        self._key, self._file, self._footer, self._wanted = key, file, footer, wanted
        self._steps = deque(steps)
        self._opened: pq.ParquetFile | None = None

    @property
    def left(self) -> int:
        """How many steps it takes to decode the rest."""
        return len(self._steps)

    def decode(self) -> pa.Table:
        """On a worker: what is wanted of the next ones. Raises Damaged."""
        wanted = self._wanted
        try:
            present = set(self._footer.metadata.schema.names)  # a column that came later is in no older file
            if self._opened is None:
                self._file.check(self._footer.checksums)
                # Tags are quicker to read, to filter and to compare by their numbers in the file's dictionary.
                tags = [tag.name for tag in wanted.schema.tags if tag.type == "string" and tag.name in present]
                self._opened = pq.ParquetFile(
                    self._file.opened(), metadata=self._footer.metadata, read_dictionary=tags, pre_buffer=False
                )
            columns = [name for name in wanted.columns if name in present] or [wanted.schema.time.name]
            table: Any = self._opened.read_row_groups(self._steps.popleft(), columns=columns, use_threads=False)
        except DECODE_ERRORS as error:
            raise Undecodable(self._key, error) from error
        # Absent columns come last: they share one buffer, and a filter would give each of them its own.
        first = [name for name in wanted.columns if name in present or name in wanted.tags] or wanted.columns
        rows = in_range(conform(table, wanted.schema, first), wanted.schema, wanted.start, wanted.end)
        rows = with_tags(rows, wanted.tags)
        return rows if len(first) == len(wanted.columns) else conform(rows, wanted.schema, wanted.columns)


class RowGroups:
    """The row groups of one SST that may hold something in range, some after the others."""

    def __init__(self, sst: Sst, get_part: GetPart, footers: Footers, wanted: Wanted) -> None:
        self._sst, self._get_part, self.footers, self._wanted = sst, get_part, footers, wanted
        self._footer: Footer | None = None
        self._runs: Iterator[_Run] | None = None
        self._whole: _Parts | None = None
        self._ahead: asyncio.Task[Fetched] | None = None

    async def next(self) -> Fetched | None:
        """Some to be decoded, None behind the last. Raises Damaged, and what `get_part` raises."""
        if self._runs is None:
            self._runs = _runs((await self.footer()).metadata, self._wanted)
            self._fetch_next()
        if self._ahead is None:
            return None
        found = await self._ahead
        self._fetch_next()
        return found

    async def footer(self) -> Footer:
        """The footer of the file, which is read once. Raises as next() does."""
        if self._footer is None:
            self._footer = self.footers.find(self._sst.key) or await self._open()
        return self._footer

    def want(self, wanted: Wanted) -> None:
        """Change what is wanted. Only before the first next()."""
        self._wanted = wanted

    @property
    def full(self) -> set[str]:
        """The columns that have a value in each row, as the file says. To be asked behind next()."""
        assert self._footer is not None
        return {field.name for field in self._footer.metadata.schema.to_arrow_schema() if not field.nullable}

    def close(self) -> None:
        """No more are wanted."""
        if self._ahead is not None:
            self._ahead.cancel()

    async def _open(self) -> Footer:
        key, size = self._sst.key, self._sst.bytes
        tail = await self._get_part(key, 0 if size <= WHOLE_BYTES else size - FOOTER_BYTES, size)
        if len(tail) < (needed := tail_bytes(tail, size)) < size:
            tail = await self._get_part(key, size - needed, size)
        here = _Parts(size, [(size - len(tail), tail)])
        try:
            checksums = checksums_in(tail, size)  # first: a damaged footer can make the library end the process
            footer = Footer(pq.read_metadata(here.opened()), checksums)
        except DECODE_ERRORS as error:
            raise Undecodable(key, error) from error
        if len(tail) == size:
            self._whole = here
        else:
            self.footers.keep(key, footer)
        return footer

    def _fetch_next(self) -> None:
        assert self._runs is not None
        run = next(self._runs, None)
        self._ahead = None
        if run is not None:
            self._ahead = asyncio.get_running_loop().create_task(self._fetch(run))
            self._ahead.add_done_callback(outcome_seen)

    async def _fetch(self, run: "_Run") -> Fetched:
        assert self._footer is not None
        file, key = self._whole, self._sst.key
        if file is None:
            spans = [self._footer.checksums.blocks(*span) for span in run.spans]
            bodies = await asyncio.gather(*(self._get_part(key, start, end) for start, end in spans))
            file = _Parts(self._sst.bytes, [(start, body) for (start, _), body in zip(spans, bodies, strict=True)])
        return Fetched(key, file, self._footer, run.steps, self._wanted)


OpenFile = Callable[[Sst, Wanted], RowGroups]


class FileSource(Source):
    """An SST, of which some rows are here."""

    def __init__(self, groups: RowGroups, nothing: pa.Table) -> None:
        super().__init__(nothing)
        self.groups, self._nothing = groups, nothing
        self._fetched: Fetched | None = None
        self._few = 0

    @property
    def waits(self) -> bool:
        """Whether few rows are left: a step goes no further than the first file that has none."""
        return not self.ended and self.rows.num_rows <= self._few

    async def fetch(self) -> None:
        """Have the bytes of its next rows, where it waits for them."""
        if self.waits and not (self._fetched and self._fetched.left):
            self._fetched = await self.groups.next()
            self.ended = self._fetched is None

    def decode(self) -> None:
        """On a worker. Perhaps none of them is in range, and it still waits."""
        while self.waits and self._fetched and self._fetched.left:
            if not self.rows.num_rows:
                self.rows = self._nothing  # an empty slice of the last rows would keep all of them in memory
            more = self._fetched.decode()
            self.rows = pa.concat_tables([self.rows, more]) if self.rows.num_rows else more
            self._few = more.num_rows // 4


class _Run(NamedTuple):
    """Row groups that are fetched together."""

    steps: list[list[int]]  # those of one are decoded together: they take no more than Wanted.step_bytes
    spans: list[tuple[int, int]]  # where their columns lie in the file, as [start, end)


def _runs(footer: pq.FileMetaData, wanted: Wanted) -> Iterator[_Run]:
    """Those that may have some of the rows, with the columns that are wanted of them."""
    places = {name: place for place, name in enumerate(footer.schema.names)}
    columns = sorted(places[name] for name in wanted.columns if name in places)
    columns = columns or [places[wanted.schema.time.name]]  # it is older than those: its rows count all the same
    # Tags of these types are spelled out when they are read, and the file does not say how long that makes them.
    spelled = any(tag.type in ("binary", "json") and tag.name in wanted.columns for tag in wanted.schema.tags)
    run, room, fetch_bytes = _Run([], []), 0, wanted.step_bytes // FETCH_SHARE
    for number in range(footer.num_row_groups):
        group = footer.row_group(number)
        if not _overlaps(group, places, wanted):
            continue
        chosen = [group.column(place) for place in columns]
        spans = _joined([*run.spans, *map(_span, chosen)])
        size = sum(max(column.total_uncompressed_size, VALUE_BYTES * group.num_rows) for column in chosen)
        size = max(size, GROUP_BYTES) if spelled else size
        # Each step costs the same beside its rows, so none begins where little room is left for it.
        if run.steps and sum(end - start for start, end in spans) > fetch_bytes // (2 if size > room else 1):
            yield run
            run, room, spans = _Run([], []), 0, _joined([*map(_span, chosen)])
        if size > room:
            run.steps.append([])
            room = wanted.step_bytes
        run.steps[-1].append(number)
        run, room = run._replace(spans=spans), room - size
    if run.steps:
        yield run


def _span(column: Any) -> tuple[int, int]:
    first = column.dictionary_page_offset
    start = column.data_page_offset if first is None else min(first, column.data_page_offset)
    return start, start + column.total_compressed_size


def _joined(spans: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
    """The same, where two that lie close to each other are one."""
    joined: list[tuple[int, int]] = []
    for start, end in spans:
        if joined and start - joined[-1][1] <= GAP_BYTES:
            joined[-1] = (joined[-1][0], end)
        else:
            joined.append((start, end))
    return joined


def _overlaps(group: pq.RowGroupMetaData, places: Mapping[str, int], wanted: Wanted) -> bool:
    """Whether some of its rows may be in range, and have the tags."""
    time = wanted.schema.time
    of_unit = 1_000 if time.type == "timestamp_s" else 1  # Parquet has no seconds, and keeps milliseconds
    told: Any = group.column(places[time.name]).statistics
    known = told is not None and told.has_min_max
    if known and (told.max_raw // of_unit < wanted.start or told.min_raw // of_unit >= wanted.end):
        return False
    known_tags = [(places[name], values) for name, values in wanted.tags.items() if name in places]
    return all(_has_any(group.column(place).statistics, values) for place, values in known_tags)


def _has_any(told: Any, values: Sequence[str]) -> bool:
    """Whether one of these values may be there."""
    if told is None or not told.has_min_max:
        return True
    place = bisect_left(values, told.min)
    return place < len(values) and values[place] <= told.max

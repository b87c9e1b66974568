"""Regions read from the object store alone: their files, and what the log has behind these. No owner is asked.

Nothing is claimed and nothing is sealed, so an owner that lives notices nothing. Where it is lost, this is all that it
acknowledged: it acknowledges an append only when that and all before it are durable. What is damaged, or missing, ends
what is read of a region, so that there is never a hole in it.
"""

import hashlib
from collections.abc import AsyncGenerator, Mapping, Sequence
from operator import itemgetter
from typing import NamedTuple

from msgspec.structs import replace

from datanode_agent.core.replay import Demux
from datanode_agent.engine.memtable import Replayed, readable
from datanode_agent.engine.new_files import Target
from datanode_agent.engine.reading import Footers, GetPart, RowGroups, Wanted
from datanode_agent.engine.region import Snapshot
from datanode_agent.engine.snapshots import pieces, plan_scan
from datanode_agent.engine.summing import Summed
from groundwork.core.arrow import arrow_schema
from groundwork.core.entry import Entry
from groundwork.core.errors import Damaged, Trimmed
from groundwork.core.ids import Lane
from groundwork.core.manifest import Manifest, Sst, Stay, flushed, sst_key
from groundwork.core.ports import LogReader, Workers
from groundwork.core.table import TIME_MIN
from groundwork.protos.datanode.v1 import datanode_pb2 as pb

HELD_BYTES_MAX = 64 << 20  # of the log, for some regions at a time; a single one may have more


class Offline(NamedTuple):
    """A region, as the store has it."""

    manifest: Manifest
    rows: list[Entry]  # behind its files, oldest first
    until: int  # the log was read up to this position of its open stay
    lacks: str = ""  # why nothing behind these rows was read, though there may be more; its manifest may be too old


async def read_offline(
    logs: LogReader, manifests: Sequence[Manifest], ends: Mapping[int, int] | None = None
) -> AsyncGenerator[Offline, None]:
    """Each of these regions in their order, with one pass over each lane for as many of them as memory allows.

    `ends` are positions, by region: its open stay is read up to there, else up to what is there now. Raises
    StoreUnavailable.
    """
    while manifests:
        group = _Group(logs, manifests, ends or {})
        await group.read()
        for manifest in group.kept:
            yield group.region(manifest)
        manifests = manifests[len(group.kept) :]


class _Pass:
    """What was read of one lane, for some regions."""

    def __init__(self, start: int) -> None:
        self.demux = Demux({})
        self.reached = start
        self.trimmed = ""  # why it could not be read to its end


class _Group:
    """Some regions, and what was read of the lanes that they need."""

    def __init__(self, logs: LogReader, manifests: Sequence[Manifest], ends: Mapping[int, int]) -> None:
        self._logs, self._ends = logs, ends
        self.kept = list(manifests)  # the first ones: there is no room for the others
        self._starts: dict[Lane, dict[int, int]] = {}
        self._until: dict[Lane, int | None] = {}
        self._passes: dict[tuple[Lane, int], _Pass] = {}  # for each region in each lane
        self._held_bytes = 0
        for manifest in manifests:
            for stay in _unread(manifest):
                starts = self._starts.setdefault(stay.lane, {})
                starts[manifest.region] = min(stay.covered, starts.get(manifest.region, stay.covered))
                end, known = self._end(manifest.region, stay), self._until.get(stay.lane, 0)
                self._until[stay.lane] = None if end is None or known is None else max(end, known)

    def _end(self, region: int, stay: Stay) -> int | None:
        return stay.end if stay.end is not None else self._ends.get(region)

    async def read(self) -> None:
        """All lanes, one after the other. One old manifest must not stop the regions that begin behind a trim."""
        for lane, starts in self._starts.items():
            one = None
            for region, start in sorted(starts.items(), key=itemgetter(1)):
                if region in starts:  # else it has made room
                    if one is None or (one.trimmed and start > one.reached):
                        one = await self._read(lane, start)
                    self._passes[lane, region] = one

    async def _read(self, lane: Lane, start: int) -> _Pass:
        """For the regions that begin there or later."""
        one = _Pass(start)
        try:
            async for chunk in self._logs.read(lane, start, self._until[lane]):
                if not one.demux.chunks:  # not before: where a lane is gone, each region has a pass that finds nothing
                    starts = {region: at for region, at in self._starts[lane].items() if at >= start}
                    one.demux = Demux(starts, copies=True)
                    self._passes |= {(lane, region): one for region in starts}
                held_bytes = one.demux.held_bytes
                one.demux.feed(chunk)
                one.reached = chunk.position + 1
                self._held_bytes += one.demux.held_bytes - held_bytes
                self._make_room()
        except Trimmed as error:
            one.trimmed = str(error)
        return one

    def _make_room(self) -> None:
        """The last regions come later."""
        while len(self.kept) > 1 and self._held_bytes > HELD_BYTES_MAX:
            last = self.kept.pop()
            for lane in {stay.lane for stay in _unread(last)}:
                del self._starts[lane][last.region]
                if one := self._passes.pop((lane, last.region), None):
                    self._held_bytes -= one.demux.give_up(last.region)

    def region(self, manifest: Manifest) -> Offline:
        """What was found of it: the beginning, without a hole."""
        rows: list[Entry] = []
        until = 0
        for stay in _unread(manifest):
            one = self._passes[stay.lane, manifest.region]
            reached = max(one.reached, stay.covered)
            end = self._end(manifest.region, stay)
            until = reached if end is None else end
            found = one.demux.take(manifest.region, stay.covered, until)
            damage = min(found.damage, default=None)
            rows += [row for row in found.rows if damage is None or row.position < damage.position]
            if damage is not None:
                why = f"position {damage.position} of lane {stay.lane} is damaged: {damage.reason}"
                return Offline(manifest, rows, damage.position, why)
            if reached < until or (end is None and one.trimmed):
                why = one.trimmed or f"lane {stay.lane} ends at {reached}, and not at {until}"
                return Offline(manifest, rows, reached, why)
        return Offline(manifest, rows, until)


def _unread(manifest: Manifest) -> list[Stay]:
    """The stays that its files do not cover, oldest first."""
    return [stay for stay in manifest.stays if not stay.done]


def as_flushed(found: Offline) -> tuple[Manifest, dict[str, bytes], str]:
    """Its manifest as a flush of these rows would leave it, with the new files by their names; and what it lacks.

    The version stays: nobody committed this. The same rows always make the same files. For a worker.
    """
    manifest = found.manifest
    rows, lacks = _readable(found)
    epoch = max([manifest.epoch, *(row.epoch for row in rows)])
    target = Target(manifest.schema, manifest.region, "", epoch, 0, oldest=not manifest.ssts, expires_below=TIME_MIN)
    bodies, added = dict[str, bytes](), list[Sst]()
    for body, sst in target.write(Replayed(rows).table(manifest.schema)) if rows else ():
        key = sst_key(manifest.region, epoch, f"log-{hashlib.sha256(body).hexdigest()[:32]}")
        bodies[key] = body
        added.append(replace(sst, key=key))
    covered = next((stay.covered for stay in manifest.stays if stay.end is None), 0)
    following = flushed(manifest, epoch, manifest.nonce, tuple(added), covered if lacks else max(covered, found.until))
    # A first file leaves out deletions. They count here, since a backup tells the longer of two beginnings by this.
    highest = max([following.highest, *((row.epoch, row.sequence + row.rows - 1) for row in rows[-1:])])
    return replace(following, version=manifest.version, highest=highest), bodies, lacks


def _readable(found: Offline) -> tuple[list[Entry], str]:
    """Its rows up to the first that cannot be read, and why there are no more."""
    rows, schema = found.rows, found.manifest.schema
    newer = next((n for n, row in enumerate(rows) if row.schema_version > schema.version), None)
    if newer is not None:
        why = f"its log has columns of version {rows[newer].schema_version}, and its manifest those of {schema.version}"
        return rows[:newer], why
    try:
        Replayed(rows).table(schema)
    except Damaged as error:
        kept, _ = readable(rows, schema)
        whole = next((n for n, row in enumerate(kept) if row is not rows[n]), len(kept))
        return rows[:whole], f"position {rows[whole].position} of its log cannot be read: {error}"
    return rows, found.lacks


async def sum_up(snapshot: Snapshot, get_part: GetPart, workers: Workers) -> Summed:
    """Number and checksum of its rows, merged as for a scan: its owner says the same of them. Raises Damaged."""
    footers = Footers()

    def open_file(sst: Sst, wanted: Wanted) -> RowGroups:
        return RowGroups(sst, get_part, footers, wanted)

    plan = plan_scan(pb.ScanRequest(), snapshot.table, 0)
    if isinstance(plan, str):
        raise Damaged(plan)
    summed = Summed(arrow_schema(plan.schema))
    async for _ in pieces(snapshot, plan, 0, open_file, workers, summed):
        pass
    return summed

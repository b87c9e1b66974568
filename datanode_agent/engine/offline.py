"""Regions read from the object store alone: their files, and what the log has behind these. No owner is asked.

Nothing is claimed and nothing is sealed, so an owner that lives notices nothing. Where it is lost, this is all that it
acknowledged: it acknowledges an append only when that and all before it are durable. What is damaged, or missing, ends
what is read of a region, so that there is never a hole in it.
"""

import hashlib
from collections.abc import AsyncIterator, Mapping, Sequence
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
) -> AsyncIterator[Offline]:
    """Each of these regions, with one pass over each lane for as many of them as memory allows.

    `ends` are positions, by region: its open stay is read up to there, else up to what is there now. Raises
    StoreUnavailable.
    """
    left = list(manifests)
    while left:
        group = _Group(logs, left, ends or {})
        await group.read()
        if group.trimmed and len(left) > 1:  # one old manifest must not stop the others: each is read by itself
            for manifest in left:
                async for found in read_offline(logs, [manifest], ends):
                    yield found
            return
        for manifest in left:
            if manifest.region not in group.postponed:
                yield group.region(manifest)
        left = [manifest for manifest in left if manifest.region in group.postponed]


class _Group:
    """Some regions, and what was read of the lanes that they need."""

    def __init__(self, logs: LogReader, manifests: Sequence[Manifest], ends: Mapping[int, int]) -> None:
        self._logs, self._ends = logs, ends
        self._starts: dict[Lane, dict[int, int]] = {}
        self._until: dict[Lane, int | None] = {}
        self._demuxes: dict[Lane, Demux] = {}
        self._reached: dict[Lane, int] = {}
        self._wanted = {manifest.region for manifest in manifests}
        self.postponed: set[int] = set()  # there was no room for them
        self.trimmed: dict[Lane, str] = {}  # those that could not be read to their end, and why
        for manifest in manifests:
            for stay in _unread(manifest):
                starts = self._starts.setdefault(stay.lane, {})
                starts[manifest.region] = min(stay.covered, starts.get(manifest.region, stay.covered))
                end, known = self._end(manifest.region, stay), self._until.get(stay.lane, 0)
                self._until[stay.lane] = None if end is None or known is None else max(end, known)

    def _end(self, region: int, stay: Stay) -> int | None:
        return stay.end if stay.end is not None else self._ends.get(region)

    async def read(self) -> None:
        """All lanes, one after the other."""
        for lane, starts in self._starts.items():
            here = {region: start for region, start in starts.items() if region in self._wanted}
            if not here:
                continue
            demux = self._demuxes[lane] = Demux(here, copies=True)
            self._reached[lane] = demux.start
            try:
                async for chunk in self._logs.read(lane, demux.start, self._until[lane]):
                    demux.feed(chunk)
                    self._reached[lane] = chunk.position + 1
                    self._make_room()
            except Trimmed as error:
                self.trimmed[lane] = str(error)

    def _make_room(self) -> None:
        """Those that hold the most come later, by themselves perhaps."""
        while len(self._wanted) > 1 and sum(d.held_bytes for d in self._demuxes.values()) > HELD_BYTES_MAX:
            most = max(self._wanted, key=lambda region: sum(d.held_by(region) for d in self._demuxes.values()))
            for lane, demux in self._demuxes.items():
                if most in self._starts[lane]:
                    demux.give_up(most)
            self._wanted.remove(most)
            self.postponed.add(most)

    def region(self, manifest: Manifest) -> Offline:
        """What was found of it: the beginning, without a hole."""
        rows: list[Entry] = []
        until = 0
        for stay in _unread(manifest):
            reached = max(self._reached[stay.lane], stay.covered)
            end = self._end(manifest.region, stay)
            until = reached if end is None else end
            found = self._demuxes[stay.lane].take(manifest.region, stay.covered, until)
            damage = min(found.damage, default=None)
            rows += [row for row in found.rows if damage is None or row.position < damage.position]
            if damage is not None:
                why = f"position {damage.position} of lane {stay.lane} is damaged: {damage.reason}"
                return Offline(manifest, rows, damage.position, why)
            if reached < until or (end is None and stay.lane in self.trimmed):
                why = self.trimmed.get(stay.lane, f"lane {stay.lane} ends at {reached}, and not at {until}")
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

"""Snapshots: a header and then sections, each slice small enough that encoding it stalls nobody.

Slice 0 is the magic and the feature level that a reader must know; every other slice is msgpack [section, payload], the
last ["end", count].
Records that may be many are copied shallowly (or shared, copy on write) when the snapshot is asked for, so what is
applied between two slices does not show.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any, TypeVar

import msgspec
from msgspec import Struct

from groundwork.core.database import Database
from groundwork.core.errors import Damaged
from groundwork.core.ids import Lane
from groundwork.core.levels import check_level
from metasrv.core.replicated.audit import AuditEvent
from metasrv.core.replicated.records import (
    Config,
    DrainRecord,
    Failure,
    LaneState,
    LastBackup,
    MigrationRecord,
    NodeRecord,
    PauseRecord,
    RegionRecord,
    StayRecord,
    TableRecord,
)
from metasrv.core.replicated.state import ACTS_MAX, AUDIT_MAX, FIRST_TOKEN, Answer, ClusterState

T = TypeVar("T")
MAGIC = b"metasrv-state"
SLICE_ITEMS_MAX = 1_000
SLICE_FULL_BYTES = 1 << 20  # a table or an event may name a thousand columns; what is too long no replica reads back


class _Scalars(Struct, frozen=True):
    cluster_id: str
    generation: int
    next_token: int
    next_table_id: int
    revision: int
    config: Config
    closed: int = 0


_LISTS: dict[str, Any] = {
    "nodes": NodeRecord,
    "databases": Database,
    "tables": TableRecord,
    "lanes": tuple[Lane, LaneState],
    "regions": tuple[int, RegionRecord],
    "migrations": tuple[int, MigrationRecord],
    "drains": tuple[str, DrainRecord],
    "pauses": PauseRecord,
    "failures": tuple[int, Failure],
    "losses": tuple[int, tuple[str, ...]],
    "backups": tuple[str, LastBackup],
    "answers": tuple[str, Answer],
    "first_token": int,
    "audit": AuditEvent,
    "acts": AuditEvent,
}
_DECODERS: dict[str, msgspec.msgpack.Decoder[list[Any]]] = {
    name: msgspec.msgpack.Decoder(list.__class_getitem__(kind)) for name, kind in _LISTS.items()
}
_SCALARS = msgspec.msgpack.Decoder(_Scalars)
_ENVELOPE = msgspec.msgpack.Decoder(tuple[str, msgspec.Raw])
_ENCODER = msgspec.msgpack.Encoder()


def encode(state: ClusterState) -> Iterator[bytes]:
    """The slices of the state as of this call."""
    scalars = _Scalars(
        state.cluster_id,
        state.generation,
        state.next_token,
        state.next_table_id,
        state.revision,
        state.config,
        state.closed,
    )
    lists: dict[str, list[Any]] = {
        "nodes": list(state.nodes.values()),
        "databases": list(state.databases.values()),
        "tables": list(state.tables.values()),
        "lanes": list(state.lanes.items()),
        "migrations": list(state.migrations.items()),
        "drains": list(state.drains.items()),
        "pauses": list(state.pauses.values()),
        "failures": list(state.failures.items()),
        "losses": list(state.losses.items()),
        "backups": list(state.backups.items()),
        "answers": list(state.answers.items()),
        "first_token": [] if state.first_token == FIRST_TOKEN else [state.first_token],  # as release 0.5 reads it
        "audit": list(state.audit),
        "acts": list(state.acts),
    }
    return _slices(state.feature_level, scalars, lists, state.regions.frozen())


def _slices(
    level: int, scalars: _Scalars, lists: dict[str, list[Any]], regions: list[dict[int, RegionRecord]]
) -> Iterator[bytes]:
    yield MAGIC + bytes((level,))
    yield _ENCODER.encode(("scalars", scalars))
    count = 2
    for name, items in lists.items():
        for some in _cut(items):
            yield _ENCODER.encode((name, some))
            count += 1
    for batch in _batches(regions):
        whole = _ENCODER.encode(("regions", batch))
        # A region has one more stay for each time that it failed to open. Only then are they encoded one by one.
        cut = (_ENCODER.encode(("regions", some)) for some in _cut(batch))
        for piece in (whole,) if len(whole) <= SLICE_FULL_BYTES else cut:
            yield piece
            count += 1
    yield _ENCODER.encode(("end", count))


def _batches(shards: list[dict[int, RegionRecord]]) -> Iterator[list[tuple[int, RegionRecord]]]:
    batch: list[tuple[int, RegionRecord]] = []
    for shard in filter(None, shards):
        batch.extend(shard.items())
        if len(batch) >= SLICE_ITEMS_MAX:
            yield batch
            batch = []
    if batch:
        yield batch


def _cut(items: list[Any]) -> Iterator[list[msgspec.Raw]]:
    """Encoded, as many at a time as fill a slice."""
    some, size = list[msgspec.Raw](), 0
    for item in items:
        some.append(msgspec.Raw(_ENCODER.encode(item)))
        size += len(some[-1])
        if len(some) >= SLICE_ITEMS_MAX or size >= SLICE_FULL_BYTES:
            yield some
            some, size = [], 0
    if some:
        yield some


def decode(slices: Iterable[bytes]) -> ClusterState:
    """The inverse of encode. Raises Damaged, NewerFormat."""
    source = iter(slices)
    head = next(source, b"")
    if head[:-1] != MAGIC:
        raise Damaged("these slices are no snapshot of metasrv's state: the file is another's, or damaged")
    check_level(head[-1], "the state is")
    state, one = ClusterState(), dict[Any, Any]()
    found: dict[str, list[Any]] = {name: [] for name in _LISTS}
    scalars: _Scalars | None = None
    count, ended = 1, False
    try:
        for raw in source:
            name, payload = _ENVELOPE.decode(raw)
            if name == "end":
                ended = msgspec.msgpack.decode(payload, type=int) == count
                break
            count += 1
            if name == "scalars":
                scalars = _SCALARS.decode(payload)
            elif name == "regions":
                for region_id, region in _DECODERS[name].decode(payload):
                    state.regions[region_id] = _shared(region, one)
            else:
                found[name].extend(_DECODERS[name].decode(payload))
    except (msgspec.MsgspecError, KeyError) as error:
        raise Damaged(f"slice {count} of the snapshot cannot be read: {error}") from None
    if scalars is None or not ended:
        raise Damaged(f"the snapshot is cut short after {count} slices")
    _fill(state, scalars, found)
    state.feature_level = head[-1]
    return state


def _shared(region: RegionRecord, one: dict[Any, Any]) -> RegionRecord:
    """The same record, made of what other records have, too: that is most of the memory of a million regions."""

    def same(value: T) -> T:
        held: T = one.setdefault(value, value)
        return held

    stays = tuple(StayRecord(same(s.lane), same(s.epoch), s.covered) for s in region.stays)
    return RegionRecord(
        same(region.lane), same(region.epoch), region.phase, same(region.stay_epoch), stays, region.ends
    )


def _fill(state: ClusterState, scalars: _Scalars, found: dict[str, list[Any]]) -> None:
    state.cluster_id, state.generation = scalars.cluster_id, scalars.generation
    state.next_token, state.next_table_id = scalars.next_token, scalars.next_table_id
    state.revision, state.config, state.closed = scalars.revision, scalars.config, scalars.closed
    state.nodes = {n.node_id: n for n in found["nodes"]}
    state.databases = {d.name: d for d in found["databases"]}
    state.tables = {t.table_id: t for t in found["tables"]}
    state.lanes = dict(found["lanes"])
    state.migrations = dict(found["migrations"])
    state.drains = dict(found["drains"])
    state.pauses = {p.scope: p for p in found["pauses"]}
    state.failures = dict(found["failures"])
    state.losses = dict(found["losses"])
    state.backups = dict(found["backups"])
    state.answers = dict(found["answers"])
    state.first_token = max(found["first_token"], default=FIRST_TOKEN)
    state.audit = deque(found["audit"], maxlen=AUDIT_MAX)
    state.acts = deque(found["acts"], maxlen=ACTS_MAX)
    state.reindex()

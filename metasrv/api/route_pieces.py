"""Tables and routes, encoded in small pieces. Pieces that are joined are one RoutesEvent: protobuf merges them."""

from collections.abc import Sequence
from typing import NamedTuple

from groundwork.core.wire import route_to_wire, table_to_wire
from groundwork.protos.metasrv.v1 import routes_pb2
from metasrv.core.replicated.audit import Outcome
from metasrv.core.replicated.records import TableRecord
from metasrv.core.replicated.routes import RUN, routes_of
from metasrv.core.replicated.state import ClusterState

SKIPPED_WORK = RUN // 8  # of a run whose regions were all told before
WORK_BYTES = 1_000  # of a table count as a column, too: an event that is too long for gRPC reaches nobody


class Piece(NamedTuple):
    """`work` counts its routes and columns."""

    work: int
    body: bytes


def piece_of(state: ClusterState, told: TableRecord | int | Sequence[int]) -> Piece:
    """Encode a table, the id of one that is gone, or the routes of some regions."""
    if isinstance(told, int):
        return Piece(1, routes_pb2.RoutesEvent(dropped_table_ids=[told]).SerializeToString())
    if isinstance(told, TableRecord):
        body = routes_pb2.RoutesEvent(tables=[table_to_wire(told)]).SerializeToString()
        return Piece(1 + max(len(told.schema.columns), len(body) // WORK_BYTES), body)
    body = routes_pb2.RoutesEvent(routes=map(route_to_wire, routes_of(state, told))).SerializeToString()
    return Piece(len(told) or SKIPPED_WORK, body)


class SnapshotPieces:
    """The pieces of a snapshot, encoded once for all who read one at the same time. Each is kept until it changes."""

    def __init__(self) -> None:
        self._kept: dict[tuple[str, int], Piece] = {}

    def piece_of(self, state: ClusterState, told: TableRecord | int | Sequence[int]) -> Piece:
        """As the function, for whole tables."""
        if isinstance(told, int):
            return piece_of(state, told)
        key = ("table", told.table_id) if isinstance(told, TableRecord) else ("run", told[0] // RUN)
        if key not in self._kept:
            self._kept[key] = piece_of(state, told)
        return self._kept[key]

    def applied(self, outcome: Outcome) -> None:
        """Forget what a command has changed."""
        if outcome.nodes:  # their addresses are in the routes
            self._kept.clear()
            return
        for table_id in outcome.tables:
            self._kept.pop(("table", table_id), None)
        for region_id in outcome.regions:
            self._kept.pop(("run", region_id // RUN), None)

"""A failover as a trace of OpenTelemetry: how long it was not noticed, decided and recovered from, on each datanode.

Spans are made of events, and of the same events they have the same ids: what is sent twice is one trace.
"""

import hashlib
from collections.abc import Iterable

from msgspec import Struct

from groundwork.core.spans import Span, span
from groundwork.protos.metasrv.v1 import admin_pb2
from metasrv.core.replicated.audit import regions_said

PHASES = ("seal", "claim", "replay")  # of the slowest region of a datanode, one after the other
SUSPECTS_MAX = OPEN_MAX = 1_000
NS_A_MS = 1_000_000


class _Failover(Struct):
    """One that is not over: some of its regions do not serve yet."""

    event: admin_pb2.Event
    heard_ms: int
    suspected_ms: int
    left: int
    epochs: set[str]  # its own, and those under which its regions were opened again
    serving: list[admin_pb2.Event] = []
    failed: set[str] = set()  # the ids of its regions that did not open at once


class Failovers:
    """Takes the events in order."""

    def __init__(self, cluster_id: str) -> None:
        self._cluster_id = cluster_id
        self._suspected: dict[str, tuple[int, int]] = {}  # datanode -> when last heard, and suspected or released
        self._waiting: dict[str, tuple[int, int]] = {}  # the same of those whose failover has left regions behind
        self._open: dict[str, _Failover] = {}  # by the epoch that its regions have

    def take(self, event: admin_pb2.Event) -> list[Span]:
        """The spans of the failovers that ended with this event; mostly none did."""
        token, nodes = event.fields.get("token", ""), event.fields.get("node_ids", "").split(",")
        regions = event.fields.get("region_ids", "").split(",")
        if event.kind == "suspect":
            self._suspect(nodes[0], event.wall_ms - int(event.fields.get("silent_ms", "0")), event.wall_ms)
        elif event.kind == "release" and event.sentence.endswith(f"owned {regions_said(0)}"):
            self._suspected.pop(nodes[0], None)  # no failover follows
        elif event.kind == "release" and nodes[0] not in self._suspected:
            self._suspect(nodes[0], event.wall_ms, event.wall_ms)  # its failover may wait for a pause, or for room
        elif event.kind == "clear":
            self._suspected.pop(nodes[0], None)
        elif event.kind == "failover":
            self._begin(event, token, nodes)
        elif event.kind == "drop_table":  # perhaps nothing waits any more
            self._waiting.clear()
        elif event.kind == "region_failed":
            for found in (one for one in self._open.values() if token in one.epochs):
                found.failed.update(regions)
        elif event.kind == "reopen":
            for found in (one for one in self._open.values() if not one.failed.isdisjoint(regions)):
                found.epochs.add(token)
        elif event.kind == "serving":
            return self._serve(event, token)
        return []

    def _suspect(self, node_id: str, heard_ms: int, suspected_ms: int) -> None:
        self._suspected[node_id] = heard_ms, suspected_ms
        while len(self._suspected) > SUSPECTS_MAX:
            del self._suspected[next(iter(self._suspected))]

    def _begin(self, event: admin_pb2.Event, token: str, nodes: list[str]) -> None:
        times = {node: of.pop(node) for of in (self._waiting, self._suspected) for node in nodes if node in of}
        heard_ms, suspected_ms = min(times.values(), default=(event.wall_ms, event.wall_ms))
        self._waiting |= {node: times[node] for node in event.fields.get("waiting", "").split(",") if node in times}
        if moved := int(event.fields.get("moved", "0")):
            self._open[token] = _Failover(event, heard_ms, suspected_ms, moved, {token})
        while len(self._open) > OPEN_MAX:  # their regions went on to others before they served
            del self._open[next(iter(self._open))]

    def _serve(self, event: admin_pb2.Event, token: str) -> list[Span]:
        """One event may count the regions of several epochs, and so end several failovers."""
        told = event.fields.get("by_epoch") or f"{token}:{event.fields.get('count', '0')}"
        counts = [pair.split(":") for pair in told.split(",")]
        spans: list[Span] = []
        for key, found in list(self._open.items()):
            if count := sum(int(count) for epoch, count in counts if epoch in found.epochs):
                found.serving.append(event)
                found.left -= count
                if found.left <= 0:
                    spans += self._spans(self._open.pop(key))
        return spans

    def _spans(self, found: _Failover) -> Iterable[Span]:
        decided_ms, ended_ms = found.event.wall_ms, found.serving[-1].wall_ms
        trace = f"{self._cluster_id}/{found.event.revision}"
        yield _span(trace, "failover", "", found.heard_ms, ended_ms, found.event.sentence)
        yield _span(trace, "silent", "failover", found.heard_ms, found.suspected_ms)
        yield _span(trace, "decide", "failover", found.suspected_ms, decided_ms)
        for number, event in enumerate(found.serving):
            name = f"recover {event.fields.get('node_ids', '')}"
            mine = f"{name} {number}"
            yield _span(trace, mine, "failover", decided_ms, event.wall_ms, event.sentence, name)
            took = {phase: int(event.fields.get(f"{phase}_ms", "0")) for phase in PHASES}
            at_ms = max(decided_ms, event.wall_ms - sum(took.values()))
            for phase, ms in took.items():
                yield _span(trace, f"{mine} {phase}", mine, at_ms, at_ms + ms, name=phase)
                at_ms += ms


def _span(trace: str, key: str, parent: str, from_ms: int, to_ms: int, said: str = "", name: str = "") -> Span:
    """`key` tells it from the others of its trace."""

    def number(text: str, digits: int) -> str:
        return hashlib.sha256(text.encode()).hexdigest()[:digits]

    within = number(f"{trace}/{parent}", 16) if parent else ""
    told = {"sentence": said} if said else {}
    return span(
        number(trace, 32), number(f"{trace}/{key}", 16), within, name or key, from_ms * NS_A_MS, to_ms * NS_A_MS, told
    )

"""A failover as a trace of OpenTelemetry: how long it was not noticed, decided and recovered from, on each datanode.

Spans are made of events, and of the same events they have the same ids: what is sent twice is one trace.
"""

import hashlib
from collections.abc import Iterable

from msgspec import Struct

from groundwork.core.spans import Span, span
from groundwork.protos.metasrv.v1 import admin_pb2

PHASES = ("seal", "claim", "replay")  # of the slowest region of a datanode, one after the other
SUSPECTS_MAX = OPEN_MAX = 1_000
NS_A_MS = 1_000_000


class _Failover(Struct):
    """One that is not over: some of its regions do not serve yet."""

    event: admin_pb2.Event
    heard_ms: int
    suspected_ms: int
    left: int
    serving: list[admin_pb2.Event]


class Failovers:
    """Takes the events in order."""

    def __init__(self, cluster_id: str) -> None:
        self._cluster_id = cluster_id
        self._suspected: dict[str, tuple[int, int]] = {}  # datanode -> when it was last heard, and suspected
        self._open: dict[str, _Failover] = {}  # by the epoch that its regions have

    def take(self, event: admin_pb2.Event) -> list[Span]:
        """The spans of the failover that ended with this event; mostly none did."""
        token, nodes = event.fields.get("token", ""), event.fields.get("node_ids", "").split(",")
        if event.kind == "suspect":
            silent_ms = int(event.fields.get("silent_ms", "0"))
            self._suspected[nodes[0]] = event.wall_ms - silent_ms, event.wall_ms
            while len(self._suspected) > SUSPECTS_MAX:
                del self._suspected[next(iter(self._suspected))]
        elif event.kind == "clear":
            self._suspected.pop(nodes[0], None)
        elif event.kind == "failover":
            times = [self._suspected.pop(node) for node in dict.fromkeys(nodes) if node in self._suspected]
            heard_ms, suspected_ms = min(times, default=(event.wall_ms, event.wall_ms))
            moved = int(event.fields.get("moved", "0"))
            self._open[token] = _Failover(event, heard_ms, suspected_ms, moved, [])
            while len(self._open) > OPEN_MAX:  # their regions went on to others before they served
                del self._open[next(iter(self._open))]
        elif event.kind == "serving" and token in self._open:
            found = self._open[token]
            found.serving.append(event)
            found.left -= int(event.fields.get("count", "0"))
            if found.left <= 0:
                return list(self._spans(self._open.pop(token)))
        return []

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

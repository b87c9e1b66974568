"""A failover as a trace: what took how long, on which datanode."""

import json

from google.protobuf import json_format
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from groundwork.core.spans import export_request
from groundwork.protos.metasrv.v1.admin_pb2 import Event
from metactl.traces import Failovers

EVENTS = [
    Event(revision=7, wall_ms=13_050, kind="suspect", fields={"node_ids": "dn-1", "silent_ms": "3050"}),
    Event(revision=8, wall_ms=13_060, kind="failover", sentence="dn-1 silent for 3,050 ms",
          fields={"node_ids": "dn-1,dn-2,dn-3", "token": "9", "moved": "3"}),
    Event(revision=9, wall_ms=13_200, kind="serving",
          fields={"node_ids": "dn-2", "token": "9", "count": "2", "seal_ms": "20", "claim_ms": "9", "replay_ms": "50"}),
    Event(revision=10, wall_ms=13_300, kind="serving", fields={"node_ids": "dn-4", "token": "4", "count": "5"}),
    Event(revision=11, wall_ms=13_400, kind="serving",
          fields={"node_ids": "dn-3", "token": "9", "count": "1", "seal_ms": "0", "claim_ms": "90", "replay_ms": "9"}),
]  # fmt: skip


def test_a_failover_is_one_trace_once_all_its_regions_serve() -> None:
    """From the last heartbeat to the last region, as a collector reads it; sent again it is the same trace."""
    failovers = Failovers("c")
    told = [failovers.take(event) for event in EVENTS]
    assert [len(spans) for spans in told] == [0, 0, 0, 0, 11]
    sent = json.dumps(export_request("metasrv", told[-1]))
    (resource,) = json_format.Parse(sent, ExportTraceServiceRequest()).resource_spans
    spans = list(resource.scope_spans[0].spans)
    took = {span.name: (span.end_time_unix_nano - span.start_time_unix_nano) // 1_000_000 for span in spans}
    assert took == {
        "failover": 3_400, "silent": 3_050, "decide": 10, "recover dn-2": 140, "recover dn-3": 340,
        "seal": 0, "claim": 90, "replay": 9,
    }  # fmt: skip
    assert len({span.trace_id for span in spans}) == 1
    ids = {span.span_id for span in spans}
    assert len(ids) == len(spans)
    assert [span.name for span in spans if span.parent_span_id not in ids] == ["failover"]
    again = Failovers("c")
    assert [again.take(event) for event in EVENTS] == told


def test_an_old_suspicion_of_a_target_is_no_part_of_it() -> None:
    """The trace would begin with that, be it days before."""
    old = [Event(wall_ms=5_000, kind=kind, fields={"node_ids": "dn-2"}) for kind in ("suspect", "clear")]
    assert list(map(Failovers("c").take, [*old, *EVENTS]))[-1] == list(map(Failovers("c").take, EVENTS))[-1]

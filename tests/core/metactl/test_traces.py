"""A failover as a trace: what took how long, on which datanode."""

import json

from google.protobuf import json_format
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from groundwork.core.reports import RegionFailed
from groundwork.core.routes import Phase
from groundwork.core.spans import export_request
from groundwork.protos.metasrv.v1.admin_pb2 import Event
from metactl.traces import Failovers
from metasrv.api.wire import event_to_wire
from metasrv.core.commands import Pause, Release, Reports
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import World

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


def _two_datanodes() -> World:
    world = World(config=Config(settle_ms=10**7))
    world.add("dn-1", "site-1/a")
    world.add("dn-2", "site-2/a")
    world.run(600)
    world.create_table("cpu", 4)
    world.run(300)
    return world


def _dies(world: World, node_id: str) -> None:
    """Its death is seen."""
    agent = world.agents[node_id]
    agent.running = False
    world.propose(Release(node_id=node_id, incarnation=agent.incarnation, witness="its host", wall_ms=world.wall))
    world.lead()


def _traced_ms(world: World) -> list[int]:
    """How long each failover took, by its trace."""
    assert world.all_serve()
    failovers = Failovers("c")
    spans = [span for event in world.log for span in failovers.take(event_to_wire(event)) if span["name"] == "failover"]
    return [(int(span["endTimeUnixNano"]) - int(span["startTimeUnixNano"])) // 1_000_000 for span in spans]


def test_a_trace_begins_when_the_death_was_seen() -> None:
    """Its failover waited for the end of a pause, and the trace had only the 60 ms after that."""
    world = _two_datanodes()
    world.propose(Pause(scope="node/dn-1", for_ms=5_000, wall_ms=world.wall))
    _dies(world, "dn-1")
    world.run(6_000)
    (took_ms,) = _traced_ms(world)
    assert 5_000 <= took_ms < 5_500


def test_the_second_step_of_a_failover_has_the_whole_wait() -> None:
    """One table was paused. No trace showed for how long its regions were away."""
    world = _two_datanodes()
    world.create_table("mem", 4)
    world.run(300)
    world.propose(Pause(scope="table/cpu", for_ms=5_000, wall_ms=world.wall))
    _dies(world, "dn-1")
    world.run(6_000)
    first_ms, second_ms = _traced_ms(world)
    assert first_ms < 500 and 5_000 <= second_ms < 5_500


def test_an_earlier_stop_of_a_target_is_no_part_of_a_trace() -> None:
    """It had no regions then, so no failover followed."""
    world = _two_datanodes()
    world.add("dn-3", "site-3/a")
    _dies(world, "dn-3")
    world.run(5_000)
    world.agents["dn-3"].running = True
    world.agents["dn-3"].register()
    world.run(600)
    _dies(world, "dn-1")
    world.run(600)
    assert world.machine.state.node_region_count("dn-3")
    (took_ms,) = _traced_ms(world)
    assert took_ms < 500


def test_a_failover_has_a_trace_though_a_region_had_to_be_opened_again() -> None:
    """That is done under another epoch. Such a failover is slow, so its trace is the one that is wanted."""
    world = _two_datanodes()
    state, target = world.machine.state, world.agents["dn-2"]
    _dies(world, "dn-1")
    region_id, epoch = next((at, one.epoch) for at, one in state.regions.items() if one.phase is Phase.OPENING)
    target.obeys = False
    failed = RegionFailed("dn-2", target.incarnation, region_id, epoch, "store_unavailable")
    world.propose(Reports(items=(failed,), wall_ms=world.wall))
    world.run(5_000)
    assert state.regions[region_id].epoch > epoch
    target.obeys = True
    world.run(600)
    (took_ms,) = _traced_ms(world)
    assert took_ms >= 5_000


def test_a_failover_has_a_trace_though_a_new_table_opened_with_it() -> None:
    """One event counts the regions of both."""
    world = _two_datanodes()
    _dies(world, "dn-1")
    world.create_table("mem", 1)
    world.run(600)
    assert [event.fields["count"] for event in world.log if event.kind == "serving"][-1] == "3"
    assert len(_traced_ms(world)) == 1

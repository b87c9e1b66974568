"""What holds up the leader's event loop: its look at an idle cluster every 50 ms, a new watcher of routes, a dashboard.

    .venv/bin/python -m benchmarks.leader [REGIONS]

Processor time, so that others on the machine do not count.
"""

import asyncio
import gc
import sys
import time
from pathlib import Path

from benchmarks.state_memory import LANES, Timed, cluster, serve
from groundwork.core.heartbeat import Heartbeat, LaneHealth
from groundwork.protos.metasrv.v1 import routes_pb2
from groundwork.runtime.clock import SystemClock
from metasrv.api.dashboard import Summary
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.api.routes import Routes
from metasrv.api.status import StatusFace
from metasrv.core.leases import LeaseBook
from metasrv.core.machine import Machine
from metasrv.core.procedures import Procedures
from metasrv.core.replicated.state import ClusterState
from metasrv.core.supervisor import Supervisor
from tests.integration.metasrv.world import configs
from tests.sim.solo import SoloConsensus

TICK_MS = 50


async def watchers(known: Timed) -> None:
    """A new watcher, and one that was away while every region began to serve."""
    machine, left_at = known.machine, known.machine.state.revision
    routes = Routes(Parts(configs(Path(), 1)[0], SystemClock(), machine, SoloConsensus(machine, "m"), Metrics()))
    serve(known)
    gc.collect()
    await watch(routes, 0, "a new watcher")
    await watch(routes, left_at, "a watcher that returns")


async def watch(routes: Routes, since: int, who: str) -> None:
    """Every slice that a watcher is sent, made and encoded."""
    stream = routes.Watch(routes_pb2.WatchRequest(from_revision=since), None)
    slices, size, longest_ms, total_ms, more = 0, 0, 0.0, 0.0, True
    while more:
        began = time.process_time()
        encoded = await anext(stream)
        took_ms = (time.process_time() - began) * 1000
        event, size = routes_pb2.RoutesEvent.FromString(encoded), size + len(encoded)
        slices, longest_ms, total_ms, more = slices + 1, max(longest_ms, took_ms), total_ms + took_ms, event.more
    print(f"{who}: {slices:,} slices, {size / 2**20:,.0f} MiB, {total_ms:,.0f} ms in all, longest {longest_ms:.1f} ms")


async def look(machine: Machine, what: str) -> None:
    """What the dashboard costs for a second, however many look: first everything is counted, then what changed."""
    parts = Parts(configs(Path(), 1)[0], SystemClock(), machine, SoloConsensus(machine, "m"), Metrics())
    summary, took_ms = Summary(parts, StatusFace(parts)), []
    for _ in range(3):
        began = time.process_time()
        made = await summary.make()
        took_ms.append((time.process_time() - began) * 1000)
    print(f"dashboard: {took_ms[-1]:.1f} ms, {took_ms[0]:,.0f} ms the first time, {len(made) / 1024:.0f} KiB, {what}")


def idle(state: ClusterState) -> None:
    """Ten seconds of virtual time, in which all datanodes beat every 500 ms, and prove their work."""
    book, supervisor, procedures = LeaseBook("m"), Supervisor("m", ["m"]), Procedures()
    lanes = tuple(LaneHealth(i, True, 100) for i in range(LANES))
    beats = [Heartbeat(node.node_id, node.incarnation, lanes, 1_000) for node in state.nodes.values()]
    book.elected(0.0)
    ticks = []
    for now_ms in range(0, 20_000, TICK_MS):
        for beat in beats[now_ms // TICK_MS % 10 :: 10]:
            book.heard(beat, now_ms)
        began = time.process_time()
        decisions = supervisor.step(now_ms, now_ms, state, book) + procedures.step(now_ms, now_ms, state, book)
        ticks.append((time.process_time() - began) * 1000)
        assert now_ms < 10_000 or not decisions, decisions
    ticks = ticks[len(ticks) // 2 :]
    mean_ms = sum(ticks) / len(ticks)
    print(f"idle: {mean_ms:.2f} ms a tick of {TICK_MS}, longest {max(ticks):.1f} ms, {len(state.nodes):,} datanodes")


def main() -> None:
    regions = int(sys.argv[1]) if len(sys.argv) > 1 else 1_000_000
    t = cluster(regions // 10, nodes=1_000)
    serve(t)
    gc.collect()
    idle(t.machine.state)
    asyncio.run(look(t.machine, "1,000 datanodes"))
    asyncio.run(look(cluster(regions // 10, nodes=3, a_table=1).machine, f"{regions // 10:,} tables"))
    t = cluster(regions)
    asyncio.run(watchers(t))
    asyncio.run(look(t.machine, f"{regions:,} regions"))


if __name__ == "__main__":
    main()

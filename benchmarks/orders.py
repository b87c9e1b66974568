"""All datanodes ask one replica for all their orders at once, as when the replica that they used is lost.

    .venv/bin/python -m benchmarks.orders [--datanodes 300] [--regions 300000]

They are simulated in this process, and send no heartbeats. Each gives up a silent stream as a real one does.
"""

import argparse
import asyncio
import tempfile
import time
from collections.abc import Collection
from pathlib import Path

import uvloop

from benchmarks.size import AGAIN_S, CLUSTER, PATIENCE_S, Leader, leading, until
from benchmarks.state_memory import cluster
from datanode_agent.agent.metasrv_link import MetasrvLink
from groundwork.core.errors import Unknown
from groundwork.runtime.clock import SystemClock
from metasrv.core.replicated.records import NodeRecord


async def ask(address: str, node: NodeRecord) -> tuple[float, int]:
    """After how many seconds it had its orders, and how many streams it gave up before."""
    link = MetasrvLink((address,), None, CLUSTER, node.node_id, SystemClock())
    began, given_up = time.perf_counter(), 0
    while time.perf_counter() - began < PATIENCE_S:
        stream = link.open_orders(node.incarnation)
        try:
            while (orders := await stream.next()) is not None:
                if orders.snapshot:
                    return time.perf_counter() - began, given_up
        except Unknown:
            given_up += 1
        finally:
            stream.end()
        await asyncio.sleep(AGAIN_S)
    raise SystemExit(f"{node.node_id} has no orders after {PATIENCE_S:.0f} s, and gave up {given_up} streams")


async def measure(leader: Leader, nodes: Collection[NodeRecord]) -> None:
    """See the module docstring."""
    await until("the leader is ready", leader.is_ready)
    took_s, given_up = zip(*await asyncio.gather(*(ask(leader.address, node) for node in nodes)), strict=True)
    print(
        f"The first of {len(nodes):,} datanodes had its orders after {min(took_s):.1f} s, and the last after "
        f"{max(took_s):.1f} s. They gave up {sum(given_up):,} streams."
    )


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--datanodes", type=int, default=300)
    options.add_argument("--regions", type=int, default=300_000)
    given = options.parse_args()
    machine = cluster(given.regions, given.datanodes, CLUSTER).machine
    with tempfile.TemporaryDirectory(prefix="metasrv-bench-") as folder, leading(Path(folder), machine, 500) as leader:
        uvloop.run(measure(leader, machine.state.nodes.values()))


if __name__ == "__main__":
    main()

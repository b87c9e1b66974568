"""How large a cluster one leader bears: 1,000 datanodes, 1,000,000 regions and 1,000 watchers of routes.

    .venv/bin/python -m benchmarks.size
    .venv/bin/python -m benchmarks.size --datanodes 100 --regions 100000 --watchers 100

It runs with a tenth of each first, where that leaves datanodes enough, to show how it grows. The leader is a process
as in production, but the only replica, and its leases last ten minutes. Its datanodes are simulated in this one: each
sends real heartbeats and follows its orders, but has no rows. In the end ten of them die at once, and their hosts say
so. Then all others open new streams of orders, and one more dies. The watchers get all routes, and decode none.

`Stood still` is the longest that the leader took to say that it is well, so it has in it whatever else the machine
does. The idle tick is that of the leader's rules on the same state, in this process.
"""

import argparse
import asyncio
import contextlib
import gc
import json
import logging
import os
import random
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import datetime
from pathlib import Path

import grpc.aio
import structlog
import uvloop
from google.protobuf import descriptor_pb2, message_factory

from benchmarks.datanodes import CLUSTER, LEASE_MS, Datanode, streams_opened
from benchmarks.leader import idle
from benchmarks.state_memory import cluster, serve
from groundwork.protos.metasrv.v1 import routes_pb2, types_pb2
from groundwork.raft.again import begin_with
from groundwork.runtime.calls import plain_calls
from metactl.asking import Metasrv
from metactl.drill import waiting
from metactl.local.layout import Toml, to_toml
from metactl.local.ports import PortHolder
from metasrv.api.interceptor import WATCH
from metasrv.config import load
from metasrv.core.machine import Machine
from metasrv.core.replicated.state import ClusterState
from metasrv.growth import FIRST_INDEX
from metasrv.main import GARBAGE_OBJECTS, raft_config
from tests.programs import running

LOST = NEW = 10  # datanodes that die, and clients that read all routes
AGAIN_S = 0.1  # where a stream broke
REST_S, PATIENCE_S = 10.0, 300.0
PROBE = """
import select, sys, time, urllib.request
longest_s = 0.0
print("begins", flush=True)
while not longest_s or not select.select([sys.stdin], [], [], 0.05)[0]:
    began = time.perf_counter()
    urllib.request.urlopen(sys.argv[1]).read()
    longest_s = max(longest_s, time.perf_counter() - began)
print(longest_s)
"""


def without_routes() -> type[routes_pb2.RoutesEvent]:
    """RoutesEvent without its routes, which are skipped. One process cannot decode them for a thousand frontends."""
    file = descriptor_pb2.FileDescriptorProto(name="without_routes.proto", syntax="proto3")
    fields = descriptor_pb2.DescriptorProto()
    routes_pb2.RoutesEvent.DESCRIPTOR.CopyToProto(fields)
    file.message_type.add(name="Event", field=[field for field in fields.field if field.name in ("revision", "more")])
    return message_factory.GetMessages([file])["Event"]  # type: ignore[return-value]  # it has what is used of one


class Watcher:
    """A frontend, as far as the leader can tell."""

    _EVENT = without_routes()

    def __init__(self, address: str) -> None:
        encode, decode = routes_pb2.WatchRequest.SerializeToString, self._EVENT.FromString
        self._watch = plain_calls(address, None).unary_stream(WATCH, encode, decode)
        self.revision = 0  # heard of

    async def run(self, from_revision: int) -> None:
        """Hear of all that changed since; of everything since 0."""
        who = types_pb2.Sender(cluster_id=CLUSTER)
        while True:
            with contextlib.suppress(grpc.aio.AioRpcError):
                request = routes_pb2.WatchRequest(sender=who, from_revision=self.revision or from_revision)
                async for event in self._watch(request):
                    self.revision = self.revision if event.more else event.revision
            await asyncio.sleep(AGAIN_S)


class Leader:
    """A metasrv of one replica."""

    def __init__(self, process: "subprocess.Popen[str]", address: str, http: str, log: Path) -> None:
        self.address, self._process, self._http, self._log = address, process, http, log

    def failovers(self) -> list[tuple[float, int, int]]:
        """Of each that it has applied: when by the wall clock, the revision, and how many regions it touched."""
        lines = [json.loads(line) for line in self._log.read_text().split("\n")[:-1] if "failover_committed" in line]
        return [(datetime.fromisoformat(x["timestamp"]).timestamp() * 1000, x["revision"], x["regions"]) for x in lines]

    def cpu_s(self) -> float:
        """Seconds of processor time that it has used."""
        fields = Path(f"/proc/{self._process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def resident_mib(self, at_most: bool = False) -> float:
        """The memory that it has now, or the most that it ever had."""
        told = Path(f"/proc/{self._process.pid}/status").read_text()
        return int(told.partition("VmHWM:" if at_most else "VmRSS:")[2].split()[0]) / 1024

    def page(self, name: str) -> str:
        """Its address."""
        return f"http://{self._http}{name}"

    def is_ready(self) -> bool:
        """Whether it says so. Raises SystemExit where it has ended."""
        if self._process.poll() is not None:
            raise SystemExit("the leader has ended")
        try:
            urllib.request.urlopen(self.page("/ready")).close()
        except OSError:
            return False
        return True


@contextlib.contextmanager
def leading(folder: Path, state: Machine, beat_ms: int) -> Iterator[Leader]:
    """A leader that starts with that state on its disk."""
    ports = PortHolder()
    address, http = (f"127.0.0.1:{port}" for port in ports.take(2))
    path = folder / "metasrv.toml"
    settings: Toml = {
        "cluster_id": CLUSTER, "node_id": "metasrv-1", "locality": "site-1/zone-a",
        "data_dir": str(folder / "data"), "listen": address, "http_listen": http, "peers": {"metasrv-1": address},
        "object_store": {"directory": str(folder / "objects")}, "timing": {"lease_ms": LEASE_MS, "beat_ms": beat_ms},
        "policy": {"rebalance_moves_max": 0},
    }  # fmt: skip
    path.write_text(to_toml(settings))
    begin_with(raft_config(load(path), rejoin=False), max(FIRST_INDEX, state.state.revision), state.snapshot())
    program = str(Path(sys.executable).parent / "metasrv")
    with (folder / "log").open("wb") as log, running(program, "--config", str(path), stderr=log.fileno()) as process:
        yield Leader(process, address, http, folder / "log")
    ports.close()


async def until(what: str, done: Callable[[], bool], every_s: float = 0.02) -> None:
    """Wait for it."""
    began = time.perf_counter()
    while not done():
        if time.perf_counter() - began > PATIENCE_S:
            raise SystemExit(f"not within {PATIENCE_S:.0f} s: {what}")
        await asyncio.sleep(every_s)


@contextlib.asynccontextmanager
async def timed(leader: Leader, what: str) -> AsyncIterator[None]:
    """Print what the leader did meanwhile. A process of its own asks for its health all the time."""
    probe = await asyncio.create_subprocess_exec(
        sys.executable, "-c", PROBE, leader.page("/health"), stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert probe.stdout is not None
    await probe.stdout.readline()
    began, used_s = time.perf_counter(), leader.cpu_s()
    try:
        yield
        took_s, used_s = time.perf_counter() - began, leader.cpu_s() - used_s
    finally:
        longest_s, _ = await probe.communicate(b"enough")
    print(
        f"| {what} | {took_s:,.1f} s | {used_s:,.2f} s ({used_s / took_s:.0%}) | {float(longest_s) * 1000:,.0f} ms | "
        f"{leader.resident_mib():,.0f} MiB |", flush=True,
    )  # fmt: skip


async def measure(leader: Leader, state: ClusterState, watchers: int, beat_ms: int) -> None:
    """See the module docstring."""
    began = time.perf_counter()
    await until("the leader is ready", leader.is_ready)
    print(f"ready after {time.perf_counter() - began:.1f} s, with {leader.resident_mib():,.0f} MiB\n")
    print("| | took | of a processor | stood still | has |\n| --- | --- | --- | --- | --- |")
    datanodes = [Datanode(leader.address, node, beat_ms) for node in state.nodes.values()]
    due = streams_opened() + 2 * len(datanodes) - LOST - 1
    async with asyncio.TaskGroup() as group:
        async with timed(leader, f"{len(datanodes):,} datanodes come at once"):
            running = [group.create_task(datanode.run()) for datanode in datanodes]
            await until("they serve", lambda: all(datanode.serves for datanode in datanodes))
        async with timed(leader, "at rest"):
            await asyncio.sleep(REST_S)
        clients = [Watcher(leader.address) for _ in range(NEW + watchers)]
        async with timed(leader, f"{NEW} new clients read all routes at once"):
            running += [group.create_task(client.run(0)) for client in clients[:NEW]]
            await until("they have them", lambda: all(client.revision for client in clients[:NEW]))
        async with timed(leader, f"{watchers:,} clients follow"):
            running += [group.create_task(client.run(clients[0].revision)) for client in clients[NEW:]]
            await until("they do", lambda: all(client.revision for client in clients))
        async with timed(leader, "at rest with them"):
            await asyncio.sleep(REST_S)
        for task in running[:LOST]:
            task.cancel()
        decided = await lose(leader, datanodes[:LOST], clients, sum(datanode.regions for datanode in datanodes[:LOST]))
        running[len(datanodes) - 1].cancel()
        await lose_with_a_replica(leader, datanodes[-1], datanodes[LOST:-1])
        print(decided)
        print(f"Datanodes gave up {streams_opened() - due:,} streams of orders.")
        print(f"The most memory that the leader ever had: {leader.resident_mib(at_most=True):,.0f} MiB.\n")
        for task in running:
            task.cancel()


async def lose_with_a_replica(leader: Leader, dead: Datanode, others: list[Datanode]) -> None:
    """A lost site takes a replica with it, so all datanodes open new streams just when some are to get regions."""
    regions = sum(datanode.regions for datanode in (dead, *others))
    async with timed(leader, f"all open new streams and one dies; others open its {dead.regions:,} regions"):
        for datanode in random.sample(others, len(others)):
            datanode.ask_anew()
        await dead.died()
        await until("they are opened", lambda: sum(datanode.regions for datanode in others) >= regions)


async def lose(leader: Leader, datanodes: list[Datanode], clients: list[Watcher], regions: int) -> str:
    """These datanodes, which have so many regions. Says how soon their failover was decided."""
    began = clients[0].revision
    async with timed(leader, f"{len(datanodes)} datanodes die; all clients hear where their {regions:,} regions are"):
        await asyncio.gather(*(datanode.died() for datanode in datanodes))
        await until("they have new owners", lambda: sum(moved for _, _, moved in leader.failovers()) >= regions, 0.2)
        await until("all have heard", lambda: min(client.revision for client in clients) >= leader.failovers()[-1][1])
    operator = Metasrv([leader.address], CLUSTER)
    async with timed(leader, "their new owners report that they serve"):
        await asyncio.to_thread(
            waiting.until, "all serve", lambda: set(operator.status(PATIENCE_S).regions_by_phase) == {"serving"}
        )
    events = await asyncio.to_thread(lambda: list(operator.events(began)))
    released = [event.wall_ms for event in events if event.kind == "release"]
    moved = sum(int(event.fields["moved"]) for event in events if event.kind == "failover")
    ended_ms = leader.failovers()[-1][0]  # who was given some, and then died, had them moved on
    return (
        f"\n{moved:,} regions were given to others. That was committed and applied {ended_ms - min(released):,.0f} ms "
        f"after the leader heard of the first death, and {ended_ms - max(released):,.0f} ms after the last."
    )


def run(datanodes: int, regions: int, watchers: int, beat_ms: int) -> None:
    """All of it, at one size."""
    print(f"## {datanodes:,} datanodes, {regions:,} regions, {watchers:,} watchers\n")
    known = cluster(regions, datanodes, CLUSTER)
    serve(known)
    idle(known.machine.state)
    with (
        tempfile.TemporaryDirectory(prefix="metasrv-bench-") as folder,
        leading(Path(folder), known.machine, beat_ms) as leader,
    ):
        uvloop.run(measure(leader, known.machine.state, watchers, beat_ms))


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--datanodes", type=int, default=1_000)
    options.add_argument("--regions", type=int, default=1_000_000)
    options.add_argument("--watchers", type=int, default=1_000)
    options.add_argument("--beat-ms", type=int, default=500, help="more where this process cannot keep up")
    given = options.parse_args()
    if given.datanodes <= LOST + 1:
        options.error(f"--datanodes: {LOST + 1} of them die, so there must be more")
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    gc.set_threshold(GARBAGE_OBJECTS)  # or all who are played here would stand still at once
    for part in (10, 1) if given.datanodes // 10 > LOST + 1 else (1,):
        run(given.datanodes // part, given.regions // part, given.watchers // part, given.beat_ms)


if __name__ == "__main__":
    main()

"""Disasters of a whole cluster over three sites, on processes; tests/sim/traps/test_disasters.py has them simulated."""

import asyncio
import json
import socket
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from metactl.drill.inputs import create_table_sql
from metactl.drill.sql import run_sql
from metactl.local.cluster import Cluster
from metactl.local.layout import Layout, LocalTiming, plan_layout, ports_needed
from metactl.main import cli
from tests.disasters import DISASTERS, OF_A_PAIR, SLOW_S
from tests.disasters.network import SPARE_HOST, Network, Way, address_of
from tests.disasters.processes import ON_PROCESSES, PATIENCE_S, REGIONS, Processes
from tests.ports import free_ports
from tests.upgrade.sources import last_release

pytestmark = ON_PROCESSES
GONE_S = 1.0  # so long a packet is waited for that is expected to be lost
PACKETS = 1_000  # a lossy link loses one of so many, but for a chance of two in a billion
OLD = "sites of the last release"
CASES = [
    *(pytest.param(OLD if "upgrade" in steps else "sites", steps, id=name) for name, steps in DISASTERS.items()),
    *(pytest.param("pair", steps, id=f"pair: {name}") for name, steps in OF_A_PAIR.items()),
]


async def _passes(network: Network, way: Way, packets: int = 1, within_s: float = PATIENCE_S) -> list[float]:
    """How many seconds each of so many packets took that way, up to the first that did not come."""
    with network.inside(way[0]):
        sender = socket.socket(type=socket.SOCK_DGRAM)
    with network.inside(way[1]):
        receiver = socket.socket(type=socket.SOCK_DGRAM)
    took_s = []
    with sender, receiver:
        receiver.bind((address_of(way[1]), 0))
        receiver.setblocking(False)
        for _ in range(packets):
            began_s = time.monotonic()
            sender.sendto(b"here", receiver.getsockname())
            try:
                async with asyncio.timeout(within_s):
                    await asyncio.get_running_loop().sock_recv(receiver, 4)
            except TimeoutError:
                break
            took_s.append(time.monotonic() - began_s)
    return took_s


async def test_the_faults_of_links_happen(network: Network) -> None:
    """A cluster would pass each disaster of the links where nothing befell it, so bare packets have to show them."""
    try:
        network.cut((1, 2))
        network.slow((1, 3))
        network.lose_some((2, 3))
        assert not await _passes(network, (1, 2), within_s=GONE_S)
        assert await _passes(network, (2, 1))
        (slow_s,) = await _passes(network, (1, 3))
        assert slow_s >= SLOW_S
        runs = [len(await _passes(network, (2, 3), PACKETS, GONE_S)) for _ in range(4)]
        assert 0 < max(runs) < PACKETS
    finally:
        network.mend()
    for way in ((1, 2), (2, 3)):
        assert len(await _passes(network, way, PACKETS)) == PACKETS


def _doctor_says(layout: Layout, *beginnings: str) -> None:
    """Wait until it finds these, and nothing else but chores."""
    words = [f"--metasrv={','.join(layout.metasrv_addresses)}", "-o", "json", "doctor"]
    began_s = time.monotonic()
    while True:
        done = CliRunner().invoke(cli, words)
        found = [one["what"] for one in json.loads(done.stdout) if one["level"] in ("down", "weak")]
        if len(found) == len(beginnings) and all(map(str.startswith, found, beginnings)):
            break
        assert time.monotonic() - began_s < PATIENCE_S, found
        time.sleep(1)  # until() would ask twenty times as often, and each `doctor` calls all replicas and stores
    print(f"{time.monotonic() - began_s:6.1f} s  {found}")


@pytest.mark.heavy
def test_doctor_finds_links_that_drop_packets(network: Network, tmp_path: Path) -> None:
    """No connection is refused or closed, and no client asks meanwhile. The findings end once packets pass again."""
    layout = plan_layout(tmp_path, free_ports(ports_needed(stores="sites")), LocalTiming(), stores="sites")
    members = (replace(one, site=SPARE_HOST) if one.name == "dn-1" else one for one in layout.members)
    layout = network.between_sites(replace(layout, members=tuple(members)))
    layout.write()
    frontend, datanode, store = map(layout.member, ("fe-1", "dn-3", "store-3"))
    with Cluster(layout) as cluster:
        for member in layout.members:
            with network.inside(member.site):
                cluster.spawn(member.name)
        cluster.wait_ready(None, PATIENCE_S)
        run_sql(frontend.http, create_table_sql("cpu", REGIONS))
        _doctor_says(layout)
        run_sql(frontend.http, "SELECT count(*) FROM cpu")  # a frontend watches only the datanodes that it has asked
        try:
            network.drop_port((frontend.site, datanode.site), datanode.listen)
            network.drop_port((SPARE_HOST, store.site), store.listen)
            _doctor_says(layout, "fe-1 does not reach dn-3:", f"the store {store.listen} is not reached by dn-1,")
        finally:
            network.mend()
        _doctor_says(layout)


@pytest.fixture(scope="module")
def cluster(
    request: pytest.FixtureRequest, network: Network, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Processes]:
    """Programs in each site, which share nothing."""
    folder = tmp_path_factory.mktemp("disasters")
    if request.param == OLD:
        processes = Processes(folder, network, sources=last_release(tmp_path_factory.mktemp("old")))
    else:
        processes = Processes(folder, network, request.param)
    with processes.cluster:
        processes.begin()
        yield processes
        processes.end()


@pytest.mark.parametrize(("cluster", "steps"), CASES, indirect=["cluster"], scope="module")
def test_nothing_acknowledged_is_lost(cluster: Processes, steps: str) -> None:
    """P1: whatever befalls one site, or the links between all of them; and a refusal where two of three are away."""
    asyncio.run(cluster.befalls(steps))

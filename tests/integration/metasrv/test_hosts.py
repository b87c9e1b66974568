"""What `metactl doctor` says of hosts and lines: their distances, their clocks, their disks and their releases."""

import time
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.protos.metasrv.v1.admin_pb2 import Node, Replica, StatusReply
from metasrv.core.findings import findings
from metasrv.core.links import of_distances
from tests.integration.metasrv.world import CLUSTER, configs, datanode, eventually, replica, solo
from tests.links import Links
from tests.sim.admin import AdminClient


async def _said(address: str, words: str) -> list[str]:
    """The findings that have these words."""
    calls = ReplicaCalls([address], CLUSTER)
    try:
        found = findings(await AdminClient(calls).status(), None, {}, time.time())
    finally:
        await calls.close()
    return [one.what for one in found if words in one.what]


async def test_a_slow_line_between_two_sites_that_do_not_lead(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No write passes there yet, and neither site has a datanode. So only the two replicas can know."""
    monkeypatch.setattr("metasrv.api.status.LEARN_MS", 10)
    monkeypatch.setattr("metasrv.api.status.WATCH_MS", 10)
    first, second, third = configs(tmp_path, 3)
    async with AsyncExitStack() as stack:
        links = stack.enter_context(Links(delay_ms=75))
        second = replace(second, peers={**second.peers, third.node_id: links.relay(2, 3, third.listen)})
        third = replace(third, peers={**third.peers, second.node_id: links.relay(3, 2, second.listen)})
        for config in (first, second, third):
            await stack.enter_async_context(replica(config))

        async def only_that_line() -> str | None:  # on a busy machine any line may be slow for a moment
            said = await _said(first.listen, "an answer between")
            return said[0] if len(said) == 1 and "site-2 and site-3" in said[0] else None

        said = await eventually(only_that_line)
    assert int(said.partition(" takes ")[2].split()[0].replace(",", "")) >= 150
    assert said.endswith("once one of the two leads")


@pytest.mark.parametrize(
    ("of_replicas", "of_datanode", "found"),
    [
        ({"m-1": {"m-2": 150}, "m-2": {"m-1": 170}}, 0, ["site-1 and site-2 takes 150 ms"]),
        ({"m-1": {"m-2": 150}, "m-2": {"m-1": 3}}, 0, []),
        ({"m-1": {"m-2": 150}}, 300, ["site-1 and site-2 takes 150 ms"]),
        ({"m-1": {"m-2": 80}}, 160, ["site-1 and site-2 takes 160 ms"]),
        ({"m-1": {"m-3": 100, "unknown": 900}}, 0, []),
        ({"m-3": {"m-1": 200, "m-2": 300}}, 0, ["site-1 and site-3 takes 200 ms", "site-2 and site-3 takes 300 ms"]),
    ],
)
def test_the_quickest_answer_between_two_sites_counts(
    of_replicas: dict[str, dict[str, int]], of_datanode: int, found: list[str]
) -> None:
    """One busy replica does not make its line slow. Each line is named once, however many measure it."""
    replicas = [
        Replica(node_id=f"m-{n}", locality=f"site-{n}/a", peers_answer_ms=of_replicas.get(f"m-{n}")) for n in (1, 2, 3)
    ]
    nodes = [Node(node_id="dn-2", locality="site-2/a", status="up", answer_ms=of_datanode)]
    said = [one.what for one in of_distances(StatusReply(leader_id="m-1", replicas=replicas, nodes=nodes))]
    assert [what.removeprefix("an answer between ").partition(":")[0] for what in said] == found


@pytest.mark.parametrize(
    ("told", "words"),
    [
        ({"answer_ms": 170}, "an answer between site-1 and site-2 takes 170 ms"),
        ({"clock_ahead_ms": -90_000}, "the clock of dn-1 is 90.0 s behind"),
        ({"release": "0.4.2"}, "dn-1 runs 0.4.2"),
        ({"directory_room_bytes": 300 << 20}, "`object_store.directory` has room for 300 MiB"),
        ({"directory_room_bytes": 0}, "`object_store.directory` is full"),
    ],
)
async def test_what_a_heartbeat_tells_is_found(tmp_path: Path, told: dict[str, object], words: str) -> None:
    """It is not found before. A datanode that names no room, as on a bucket, is not taken for full."""
    async with solo(tmp_path, lease_ms=600_000) as (service, _):
        address = service.config.listen
        async with datanode(address, "dn-1", site="site-2") as node:
            assert not await _said(address, words)
            await node.beat(**told)
            assert await _said(address, words)

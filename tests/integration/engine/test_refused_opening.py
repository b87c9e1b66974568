"""The object store keeps a datanode from opening a region, and answers all else that it asks."""

import pytest

from groundwork.core.errors import StoreRefused
from groundwork.core.manifest import manifest_folder
from groundwork.core.orders import OrderKind
from groundwork.core.wire import heartbeat_from_wire, heartbeat_to_wire
from tests.integration.engine.cluster import Node, R, order
from tests.sim.objects import Bucket


@pytest.mark.parametrize("step", ["manifest", "seal", "replay"])
async def test_heartbeats_say_why_for_as_long_as_it_lasts(bucket: Bucket, step: str) -> None:
    """P6: the datanode counts as well, so only its own log had the reason."""
    a, b = await Node(bucket, "a", 1).start(), await Node(bucket, "b", 2).start()
    await a.open(5)
    await a.put(5, [("h", 1, 1.0)])
    ends = [(a.lane, 5, a.info().lane_end)] if step == "replay" else []
    await a.kill()
    place = manifest_folder(R) if step == "manifest" else str(a.lane)

    async def refuse(operation: str, key: str, _: str) -> None:
        if place in key and (step != "seal" or operation == "create"):
            raise StoreRefused(f"{operation} {key}: 403 AccessDenied")

    b.store.gate = refuse
    b.tell(order(OrderKind.OPEN, 6, over=[] if ends else [a.lane], ends=ends))
    await b.clock.sleep(120_000)
    assert "403 AccessDenied" in heartbeat_from_wire(heartbeat_to_wire("", 1, b.engine.heartbeat())).hindrance
    b.store.gate = None
    await b.until(lambda: b.state() == "serving")
    await b.clock.sleep(60_000)
    assert not b.engine.heartbeat().hindrance
    await b.kill()


async def test_an_idle_datanode_says_why_its_probe_fails(bucket: Bucket) -> None:
    """Its credentials were changed. `metactl explain` only said how old its last good probe was."""
    node = await Node(bucket, "a", 1).start()

    async def refuse(operation: str, key: str, _: str) -> None:
        if key == "probes/a":
            raise StoreRefused(f"{operation} {key}: 403 InvalidAccessKeyId")

    node.store.gate = refuse
    await node.until(lambda: "403 InvalidAccessKeyId" in node.engine.heartbeat().hindrance)
    await node.kill()

"""At the deadline a caller is told the reason that says most, which is not always that of the last attempt."""

import asyncio

import grpc
import pytest

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.errors import Unknown
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.runtime.called_server import error_of
from tests.integration.metasrv.world import CLUSTER
from tests.sim.clock import SimClock, run_sim


@pytest.mark.parametrize(("deadline_ms", "reason"), [(1_000, "the connection broke"), (3_000, "no answer in time")])
def test_a_replica_is_called_silent_only_if_it_had_time(deadline_ms: int, reason: str) -> None:
    """On a busy machine the last attempt ran out of time. So metactl hid its hint about the certificate."""
    attempts = 0

    async def hangs_up_once(_: admin_pb2.StatusRequest, timeout: float) -> None:
        nonlocal attempts
        attempts += 1
        if attempts == 1:
            raise error_of(grpc.StatusCode.UNAVAILABLE, "the connection broke")
        await asyncio.sleep(timeout)
        raise error_of(grpc.StatusCode.DEADLINE_EXCEEDED, "no answer in time")

    async def story() -> None:
        calls = ReplicaCalls(["127.0.0.1:9"], CLUSTER, clock=SimClock())
        with pytest.raises(Unknown, match=f"{reason}$"):
            await calls.call(lambda _: hangs_up_once, admin_pb2.StatusRequest(), deadline_ms)
        await calls.close()

    run_sim(story())

"""A follower whose leader has the connection, and says nothing: whoever asked the follower hears so in time."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc
import pytest

from groundwork.protos.metasrv.v1 import heartbeat_pb2, types_pb2
from groundwork.runtime.called_server import error_of
from metasrv.api.forward import DEADLINE_S
from metasrv.api.heartbeat import Heartbeats, Relay
from metasrv.api.leases import Leases
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.core.machine import Machine
from tests.integration.metasrv.world import CLUSTER, configs
from tests.sim.clock import SimClock, run_sim
from tests.sim.solo import SoloConsensus

LEASE_MS = 3_000


async def _follower() -> Parts:
    """metasrv-1, under a leader that no test lets answer."""
    machine = Machine()
    consensus = SoloConsensus(machine)
    consensus.set_leader(False, "metasrv-2")
    return Parts(configs(Path(), 2, LEASE_MS)[0], SimClock(), machine, consensus, Metrics())


class _Silent:
    """The connection to a leader that hangs."""

    def unary_unary(self, *_: Any, **__: Any) -> Callable[..., Any]:
        """A call that gets no answer."""

        async def call(_: Any, timeout: float) -> None:
            await asyncio.sleep(timeout)
            raise error_of(grpc.StatusCode.DEADLINE_EXCEEDED, "no answer in time")

        return call


def test_t21_a_relayed_beat_waits_for_the_leader_for_a_part_of_the_lease() -> None:
    """T21: the next beat of this datanode must find its way to the next leader while there is a lease left."""

    async def story() -> None:
        parts = await _follower()
        parts.peers.channel = lambda _: _Silent()  # type: ignore[method-assign, assignment, return-value]
        relay = Relay(parts)
        sender = types_pb2.Sender(cluster_id=CLUSTER, node_id="dn-1", incarnation=7)
        began_s = asyncio.get_running_loop().time()
        assert not await relay.relay([Leases(parts).note(heartbeat_pb2.BeatRequest(sender=sender, beat=1))])
        assert LEASE_MS / 4_000 < asyncio.get_running_loop().time() - began_s <= LEASE_MS / 2_000

    run_sim(story())


def test_t21_a_follower_passes_on_only_what_the_leader_does_not_answer() -> None:
    """T21: a datanode says whether the leader answered its last beat; a follower that hears no word of it steps in."""

    async def story() -> None:
        parts = await _follower()
        leases = Leases(parts)
        sender = types_pb2.Sender(cluster_id=CLUSTER, node_id="dn-1", incarnation=7)
        beats = [leases.note(heartbeat_pb2.BeatRequest(sender=sender, led=led)) for led in (True, False, True)]
        assert [reply is not None for reply in await Heartbeats(parts, leases).answer(beats)] == [False, True, False]

    run_sim(story())


class _Caller:
    """What gRPC tells of a caller."""

    def __init__(self, left_s: float | None) -> None:
        self._left_s = left_s

    def time_remaining(self) -> float | None:
        return self._left_s

    def invocation_metadata(self) -> None:
        return None


@pytest.mark.parametrize(("left_s", "given_s"), [(None, DEADLINE_S), (3_600.0, DEADLINE_S), (0.5, 0.5)])
def test_a_request_that_is_passed_on_has_a_deadline(left_s: float | None, given_s: float) -> None:
    """Whatever its caller said: many that wait for a leader that hangs would take the memory of its followers."""
    asked: list[float] = []

    def there(_channel: object) -> Callable[..., Any]:
        async def call(_request: str, timeout: float, metadata: object) -> str:
            asked.append(timeout)
            return "answer"

        return call

    async def here(_request: str) -> str:
        raise AssertionError("it does not lead")

    async def story() -> None:
        parts = await _follower()
        assert await parts.forwarder.run("request", _Caller(left_s), here, there) == "answer"
        await parts.peers.close()

    asyncio.run(story())
    assert asked == [given_s]
    assert DEADLINE_S <= 10

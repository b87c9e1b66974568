"""How a site knows that it has heard of everything that was acknowledged: two of three must say who leads."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest
from grpc import aio

from groundwork.core.errors import StoreUnavailable
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import SitesStub, add_SitesServicer_to_server
from groundwork.runtime.disk import Disk
from groundwork.runtime.rpc import aio_channel
from sitestore.agreement import Agreement
from sitestore.api import Sites
from sitestore.bodies import Bodies
from sitestore.core.commands import Create, Outcome, encode
from sitestore.machine import Machine
from tests.sim.solo import SoloConsensus


class CutOff(SoloConsensus):
    """A leader that nobody answers any more: perhaps the others have another one."""

    async def confirm(self) -> int:
        """Until it is told that it does not lead."""
        told = asyncio.Event()
        self.on_leadership(lambda leadership: told.set())
        await told.wait()
        return await super().confirm()


@pytest.mark.parametrize(
    ("asks_in_term", "counts", "answered"),
    [
        (1, True, True),
        (2, True, False),  # whoever has heard of a newer leader confirms no older one
        (1, False, False),  # it lost its disk: it may have voted for another leader, and does not know it
    ],
)
async def test_a_site_that_asks_confirms_its_leader(
    tmp_path: Path, asks_in_term: int, counts: bool, answered: bool
) -> None:
    """P1: the leader and a site that counts are two of three. Nobody else need be asked."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    leads, follows = CutOff(Machine(bodies), "store-1"), SoloConsensus(Machine(bodies), "store-2")
    leader: Any = Agreement(leads, Machine(bodies), {}, "")
    server = aio.server()
    add_SitesServicer_to_server(Sites(leader, None), server)  # type: ignore[arg-type]
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    channel: aio.Channel = aio_channel(f"127.0.0.1:{port}", None)
    asker = Agreement(follows, Machine(bodies), {"store-1": SitesStub(channel)}, "")
    await leads.start()
    for _ in range(asks_in_term):
        follows.set_leader(False, "store-1")
    follows.counted = counts

    reads = asyncio.create_task(asker.caught_up())
    done, _ = await asyncio.wait({reads}, timeout=10.0 if answered else 0.3)
    assert bool(done) == answered
    leads.set_leader(False)
    if not answered:
        reads.cancel()
    await asyncio.gather(reads, return_exceptions=not answered)
    await channel.close()
    await server.stop(0)
    bodies.close()


async def test_p1_a_site_that_is_about_to_lead_does_not_answer_for_the_time_before(tmp_path: Path) -> None:
    """P1: it applies what its predecessor acknowledged just after the question came. A sealer would miss that."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    machine = Machine(bodies)
    consensus = SoloConsensus(machine, "store-2")
    consensus.set_leader(False, "store-1")
    await consensus.start()
    asking = asyncio.create_task(Agreement(consensus, machine, {}, "").latest())
    await asyncio.sleep(0)

    machine.apply(2, encode(Create("acknowledged", b"x")))
    consensus.set_leader(True)

    assert await asking in (None, machine.names.revision)
    bodies.close()


class LosesReplies(Sites):
    """Does what it is asked for, and the connection breaks before it can say so."""

    async def Propose(self, request: pb.ProposeRequest, context: Any) -> pb.ProposeReply:
        """See Sites."""
        await super().Propose(request, context)
        return await context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")


@pytest.mark.parametrize("is_alone", [True, False])
async def test_a_create_whose_outcome_is_unknown_is_not_sent_again(tmp_path: Path, is_alone: bool) -> None:
    """P1: the second attempt would find the first one, and tell a writer that somebody else has this name."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    machine, follower = Machine(bodies), Machine(bodies)
    leads, follows = SoloConsensus(machine, "store-1"), SoloConsensus(follower, "store-2")
    server = aio.server()
    add_SitesServicer_to_server(LosesReplies(Agreement(leads, machine, {}, ""), None), server)  # type: ignore[arg-type]
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    channel: aio.Channel = aio_channel(f"127.0.0.1:{port}", None)
    asker = Agreement(follows, follower, {"store-1": SitesStub(channel)}, "")
    await leads.start()
    follows.set_leader(False, "store-1")
    with pytest.raises(StoreUnavailable, match="the site that led did not answer"):
        await (asker.commit(Create("k", b"x")) if is_alone else asker.commit_each([Create("j", b""), Create("k", b"")]))
    assert machine.names.find("k") is not None, "it was committed"
    await channel.close()
    await server.stop(0)
    bodies.close()


class Leader:
    """The site that leads, as its neighbours have it. It notes how many commands each call brings."""

    def __init__(self, machine: Machine, story: str) -> None:
        self.consensus, self.calls, self._story = SoloConsensus(machine, "store-1"), list[int](), story
        self._sites = Sites(Agreement(self.consensus, machine, {}, ""), None)  # type: ignore[arg-type]

    async def Propose(self, request: pb.ProposeRequest, timeout: float) -> pb.ProposeReply:
        """See Sites."""
        self.calls.append(1 + len(request.also))
        if self._story == "is older":
            request.ClearField("also")
        self.consensus.set_leader(self._story != "does not lead yet" or len(self.calls) > 1)
        return await self._sites.Propose(request, None)


@pytest.mark.parametrize(
    ("story", "calls"), [("leads", [3]), ("is older", [3, 1, 1]), ("does not lead yet", [3, 1, 1, 1])]
)
async def test_p1_several_creates_go_to_the_leader_in_one_call(tmp_path: Path, story: str, calls: list[int]) -> None:
    """P1: each has its own outcome, and is committed once. Those that the leader has not begun are sent again."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    machine, follower = Machine(bodies), Machine(bodies)
    leader: Any = Leader(machine, story)
    follows = SoloConsensus(follower, "store-2")
    asker = Agreement(follows, follower, {"store-1": leader}, "")
    await leader.consensus.start()
    follows.set_leader(False, "store-1")
    outcomes = await asker.commit_each([Create(key, b"") for key in "aab"])
    assert outcomes == [Outcome.DONE, Outcome.EXISTED, Outcome.DONE]
    assert machine.names.under("", "", 10) == ["a", "b"]
    assert leader.calls == calls
    bodies.close()


class Mute:
    """A site that lost its power, as its neighbours have it."""

    def __init__(self) -> None:
        self.asked = asyncio.Event()

    async def Latest(self, request: object, timeout: float) -> None:
        """Never."""
        self.asked.set()
        await asyncio.Event().wait()

    Propose = Latest


async def _behind_a_mute_leader(machine: Machine) -> tuple[Agreement, SoloConsensus, Mute]:
    consensus, lost = SoloConsensus(machine, "store-2"), Mute()
    sites: Any = {"store-1": lost}
    asker = Agreement(consensus, machine, sites, "")
    consensus.set_leader(False, "store-1")
    await consensus.start()
    return asker, consensus, lost


async def test_a_read_goes_to_the_next_leader_at_once(tmp_path: Path) -> None:
    """It does not wait for the answer of a leader that was replaced."""
    machine = Machine(Bodies(tmp_path, Disk(), ThreadPoolExecutor(1)))
    asker, consensus, lost = await _behind_a_mute_leader(machine)
    reads = asyncio.create_task(asker.caught_up())
    await lost.asked.wait()

    consensus.set_leader(True)

    async with asyncio.timeout(10.0):
        await reads


async def test_a_writer_is_told_soon_that_its_leader_was_replaced(tmp_path: Path) -> None:
    """P5: the sites that are left wait for their election, and not for a time-out. Nothing is sent again for it."""
    machine = Machine(Bodies(tmp_path, Disk(), ThreadPoolExecutor(1)))
    asker, consensus, lost = await _behind_a_mute_leader(machine)
    writes = asyncio.create_task(asker.commit(Create("k", b"x")))
    await lost.asked.wait()

    consensus.set_leader(True)

    async with asyncio.timeout(3.0):
        with pytest.raises(StoreUnavailable, match="the site that led did not answer"):
            await writes
    assert machine.names.find("k") is None

"""What a heartbeat is answered, when leadership or the state changes between its arrival and its answer."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import cast

import pytest

from groundwork.core.errors import NotLeader
from groundwork.protos.metasrv.v1 import heartbeat_pb2, types_pb2
from groundwork.runtime.streams import Stream
from metasrv.api.heartbeat import GATHER_MS, Heartbeats
from metasrv.api.interceptor import Guard
from metasrv.api.leases import Beat, Leases
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.core import commands as c
from metasrv.core.machine import Machine
from tests.integration.metasrv.world import CLUSTER, configs
from tests.sim.clock import SimClock, run_sim
from tests.sim.solo import SoloConsensus


async def _leader() -> tuple[Parts, SoloConsensus, types_pb2.Sender]:
    machine = Machine()
    consensus = SoloConsensus(machine)
    await consensus.start()
    await consensus.propose(c.encode(c.Bootstrap(cluster_id=CLUSTER, generation=1)))
    register = c.Register(
        node_id="dn-1", folder_id="f", locality="site-1/zone-a", address="dn-1:1", lanes=1, capacity_regions=10
    )
    incarnation = (await consensus.propose(c.encode(register))).outcome.value  # type: ignore[attr-defined]
    parts = Parts(configs(Path(), 1)[0], SimClock(), machine, consensus, Metrics())
    parts.book.elected(0.0)
    return parts, consensus, types_pb2.Sender(cluster_id=CLUSTER, node_id="dn-1", incarnation=incarnation)


def _tell(story: Callable[[Leases, SoloConsensus, Beat], Awaitable[None]]) -> None:
    async def told() -> None:
        parts, consensus, sender = await _leader()
        judge = Leases(parts)
        await story(judge, consensus, judge.note(heartbeat_pb2.BeatRequest(sender=sender, beat=1)))

    run_sim(told())


def test_a_leader_grants_after_a_confirmed_round() -> None:
    """A registered node that was heard gets a grant of the confirmed term."""

    async def story(judge: Leases, consensus: SoloConsensus, beat: Beat) -> None:
        [reply] = await judge.answer([beat])
        assert reply.HasField("grant")
        assert reply.term == consensus.leadership().term

    _tell(story)


def test_p2_a_follower_grants_nothing() -> None:
    """P2: a replica that does not lead answers no grant, whatever it has heard."""

    async def story(judge: Leases, consensus: SoloConsensus, beat: Beat) -> None:
        consensus.set_leader(False, "metasrv-2")
        with pytest.raises(NotLeader):
            await judge.answer([beat])

    _tell(story)


def test_t4_a_leader_that_is_deposed_before_its_round_ends_grants_nothing() -> None:
    """T4, P2: the old leader wakes with a beat in its hands; the round that it must win tells it that it lost."""

    async def story(judge: Leases, consensus: SoloConsensus, beat: Beat) -> None:
        answer = asyncio.ensure_future(judge.answer([beat]))
        await asyncio.sleep(0)
        assert not answer.done(), "nothing is granted before the round"
        consensus.set_leader(False, "metasrv-2")
        with pytest.raises(NotLeader):
            await answer

    _tell(story)


def test_t2_what_is_committed_during_the_round_counts() -> None:
    """T2, P2: the node is suspected while its beat waits for the round: no grant goes to a suspect."""

    async def story(judge: Leases, consensus: SoloConsensus, beat: Beat) -> None:
        suspect = c.Suspect(node_id="dn-1", incarnation=beat.heartbeat.incarnation, silent_ms=3_000)
        [reply], _ = await asyncio.gather(judge.answer([beat]), consensus.propose(c.encode(suspect)))
        assert not reply.HasField("grant")

    _tell(story)


class _Datanode:
    """The other end of a stream of heartbeats."""

    names, waiting_bytes = None, 0

    def __init__(self, parts: Parts, heartbeats: Heartbeats, sender: types_pb2.Sender) -> None:
        guard = Guard(CLUSTER, {}, print, parts.config.access, lambda: parts.machine.state)
        self.receive, self._sender = heartbeats.accept(guard, cast(Stream, self)), sender
        self.granted: list[int] = []

    def beat(self, number: int) -> None:
        self.receive(heartbeat_pb2.BeatRequest(sender=self._sender, beat=number).SerializeToString())

    def send(self, message: bytes) -> None:
        reply = heartbeat_pb2.BeatReply.FromString(message)
        assert reply.HasField("grant")
        self.granted.append(reply.beat)


async def _far_quorum(monkeypatch: pytest.MonkeyPatch) -> tuple[list[_Datanode], asyncio.Queue[asyncio.Event]]:
    """Three streams to a leader, and its rounds. Each round ends when its event is set."""
    parts, consensus, sender = await _leader()
    rounds, confirm = asyncio.Queue[asyncio.Event](), consensus.confirm

    async def far_away() -> int:
        term, answered = await confirm(), asyncio.Event()
        rounds.put_nowait(answered)
        await answered.wait()
        return term

    monkeypatch.setattr(consensus, "confirm", far_away)
    heartbeats = Heartbeats(parts, Leases(parts))
    return [_Datanode(parts, heartbeats, sender) for _ in range(3)], rounds


def test_p2_beats_share_a_round_only_if_it_begins_after_they_came(monkeypatch: pytest.MonkeyPatch) -> None:
    """P2: a round that is under way may have been answered before the next leader was elected, and the beat sent."""

    async def story() -> None:
        (one, other, late), rounds = await _far_quorum(monkeypatch)
        one.beat(1)
        await asyncio.sleep(GATHER_MS / 2_000)
        other.beat(2)
        first = await rounds.get()
        late.beat(3)
        first.set()
        await asyncio.sleep(1)
        assert (one.granted, other.granted, late.granted, rounds.qsize()) == ([1], [2], [], 1)
        rounds.get_nowait().set()
        await asyncio.sleep(1)
        assert late.granted == [3]

    run_sim(story())


def test_of_the_beats_that_wait_for_a_slow_quorum_only_the_newest_is_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    """It gets a round of its own. A datanode that hangs up meanwhile takes no answer away from the others."""

    async def story() -> None:
        (gone, busy, _), rounds = await _far_quorum(monkeypatch)
        gone.beat(1)
        for number in range(1, 100):
            busy.beat(number)
            await asyncio.sleep(1)
        gone.receive(None)
        for granted in ([1], [1, 99]):
            assert rounds.qsize() == 1
            rounds.get_nowait().set()
            await asyncio.sleep(1)
            assert (gone.granted, busy.granted) == ([], granted)
        assert rounds.empty()

    run_sim(story())

"""Takes the leadership from a store that answers late, for lack of processor time or behind a bad line.

Such a leader still sends its heartbeats in time, so no election replaces it, and every write waits for it. A follower
whose command took long therefore measures how soon the leader answers, and how soon the third site does. It asks for
the leadership if the leader is much slower for both followers. Where all are slow or far apart, nothing happens.
"""

import asyncio
import statistics
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import grpc.aio
import structlog

from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1 import sitestore_pb2_grpc as pb_grpc
from groundwork.raft import EmbeddedRaft
from sitestore.agreement import ANSWER_S, SLOW_S, Agreement
from sitestore.machine import Machine
from sitestore.neighbours import LOOK_S

log = structlog.get_logger()
TIMES = 4  # how much sooner the third site answers
ROUNDS, SLOW_ROUNDS, APART_S = 10, 3, 0.3  # one pause of the leader makes one of them slow, or brings an election
UNEVEN = 0.618  # rounds at equal distances would fall into step with a leader that runs in bursts, and find it awake
PADDING = bytes(2_000)  # it fills a packet: some lines pass only small ones
OWN_LINE_TRIES = 24
AGAIN_S = 10.0
REST_S, REST_S_MAX = 60.0, 3600.0  # after it has asked, and twice that next time: any leader may be overloaded


class Round(NamedTuple):
    """How long three questions took that were asked at once."""

    leader_s: float
    third_s: float
    leader_by_third_s: float


def is_slow(rounds: Sequence[Round], worst_s: float = 0.0) -> bool:
    """Whether the leader is, and not only its line to this site. `worst_s`: of further questions to the third site."""
    third_s = max([worst_s, *(one.third_s for one in rounds)])  # where all lines lose packets, so does this one
    slow_s = max(SLOW_S, TIMES * third_s)
    here = sum(one.leader_s >= slow_s for one in rounds)
    there = sum(one.leader_by_third_s - one.third_s >= slow_s for one in rounds)
    return min(here, there) >= SLOW_ROUNDS


class SlowLeader:
    """`others` are the other sites, by their names."""

    def __init__(
        self, node_id: str, consensus: EmbeddedRaft, machine: Machine, agreement: Agreement,
        others: "Mapping[str, pb_grpc.OperatorsAsyncStub]",
    ) -> None:  # fmt: skip
        self._node_id, self._consensus, self._agreement, self._others = node_id, consensus, agreement, others
        self._machine = machine

    async def watch(self) -> None:
        """For ever. It asks nobody while commands are quick."""
        now_s, rest_s, asked_s = asyncio.get_running_loop().time, REST_S, 0.0
        while True:
            self._agreement.took_long.clear()
            await self._agreement.took_long.wait()
            if await self._replace():
                rest_s = REST_S if now_s() - asked_s > 2 * REST_S_MAX else min(2 * rest_s, REST_S_MAX)
                asked_s = now_s()
                await asyncio.sleep(rest_s)
            else:
                await asyncio.sleep(AGAIN_S)

    async def _replace(self) -> bool:
        """Whether the leader was slow, and was asked to hand over."""
        before = self._consensus.leadership()
        leader = before.leader_id or ""
        thirds = [name for name in self._others if name != leader]
        if len(thirds) != 1 or not self._consensus.counts():
            return False
        third, rounds = thirds[0], list[Round]()
        while not is_slow(rounds):
            if len(rounds) == ROUNDS:
                return False
            await asyncio.sleep(APART_S * (0.5 + len(rounds) * UNEVEN % 1) if rounds else 0)
            times = await asyncio.gather(self._time(leader), self._time(third), self._time(third, of=leader))
            rounds.append(Round(*times))
            if self._consensus.leadership() != before:
                return False
        if self._consensus.last_sync_s() >= max(SLOW_S, statistics.median(one.leader_s for one in rounds)):
            return False  # every write would wait for this disk instead, until this site gives the leadership back
        if not is_slow(rounds, await self._worst(third)) or not await self._keeps_up(third):
            return False
        if self._consensus.leadership() != before:
            return False
        log.warning("leader_is_slow", leader_id=leader, means="this site takes over: look at that host, and its line")
        try:
            await self._others[leader].Lead(pb.LeadRequest(to=self._node_id), timeout=2 * ANSWER_S)
        except grpc.aio.AioRpcError as error:
            log.info("leadership_not_handed_over", to=self._node_id, reason=error.details())
        return True

    async def _keeps_up(self, third: str) -> bool:
        """Whether it has what that site has. A leader that hands over takes no write until the other has caught up."""
        for _ in range(ROUNDS):
            try:
                there = await self._others[third].Status(pb.StatusRequest(), timeout=LOOK_S)
            except grpc.aio.AioRpcError:
                return False
            if self._machine.names.revision >= there.revision:
                return True
            await asyncio.sleep(APART_S / ROUNDS)
        return False

    async def _worst(self, name: str) -> float:
        """Of many in a row: a site whose own line loses packets must not take the leader for slow by chance."""
        worst_s = 0.0
        for _ in range(OWN_LINE_TRIES):
            worst_s = max(worst_s, await self._time(name))
            if worst_s >= LOOK_S / TIMES:
                break
        return worst_s

    async def _time(self, name: str, of: str = "") -> float:
        """Until it answers for itself, or for another. One that fails counts as if it had used up its time."""
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        try:
            await self._others[name].Status(pb.StatusRequest(of=of, padding=PADDING), timeout=LOOK_S)
        except grpc.aio.AioRpcError:
            return LOOK_S
        return now_s() - began_s

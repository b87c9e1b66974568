"""EmbeddedRaft: the consensus port on a Replica, turned by the event loop, talking over plain streams."""

import asyncio
import os
from collections.abc import Callable, Sequence
from functools import partial
from typing import NoReturn, Protocol, TypeVar

import structlog
from prometheus_client import CollectorRegistry

from groundwork.core import probes as marks
from groundwork.core.consensus import DISK_IS_LATE, Applied, Leadership, StateMachine
from groundwork.core.errors import BadInput, MetasrvError, NewerFormat, NotLeader, Unknown
from groundwork.protos.raft.v1 import raft_pb2 as pb
from groundwork.raft.config import RaftConfig
from groundwork.raft.confirm import APART_S
from groundwork.raft.dead_disk import until_dead
from groundwork.raft.held import OtherHistory
from groundwork.raft.journal import Membership
from groundwork.raft.library import now_s
from groundwork.raft.metrics import RaftMetrics
from groundwork.raft.moved import Moved
from groundwork.raft.network import PURPOSE, Network
from groundwork.raft.replica import Replica
from groundwork.raft.slow_disk import SlowDisk
from groundwork.raft.storage import disk_failed
from groundwork.runtime.disk import Disk
from groundwork.runtime.shared_port import SharedServer
from groundwork.runtime.workers import ThreadWorkers

log = structlog.get_logger()
T = TypeVar("T")
_TICKS_PER_PERIOD = 2
_LOOK_S = 0.02  # less than a tick: whoever commits one thing after another is not asked each time
_TIMER_S = 0.001  # a timer may be early by so much, and then finds nothing to do


def exit_at_once(reason: str) -> NoReturn:
    """End the process: what it holds in memory may not be what is on its disk."""
    log.critical("raft_fatal", reason=reason)
    os._exit(1)


class LogThread(Protocol):
    """Where the log is synced: by one call at a time."""

    def start(self, work: Callable[[], None]) -> "asyncio.Future[None]":
        """Run `work` there. Done when that is."""
        ...


class EmbeddedRaft:
    """One replica. Construct, register() on the server before it starts, then start().

    `fatal` is called, with a reason, when nothing this process says can be trusted any more (a failed sync, a broken
    invariant); it must not return. `thread` waits for the disk; by default it is one of its own.
    """

    def __init__(
        self,
        config: RaftConfig,
        machine: StateMachine,
        *,
        registry: CollectorRegistry | None = None,
        disk: Disk | None = None,
        thread: LogThread | None = None,
        fatal: Callable[[str], None] = exit_at_once,
    ) -> None:
        self.config = config.check()
        self._machine = machine
        self._disk = disk
        self._own_thread = ThreadWorkers("raft-log", 1)
        self._thread = thread or self._own_thread
        self._fatal = fatal
        self._metrics = RaftMetrics(registry or CollectorRegistry())
        self._network = Network(config, self._linked, self._unlinked, self._received, self._end)
        self._replica: Replica | None = None
        self._callbacks: list[Callable[[Leadership], None]] = []
        self._leadership = Leadership(0, None, False)
        self._changed = asyncio.Event()
        self._scheduled = self._wanted = False
        self._rests = False  # since it said that it has nothing to do
        self._syncing: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._began_s = self._looked_s = 0.0
        self._slow_disk = SlowDisk()
        self._giving_way: asyncio.Task[None] | None = None
        self._trying_disk: asyncio.Task[None] | None = None
        self._disk_hangs = asyncio.Event()
        self._metrics.no_vote.set_function(lambda: bool((now := self.leadership()).why_none) or now.leader_id is None)

    def register(self, server: SharedServer) -> None:
        """Take the streams of the others by the port of this server. Call it before the server starts."""
        server.add_streams(PURPOSE, self._network.accept)

    async def start(self) -> None:
        """Recover from disk and join. Raises Damaged or ForeignCluster with what to do, BadInput for a used folder."""
        network = self._network
        try:
            replica = Replica(self.config, self._machine, network.send, self._metrics, self._disk, network.backlog)
        except PermissionError:
            raise  # the program says whose files these are
        except OSError as error:
            raise disk_failed(self.config.data_dir, error) from error
        self._replica = replica
        self._network.start(self._replica.history)
        self._tick()
        self._wake()  # the first turn says which term is on disk
        if self._thread is self._own_thread:  # a simulated process has no threads
            self._trying_disk = asyncio.create_task(self._end_with_disk())

    async def _end_with_disk(self) -> None:
        why = await until_dead(self.config.data_dir, self._disk or Disk(), self._disk_hangs)
        if self._replica is not None:
            self._end(why)

    async def stop(self) -> None:
        """Hand leadership over where there is a follower to take it, then leave."""
        replica = self._replica
        best = replica.best_follower() if replica is not None else None
        if self._leadership.is_leader and best is not None:
            await self._give_way(best)
        if self._giving_way is not None:
            self._giving_way.cancel()
        if self._timer is not None:
            self._timer.cancel()
        await self._network.stop()
        self._replica = None
        if self._syncing is not None:
            await asyncio.wait({self._syncing})
        if self._trying_disk is not None:
            self._trying_disk.cancel()
        self._own_thread.close()
        if replica is not None:
            replica.close()
        self._notify(Leadership(self._leadership.term, None, False))

    async def _give_way(self, to: str) -> None:
        try:
            await self.transfer(to)
        except MetasrvError as error:
            log.info("leadership_not_handed_over", to=to, reason=str(error))

    # ---------------------------------------------------------------- the port

    async def propose(self, command: bytes, deadline_ms: float = 5_000) -> Applied:
        """Commit one command. Raises NotLeader (it is certainly not applied), Unknown, BadInput when too large."""
        replica, loop = self._require(), asyncio.get_running_loop()
        answered: asyncio.Future[Applied] = loop.create_future()

        def answer(result: Applied | MetasrvError) -> None:
            if answered.done():
                return
            if isinstance(result, Applied):
                answered.set_result(result)
            else:
                answered.set_exception(result)

        replica.propose(command, answer)
        self._wake()
        late = Unknown(f"no quorum answered within {deadline_ms:.0f} ms: the command may still commit")
        timer = loop.call_later(deadline_ms / 1000, answer, late)
        try:
            return await answered
        finally:
            timer.cancel()

    def leadership(self) -> Leadership:
        """Who leads, as known here after the last turn."""
        if self._disk_hangs.is_set():  # it keeps its role until it has to write
            return self._leadership._replace(why_none=DISK_IS_LATE)
        if self._leadership.leader_id is None and not self._leadership.why_none:
            return self._leadership._replace(why_none=self._network.why_all_refuse())
        return self._leadership

    def counts(self) -> bool:
        """Whether this replica counts for a majority."""
        return self._replica is not None and self._replica.journal.standing is not Membership.REJOINING

    def last_sync_s(self) -> float:
        """How long this replica's disk last took for new entries."""
        return self._slow_disk.last_s

    async def home(self) -> str:
        """Replicas that name other peers do not hear each other."""
        return f"among {', '.join(sorted(self.config.peers))}"

    def misses_a_follower(self) -> bool:
        """Whether this replica leads, and a follower does not answer it."""
        return self._replica is not None and self._replica.core.leads and self._replica.core.silent_followers > 0

    async def confirm(self) -> int:
        """The term, once a quorum has answered a round that began after this call. Raises NotLeader."""
        replica = self._require()
        answered: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        def answer(confirmed: bool) -> None:
            if answered.done():
                return
            if confirmed:
                answered.set_result(replica.core.term)
            else:
                marks.mark("confirm_lost_leadership")
                answered.set_exception(NotLeader(replica.leadership().leader_id))

        replica.confirm(answer)
        self._wake()
        return await answered

    def led_ago_ms(self) -> dict[str, float]:
        """How long ago this replica last heard each other one as the leader, since this process began."""
        return {} if self._replica is None else self._replica.led_ago_ms()

    async def transfer(self, to: str) -> None:
        """Hand leadership to a follower. Raises NotLeader, BadInput, or Unknown when it did not take it in time."""
        replica = self._require()
        if to not in self.config.peers:
            raise BadInput("to", f"{to!r} is not a replica; replicas: {', '.join(sorted(self.config.peers))}")
        if not self._leadership.is_leader:
            raise NotLeader(self._leadership.leader_id)
        if to == self.config.node_id:
            return
        replica.paused = True
        self._wake()
        asked = False
        try:
            async with asyncio.timeout(2 * self.config.election_ms_max / 1000):
                while self._leadership.is_leader:
                    if not asked and replica.hand_over(to):
                        asked = True
                        self._wake()  # else the next turn comes by itself: asking for it here would turn without rest
                    self._changed.clear()
                    await self._changed.wait()
        except TimeoutError:
            raise Unknown(f"{to} did not take over in time; this replica still leads") from None
        finally:
            replica.paused = False

    def on_leadership(self, callback: Callable[[Leadership], None]) -> None:
        """Call back on the loop at every change of leadership()."""
        self._callbacks.append(callback)

    # ---------------------------------------------------------------- turns

    def _require(self) -> Replica:
        if self._replica is None:
            raise NotLeader(None)
        return self._replica

    def _linked(self, peer: str) -> None:
        if self._replica is not None:
            self._replica.link(peer)
            self._wake()

    def _unlinked(self, peer: str) -> None:
        if self._replica is not None:
            self._replica.unlink(peer)

    def _received(self, peer: str, messages: Sequence[pb.Message]) -> None:
        if self._slow_disk.listens and self._syncs:
            self._slow_disk.heard(peer, messages, now_s())
        if self._replica is not None and self._do(partial(self._replica.receive, peer, messages)):
            self._wake()

    def _tick(self) -> None:
        self._timer = None
        if self._replica is None:
            return
        rests_s = self._replica.rests_on() if self._rests else 0.0
        if rests_s > 0:
            self._timer = asyncio.get_running_loop().call_later(rests_s + _TIMER_S, self._tick)
            return
        if not self._replica.idle:
            self._wake()
            if not self._syncs:
                return  # the turn ends with a look at when the next one is due
        if self._syncs and self.config.others and now_s() - self._began_s > self.config.election_ms_max / 1000:
            self._replica.hang()
            self._notify(self._replica.leadership())
            self._changed.set()
        self._look_again()

    @property
    def _syncs(self) -> bool:
        return self._syncing is not None and not self._syncing.done()

    def _look_again(self) -> None:
        """When time alone may have given the replica something to do: at rest it sleeps until then.

        To ask it whether it rests costs a good part of a turn. Where one follows close on another, the next tick asks.
        """
        loop, period_s = asyncio.get_running_loop(), self.config.append_period_ms / 1000 / _TICKS_PER_PERIOD
        if self._replica is not None and self._replica.questions.confirms.begins_soon:
            period_s = APART_S
        time_s, for_s = loop.time(), period_s
        if self._timer is not None:
            if time_s < self._looked_s + _LOOK_S and self._timer.when() <= time_s + period_s:
                return
            self._timer.cancel()
        if self._replica is None:
            return
        self._rests = False
        if time_s >= self._looked_s + _LOOK_S:
            self._looked_s = time_s
            rests_s = self._replica.rests_s if self._replica.idle and not self._syncs else 0.0
            self._rests = rests_s > 0
            for_s = rests_s + _TIMER_S if self._rests else period_s
        self._timer = loop.call_later(for_s, self._tick)

    def _wake(self) -> None:
        self._wanted, self._rests = True, False
        if not self._scheduled and self._replica is not None:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._begin)

    def _begin(self) -> None:
        self._wanted = False
        self._began_s = now_s()
        if self._replica is not None:
            self._do(self._replica.begin)
        if self._replica is not None and self._replica.must_sync:
            # The loop goes on meanwhile: followers get the entries, and commands gather that share the next sync.
            self._slow_disk.begin(self._replica.journal.last_index, self._began_s)
            self._syncing = self._thread.start(self._replica.sync)
            self._syncing.add_done_callback(self._synced)
            self._look_again()
        else:
            asyncio.get_running_loop().call_soon(self._finish)  # whose command was applied goes first

    def _synced(self, done: "asyncio.Future[None]") -> None:
        self._do(done.result)
        quicker = self._slow_disk.end(now_s())
        if quicker is not None and self._leadership.is_leader and (not self._giving_way or self._giving_way.done()):
            log.warning(
                "disk_is_slow", to=quicker, means="this replica hands over, since every commit waits for its disk"
            )
            self._giving_way = asyncio.create_task(self._give_way(quicker))
        self._finish()

    def _finish(self) -> None:
        self._scheduled = False
        replica = self._replica
        if replica is None:
            return
        self._do(replica.finish)
        if self._replica is None:
            return  # that was its end
        self._metrics.turned(now_s() - self._began_s)
        self._notify(replica.leadership())
        self._changed.set()
        if self._wanted or replica.busy:
            self._wake()
        self._look_again()

    def _do(self, part: Callable[[], T]) -> T | None:
        """A part of a turn. Whatever it raises is fatal: memory and disk may disagree from then on."""
        try:
            return part()
        except (Moved, OtherHistory) as error:
            self._end(str(error))
            return None
        except (FileNotFoundError, PermissionError) as error:
            self._end(f"{error}: its data_dir was deleted, moved or unmounted, or the rights there were changed")
            return None
        except Exception as error:
            meaning = "the disk failed" if isinstance(error, OSError) else "an invariant is broken"
            if isinstance(error, NewerFormat):
                meaning = "this release is older than what the cluster speaks, install the newer one here"
            log.exception("raft_turn_failed")
            self._end(f"{meaning}: {error!r}")
            return None

    def _end(self, reason: str) -> None:
        """Say nothing any more, not even that this replica leads."""
        self._replica = None
        self._leadership = Leadership(self._leadership.term, None, False)
        self._fatal(f"{reason}; ending the process so that nothing unproven leaves it")

    def _notify(self, leadership: Leadership) -> None:
        if leadership != self._leadership:
            self._leadership = leadership
            log.debug("leadership_changed", **leadership._asdict())
            for callback in self._callbacks:
                callback(leadership)

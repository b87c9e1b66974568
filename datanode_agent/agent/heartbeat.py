"""Beats to every metasrv replica, over plain streams, from an event loop that does nothing else.

Each replica has a stream of its own, so one that is dead, hung or slow delays nobody. Nothing is kept for a replica
that is away: its next stream begins with the newest beat. In the program it is the loop of a thread (HeartbeatThread).
The program's own loop is never waited for; it reads the lease as one number, and is woken for what it has to act on.
"""

import asyncio
import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeVar

import structlog
import uvloop

from datanode_agent.agent.beating import Beating, Enrolled, HeartbeatResult, Lease, Now
from groundwork.client.replica_calls import are_enough
from groundwork.core.errors import MetasrvError
from groundwork.core.heartbeat import STREAMS, Heartbeat, LeaseRefusal
from groundwork.protos.metasrv.v1 import heartbeat_pb2
from groundwork.runtime.clock import boottime_ms, rest, wall_ms
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc import MESSAGE_BYTES_MAX
from groundwork.runtime.streams import Stream, connect

log = structlog.get_logger()
T = TypeVar("T")

BACKOFF_S_FIRST = 0.05
BACKOFF_S_MAX = 0.5
NUDGE_GAP_S = 0.02
UNANSWERED_MIN = 2  # beats; one may be on its way when the process is held up
_JOIN_S = 5.0


def _is_foreign(reply: heartbeat_pb2.BeatReply) -> bool:
    return reply.refusal == LeaseRefusal.FOREIGN_CLUSTER.value


class _Link:
    """The stream to one replica."""

    def __init__(
        self, address: str, tls: TlsConfig | None, beating: Beating,
        on_reply: Callable[[str, heartbeat_pb2.BeatReply], None],
    ) -> None:  # fmt: skip
        self._address, self._tls = address, tls
        self._beating = beating
        self._on_reply = on_reply
        self._stream: Stream | None = None
        self._backoff_s = BACKOFF_S_FIRST
        self._why = ""  # the replica hangs up
        self._told = ""  # what was last logged
        self.refusal = ""  # why it refuses this datanode; empty also while it is away
        self._is_away = False
        self.is_foreign = False  # another cluster answered, and nobody else since

    def send(self, beat: bytes) -> None:
        """Where there is a stream now."""
        if self._stream is not None:
            self._stream.send(beat)

    def hang_up(self, why: str) -> None:
        """Give the stream up for a new one."""
        if self._stream is not None:
            self._why = why
            self._stream.abort()

    async def keep_open(self) -> None:
        """Open the stream again and again."""
        while True:
            self._why = "the stream ended"
            try:
                await self._hold()
            except (OSError, MetasrvError) as error:
                self._why, self.refusal = str(error) or "no answer", ""
            if not self._is_away or self._told != self._why == self.refusal:  # a refusal may follow a restart
                self._is_away, self._told = True, self._why
                log.warning("replica_away", replica=self._address, why=self._why)
            await asyncio.sleep(self._backoff_s)
            self._backoff_s = min(2 * self._backoff_s, BACKOFF_S_MAX)

    async def _hold(self) -> None:
        """One stream, until it is over. Raises OSError and MetasrvError where there is none."""
        over = asyncio.Event()

        def heard(message: bytes | None) -> None:
            if message is None:
                over.set()
            else:
                self._heard(heartbeat_pb2.BeatReply.FromString(message))

        stream = await connect(self._address, self._tls, None, STREAMS, heard)
        stream.message_bytes_max = MESSAGE_BYTES_MAX
        self._stream = stream
        try:
            if self._beating.latest is not None:
                stream.send(self._beating.latest.SerializeToString())
            await over.wait()
        finally:
            self._stream = None
            stream.abort()

    def _heard(self, reply: heartbeat_pb2.BeatReply) -> None:
        self.refusal = reply.refused
        if reply.refused:
            self._why = reply.refused
            return
        self.is_foreign = _is_foreign(reply)
        if self.is_foreign:
            self.hang_up("another cluster answers there")  # only a new stream follows a name that was put right
        else:
            if self._is_away:
                log.info("replica_answers", replica=self._address)
            self._backoff_s, self._is_away = BACKOFF_S_FIRST, False
        self._on_reply(self._address, reply)


class Heartbeats:
    """All of the above, on the loop that calls start(). There `on_heard` is called for every answer."""

    def __init__(
        self, replicas: Sequence[str], tls: TlsConfig | None, cluster_id: str,
        on_heard: Callable[[HeartbeatResult], None], now_ms: Now = boottime_ms, wall: Now = wall_ms,
    ) -> None:  # fmt: skip
        self._beating = Beating(cluster_id, now_ms, wall)
        self._on_heard = on_heard
        self._wake, self._ends = asyncio.Event(), asyncio.Event()
        self._links = [_Link(address, tls, self._beating, self.answered) for address in replicas]
        self._task: asyncio.Task[None] | None = None
        self.beats_sent = 0
        self._unanswered = 0  # beats since any replica last answered
        self._has_hung_up = False  # since then

    def start(self) -> None:
        """Connect; nothing is sent before enrol()."""
        self._task = asyncio.get_running_loop().create_task(self.run(), name="beats")

    def enrol(self, incarnation: int, lease_ms: float, beat_ms: float, heartbeat: Callable[[], Heartbeat]) -> Lease:
        """Beat for a new incarnation from now on. Its lease, which nobody has granted yet.

        `heartbeat` is called whenever a beat leaves, in the program on another thread: it must only read plain numbers.
        """
        lease = self._beating.enrol(incarnation, lease_ms, beat_ms, heartbeat)
        self.nudge()
        return lease

    def nudge(self) -> None:
        """Beat now: there is something that metasrv should know at once, as a lane that was opened."""
        self._wake.set()

    def refusal(self) -> str:
        """Why a replica does not let this datanode in; "" where none has said so."""
        return max((link.refusal for link in self._links), default="")

    def pause(self) -> None:
        """Send nothing until the next enrol()."""
        self._beating.pause()

    def stop(self) -> None:
        """Hang up."""
        self.pause()
        self._ends.set()

    async def run(self) -> None:
        """Until stop(). Raises a group with what a defect raised."""
        async with asyncio.TaskGroup() as group:
            works = (self._beat_on(), *(link.keep_open() for link in self._links))
            tasks = [group.create_task(work) for work in works]
            await self._ends.wait()
            for task in tasks:
                task.cancel()

    async def _beat_on(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            enrolled, timer = self._beating.enrolled, None
            if enrolled is not None:
                self.beat(enrolled)
                timer = loop.call_later(rest(self._beating.every_s, loop.time()), self._wake.set)
            rested_s = loop.time() + NUDGE_GAP_S
            await self._wake.wait()
            if timer is not None:
                timer.cancel()
            if loop.time() < rested_s:
                await asyncio.sleep(rested_s - loop.time())
            self._wake.clear()

    def beat(self, enrolled: Enrolled) -> heartbeat_pb2.BeatRequest:
        """Send the next one to every replica."""
        request = self._beating.next_beat(enrolled)
        message = request.SerializeToString()
        for link in self._links:
            link.send(message)
        self.beats_sent += 1
        if request.unleased_ms and self._unanswered >= UNANSWERED_MIN and not self._has_hung_up:
            # Replicas that lost power ended no stream. Whoever leads after that must hear this node within a lease.
            self._has_hung_up = True
            for link in self._links:
                link.hang_up("the lease ran out, and no replica answered")
        self._unanswered += 1
        return request

    def answered(self, replica: str, reply: heartbeat_pb2.BeatReply) -> None:
        """An answer has come. That of another cluster counts only where the own one can have no majority."""
        if _is_foreign(reply) and not are_enough([link for link in self._links if link.is_foreign], self._links):
            return
        every_s, self._unanswered, self._has_hung_up = self._beating.every_s, 0, False
        heard = self._beating.answered(replica, reply)
        if self._beating.every_s < every_s:
            self._wake.set()  # a lease that has become shorter may not last until the next beat is due
        if heard is not None:
            self._on_heard(heard)


class HeartbeatThread(Heartbeats):
    """The same on a thread with a loop of its own: data work never makes a healthy datanode look dead.

    On the program's loop, `on_heard` is called for every answer, and `on_crash` when a defect ended the beats: the
    process must end then, for a datanode that no longer beats would be taken for dead while it lives.
    """

    def __init__(
        self, replicas: Sequence[str], tls: TlsConfig | None, cluster_id: str,
        program: asyncio.AbstractEventLoop, on_heard: Callable[[HeartbeatResult], None],
        on_crash: Callable[[BaseException], None],
    ) -> None:  # fmt: skip
        super().__init__(replicas, tls, cluster_id, partial(self._tell, on_heard))
        self._program = program
        self._on_crash = on_crash
        self._loop = uvloop.new_event_loop()
        self._thread = threading.Thread(target=self._live, name="beats", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def nudge(self) -> None:
        self._loop.call_soon_threadsafe(self._wake.set)

    def stop(self) -> None:
        """End the thread. Blocks for a moment: run it in a worker."""
        self.pause()
        if self._thread.is_alive():
            self._loop.call_soon_threadsafe(self._ends.set)
            self._thread.join(_JOIN_S)
        if not self._thread.is_alive():
            self._loop.close()

    def _live(self) -> None:
        try:
            self._loop.run_until_complete(self.run())
        except Exception as error:
            log.exception("beats_crashed")
            self._tell(self._on_crash, error)

    def _tell(self, callback: Callable[[T], None], what: T) -> None:
        try:
            self._program.call_soon_threadsafe(callback, what)
        except RuntimeError as error:  # the loop is closed: the process is leaving
            log.debug("loop_closed", why=str(error))

"""The streams between replicas: each dials every other and sends on what it dialled, over mutual TLS where configured.

A stream is in order and at most once; when it breaks, everything that waited for it is dropped. Both ends name
cluster, sender and addressee first, so that an address used again, or a replica of another cluster, is refused.
"""

import asyncio
from collections.abc import Callable, Sequence

import structlog

from groundwork.core.errors import BadInput, ForeignCluster, MetasrvError
from groundwork.protos.raft.v1 import raft_pb2 as pb
from groundwork.raft import codec
from groundwork.raft.config import RaftConfig
from groundwork.raft.history import History
from groundwork.raft.storage import ORIGIN, is_origin
from groundwork.runtime.certificates import why_refused
from groundwork.runtime.disk import exists
from groundwork.runtime.rpc import MESSAGE_BYTES_MAX
from groundwork.runtime.streams import Receive, Stream, connect

log = structlog.get_logger()
PURPOSE = "raft"
_FRAME_BYTES_MAX = 512 << 10  # of more than one message: none of them is heard until the last has arrived
_SHORT_BYTES_MAX, _KNOWN_MAX = 200, 32  # what is said again and again is neither written nor read anew
_ANSWER_S = 2.0
_REFUSED = (
    "the two stay apart. Unless the reason names a cure, compare `peers`, `cluster_id` and `generation` in their "
    "files, correct the wrong one, and restart its process"
)
Event = Callable[[str], None]
Heard = Callable[[str, Sequence[pb.Message]], None]


class Network:
    """One replica's streams, in both directions. Calls back on the loop."""

    def __init__(
        self, config: RaftConfig, linked: Event, unlinked: Event, heard: Heard, defect: Callable[[str], None]
    ) -> None:
        self._config = config
        self._defect = defect
        self._linked, self._unlinked, self._heard = linked, unlinked, heard
        self._tasks: list[asyncio.Task[None]] = []
        self._dialled: dict[str, Stream] = {}
        self._incoming: dict[str, Stream] = {}
        self._said: dict[str, tuple[Sequence[pb.Message], bytes]] = {}  # by peer: the last, if it is short
        self._refusals = dict.fromkeys(config.others, "")  # by peer: why it refused the last connection
        self._running = False
        self._origin = ""  # a replica that was filled by the others has none
        self._history: History | None = None

    def start(self, history: History | None = None) -> None:
        """Dial the other replicas, and go on dialling."""
        self._running, self._history = True, history
        if exists(path := self._config.data_dir / ORIGIN):
            origin = path.read_text(errors="replace")
            self._origin = origin if is_origin(origin, self._config.peers) else ""  # a damaged one keeps nobody out
        for peer in self._config.others:
            task = asyncio.create_task(self._dial(peer), name=f"raft-{peer}")
            task.add_done_callback(self._ended)
            self._tasks.append(task)

    async def stop(self) -> None:
        self._running = False
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks.clear()
        for stream in self._incoming.values():
            stream.abort()

    def _ended(self, task: "asyncio.Task[None]") -> None:
        """A replica that has stopped dialling a peer for good would be deaf to elections, and nobody would know."""
        error = None if task.cancelled() else task.exception()
        if self._running and error is not None:
            log.error("raft_dialling_failed", exc_info=error)
            self._defect(f"{task.get_name()} ended: {error!r}")

    # ---------------------------------------------------------------- what this replica says

    def send(self, peer: str, messages: list[pb.Message]) -> None:
        """Queue for one peer; nothing is kept for a peer without a stream."""
        stream = self._dialled.get(peer)
        if stream is None:
            return
        said, whole = self._said.get(peer, ((), b""))
        if said is not messages:
            whole = self._frame(peer, messages)
            self._said[peer] = (messages, whole) if len(whole) <= _SHORT_BYTES_MAX else ((), b"")
        if len(whole) <= _FRAME_BYTES_MAX or len(messages) == 1:
            stream.send(whole)
        else:
            for message in messages:
                stream.send(self._frame(peer, [message]))
        if stream.waiting_bytes > self._config.limits.peer_queue_bytes_max:
            log.warning("raft_stream_cut", peer=peer, reason="it takes too little: its queue is full")
            stream.abort()

    def why_all_refuse(self) -> str:
        """One of the reasons, where every other replica refuses this one; else empty."""
        return min(self._refusals.values(), default="")

    def backlog(self, peer: str) -> int:
        """The bytes that wait for a peer."""
        stream = self._dialled.get(peer)
        return 0 if stream is None else stream.waiting_bytes

    def _frame(self, peer: str, messages: list[pb.Message]) -> bytes:
        return codec.frame(self._config.cluster_id, self._config.node_id, peer, messages).SerializeToString()

    async def _dial(self, peer: str) -> None:
        address, tls, reported = self._config.peers[peer], self._config.tls, ""
        while self._running:
            refused = ""
            try:
                await self._stream(peer, address)
            except OSError as error:
                log.debug("raft_peer_away", peer=peer, address=address, reason=str(error) or "no answer")
                if tls is not None and isinstance(error, ConnectionResetError):  # who refuses a certificate hangs up
                    refused = why_refused(tls)
            except MetasrvError as error:
                refused = str(error)
            else:
                reported = ""  # the next certificate ends with the same words
            self._refusals[peer] = refused
            if refused and refused != reported:
                reported = refused
                log.warning("raft_peer_refused", peer=peer, address=address, reason=refused, means=_REFUSED)
            await asyncio.sleep(self._config.append_period_ms / 1000)

    async def _stream(self, peer: str, address: str) -> None:
        """Until it is over. Raises OSError, BadInput, ForeignCluster, PermissionDenied."""
        answers = asyncio.Queue[bytes | None]()
        stream = await connect(address, self._config.tls, peer, PURPOSE, answers.put_nowait)
        try:
            hello = pb.Hello(origin=self._origin, history=self._history.name if self._history else b"")
            stream.send(self._frame(peer, [pb.Message(hello=hello)]))
            async with asyncio.timeout(_ANSWER_S):
                answer = await answers.get()
            if answer is None:
                raise ConnectionResetError("it has not started, or is stopping")
            self._check_answer(answer, peer)
            self._dialled[peer], self._refusals[peer] = stream, ""
            self._linked(peer)
            while (answer := await answers.get()) is not None:
                self._check_answer(answer, peer)
        finally:
            stream.abort()
            if self._dialled.pop(peer, None) is not None:
                log.info("raft_stream_ended", peer=peer)
                self._unlinked(peer)

    def _check_answer(self, answer: bytes, peer: str) -> None:
        frame = codec.read_frame(answer)
        for message in frame.messages:
            if message.hello.refused:
                raise BadInput("peers", f"{peer} refuses this replica: {message.hello.refused}")
        codec.check_frame(frame, self._config.cluster_id, peer, self._config.node_id)

    # ---------------------------------------------------------------- what others say

    def accept(self, stream: Stream) -> Receive:
        """Take one peer's stream. A newer stream of the same peer ends the older one."""
        peer: str | None = None
        known: dict[bytes, Sequence[pb.Message]] = {}  # what it said lately, if it was short

        def receive(body: bytes | None) -> None:
            nonlocal peer
            if body is None:
                if peer is not None and self._incoming.get(peer) is stream:
                    del self._incoming[peer]
                return
            if not self._running:
                stream.abort()
                return
            if peer is not None and body in known:
                self._heard(peer, known[body])
                return
            try:
                frame = codec.read_frame(body)
                codec.check_frame(frame, self._config.cluster_id, peer, self._config.node_id)
                if peer is None:
                    self._check_origin(frame)
                    peer = self._admit(frame, stream)
                else:
                    messages = frame.messages
                    if len(body) <= _SHORT_BYTES_MAX:
                        if len(known) == _KNOWN_MAX:
                            known.clear()
                        known[body] = messages
                    self._heard(peer, messages)
            except (BadInput, ForeignCluster) as error:
                stream.send(self._frame(peer or "", [pb.Message(hello=pb.Hello(refused=str(error)))]))
                stream.close()

        return receive

    def _check_origin(self, first: pb.Frame) -> None:
        theirs = first.messages[0].hello.origin if first.messages else ""
        if theirs and self._origin and theirs != self._origin:
            raise ForeignCluster(
                f"`begin-again` was typed on two hosts, or twice: {first.from_id} began with the state of {theirs}, "
                f"and {self._config.node_id} with that of {self._origin}. Keep the state that has more rows. "
                "Move the other data_dir aside, and start it with the folder that the kept host made for it"
            )

    def _admit(self, first: pb.Frame, stream: Stream) -> str:
        peer = first.from_id
        if peer not in self._config.others:
            raise BadInput("from_id", f"{peer!r} is not one of the other replicas: {', '.join(self._config.others)}")
        if stream.names is not None and peer not in stream.names:
            raise BadInput("from_id", f"the certificate is for {', '.join(sorted(stream.names))}, not {peer}")
        if self._history is not None and first.messages:
            self._history.meet(peer, first.messages[0].hello.history)
        older = self._incoming.get(peer)
        if older is not None:
            older.abort()
        self._incoming[peer] = stream
        stream.message_bytes_max = MESSAGE_BYTES_MAX
        stream.send(self._frame(peer, [pb.Message(hello=pb.Hello())]))
        return peer

"""Who was refused what stays on all replicas, in the record of what operators did.

Anybody with a certificate can be refused as often as he likes. So of many within a minute or a week only the first are
kept; the log of the replica that was asked has them all.
"""

import asyncio
import hashlib
from collections import deque
from itertools import count

import msgspec
import structlog

from groundwork.core.errors import MetasrvError, NotLeader, Unknown
from groundwork.protos.metasrv.v1 import admin_pb2, types_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from metasrv.api.parts import Parts
from metasrv.core.acts import arguments_kept, has_room
from metasrv.core.commands import NoteRefusalRequest, cut

log = structlog.get_logger()
A_MINUTE_MAX = 20
NAME_CHARS_MAX = 100
TRIES, AGAIN_MS = 15, 1_000  # so long a refusal waits for a leader


class Refusals:
    """See the module docstring."""

    def __init__(self, parts: Parts) -> None:
        self._clock, self._proposer, self._forwarder = parts.clock, parts.proposer, parts.forwarder
        self._machine = parts.machine
        self._sender = types_pb2.Sender(cluster_id=parts.config.cluster_id, node_id=parts.config.node_id)
        self._minute, self._noted = -1, 0
        self._last: deque[str] = deque(maxlen=A_MINUTE_MAX)
        self._tasks: set[asyncio.Task[None]] = set()

    def note(self, request: admin_pb2.OperateRequest, who: str, error: MetasrvError, plan: str = "") -> None:
        """Whoever is refused does not wait for it. A request that came by several replicas counts once."""
        mark = hashlib.sha256(msgspec.json.encode((who, request.request_id, request.name, request.body))).hexdigest()
        if request.request_id and mark in self._last:
            return
        self._last.append(mark)
        why = f"{error}. The plan was: {plan}" if plan else str(error)
        refused = NoteRefusalRequest(request.name[:NAME_CHARS_MAX], arguments_kept(request.body), cut(why))
        log.info("operation_refused", name=refused.name, who=who, arguments=refused.body, reason=refused.why)
        minute = int(self._clock.now_ms()) // 60_000
        self._minute, self._noted = minute, self._noted + 1 if minute == self._minute else 1
        if self._noted > A_MINUTE_MAX or not has_room(self._machine.state.acts, self._clock.wall_ms()):
            return
        task = asyncio.create_task(self._note(refused, who, mark if request.request_id else ""), name="note-refusal")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _note(self, refused: NoteRefusalRequest, who: str, mark: str) -> None:
        async def here(_: admin_pb2.OperateRequest) -> admin_pb2.PlanReply:
            await self._proposer.commit(msgspec.structs.replace(refused.command(), who=who, request_id=mark))
            return admin_pb2.PlanReply(committed=True)

        body = msgspec.json.encode(refused).decode()
        request = admin_pb2.OperateRequest(
            sender=self._sender, name="note-refusal", body=body, who=who, request_id=mark
        )
        for tried in count(1):
            try:
                await self._forwarder.run(request, None, here, lambda c: AdminStub(c).Operate)
            except MetasrvError as error:
                if tried < TRIES and isinstance(error, NotLeader | Unknown):
                    await self._clock.sleep(AGAIN_MS)
                    continue
                why = str(error)
                log.warning("refusal_not_noted", name=refused.name, who=who, reason=why, means="only logs have it")
            return

    async def stop(self) -> None:
        """Give up those that are not noted yet. The log has them."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

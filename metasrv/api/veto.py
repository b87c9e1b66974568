"""Who is asked before an operator changes something, such as a calendar of days without changes, and may refuse it."""

import asyncio
from pathlib import Path
from urllib.parse import quote

import msgspec

from groundwork.core.errors import Refused
from groundwork.core.ports import Clock
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.runtime.outcomes import outcome_of, outcome_seen
from groundwork.runtime.webhooks import Receiver
from groundwork.runtime.workers import ThreadWorkers
from metasrv.config import VetoConfig

THREADS = 32


class Veto:
    """See the module docstring. Raises BadInput for a setting that cannot be used."""

    def __init__(self, config: VetoConfig, clock: Clock) -> None:
        self._within_ms, self._clock = config.within_ms, clock
        self._receiver = Receiver(config.url, Path(config.secret_file), config.within_ms / 1000)
        # Their own, and nobody waits for them at the end: a name that is not found can hold one for half a minute.
        self._workers = ThreadWorkers("veto", THREADS)
        self._asking: dict[bytes, asyncio.Task[None]] = {}

    async def ask(self, request: admin_pb2.OperateRequest, plan: str) -> None:
        """Return when the change may be made. Raises Refused with what was said, or that nobody answered in time.

        A caller who waits sends the same change by another replica, too. It is asked about once, and has one answer.
        """
        change = request.SerializeToString()
        if change not in self._asking:
            self._asking[change] = asyncio.create_task(self._ask(request, plan))
            self._asking[change].add_done_callback(lambda _: self._asking.pop(change))
            self._asking[change].add_done_callback(outcome_seen)
        await outcome_of(self._asking[change])

    async def _ask(self, request: admin_pb2.OperateRequest, plan: str) -> None:
        now_ms = self._clock.wall_ms()
        data = {"who": request.who, "arguments": msgspec.Raw(request.body.encode()), "plan": plan}
        body = msgspec.json.encode({"type": request.name, "timestamp": now_ms, "data": data})
        try:
            async with asyncio.timeout(self._within_ms / 1000):
                status, said = await self._workers.run(
                    lambda: self._receiver.tell(f"veto-{quote(request.request_id)}", now_ms // 1000, body)
                )
        except TimeoutError:
            status, said = 0, f"no answer within {self._within_ms} ms"
        if not 200 <= status < 300:
            raise Refused(
                "vetoed", f"{self._receiver.host} refuses this change: {said or status}. It is [veto] in metasrv.toml"
            )

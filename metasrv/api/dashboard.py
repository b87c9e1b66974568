"""The dashboard: a few files of this package, and one summary for all browsers.

It reads, and changes nothing: whoever acts opens the same page by `metactl dashboard`. The summary for all of them
is made at most once a second, however many look, and names what `/v1/cluster` and `/v1/events` name: whoever reaches
this port may see it, so the port stays on loopback.
"""

import asyncio
from collections.abc import Mapping
from functools import cache
from importlib import resources

import msgspec
import structlog

from groundwork.core.errors import BadInput, MetasrvError
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.runtime.certificates import shown_ends_s
from metasrv.api.parts import Parts
from metasrv.api.status import PLAN_TIMEOUT_S, StatusFace
from metasrv.core.overview import overview
from metasrv.core.sites import AWAY
from metasrv.core.spread import Spread

log = structlog.get_logger()
TYPES = {"html": "text/html; charset=utf-8", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}
FILES = ("index.html", "style.css", "main.js", "draw.js", "act.js", "icon.svg")
# Nothing but these files runs or is loaded, and no other page can hold this one in a frame.
HEADERS = {
    "content-security-policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
    "cache-control": "no-cache",
}
FRESH_MS = 1_000
NODE_MS = 5  # a datanode costs some 50 microseconds: with many it is made less often, for a hundredth of the time
ENDS_MS, ENDS_AGAIN_MS = 300_000, 2_000  # until certificates are looked at again; where somebody did not answer
LEADER_S = PLAN_TIMEOUT_S + 1.0  # it asks the other replicas itself, and may wait that long for one that is away


@cache
def page(name: str) -> bytes:
    """One of FILES."""
    return resources.files("metasrv").joinpath("dashboard", name).read_bytes()


class Summary:
    """See the module docstring."""

    def __init__(self, parts: Parts, status: StatusFace) -> None:
        self._clock, self._machine, self._me = parts.clock, parts.machine, parts.config.node_id
        self._tls = parts.config.tls
        self._status, self._spread, self._making = status, Spread(), asyncio.Lock()
        self._made, self._made_ms, self._until_ms = b"", 0.0, float("-inf")
        self._ends_s: Mapping[str, float | str] = {}
        self._ends: asyncio.Task[None] | None = None
        self._ends_until_ms = float("-inf")

    async def latest(self) -> tuple[bytes, int]:
        """As JSON, and how many milliseconds ago it was true."""
        async with self._making:
            if self._clock.now_ms() >= self._until_ms:
                self._made = await self.make()
                self._until_ms = self._made_ms + max(FRESH_MS, NODE_MS * len(self._machine.state.nodes))
            return self._made, int(self._clock.now_ms() - self._made_ms)

    async def make(self) -> bytes:
        """It anew."""
        for _ in self._spread.count(self._machine):
            await self._clock.sleep(0)
        (status, as_leader), stores = await asyncio.gather(self._look(), self._status.stores())
        self._made_ms = self._clock.now_ms()
        self._look_at_certificates(status)
        seen = overview(
            status, self._machine.state, self._spread, self._me, as_leader, self._clock.wall_ms(), stores,
            self._ends_s,
        )  # fmt: skip
        return msgspec.json.encode(seen)

    def _look_at_certificates(self, status: admin_pb2.StatusReply) -> None:
        """Those of datanodes and stores, which do not say it themselves. Nobody waits for it: a later page has it."""
        now_ms, tls = self._clock.now_ms(), self._tls
        if tls is None or now_ms < self._ends_until_ms or (self._ends is not None and not self._ends.done()):
            return
        addresses = {node.node_id: node.address for node in status.nodes if node.status not in AWAY}
        addresses |= {f"the store {at}": at for at in status.stores}

        async def look() -> None:
            self._ends_until_ms = now_ms + ENDS_MS
            try:
                self._ends_s = await shown_ends_s(addresses, tls)
            except BadInput as error:
                log.warning("certificates_not_seen", reason=str(error), means="the dashboard tells of none that end")
            if sum(not isinstance(shown, str) for shown in self._ends_s.values()) < len(addresses):
                self._ends_until_ms = self._clock.now_ms() + ENDS_AGAIN_MS

        self._ends = asyncio.create_task(look(), name="certificates")

    async def _look(self) -> tuple[admin_pb2.StatusReply, bool]:
        """As the leader sees it where that answers soon, else as this replica does alone."""
        try:
            async with asyncio.timeout(LEADER_S):
                return await self._status.of_leader(admin_pb2.StatusRequest(), None), True
        except (MetasrvError, TimeoutError):
            reply = await self._status.of_replica()
            reply.leader_id = ""  # who does not answer does not lead
            return reply, False

"""What all ways of writing over HTTP share: a deadline, a bounded body, an answer that says whether to send it again.

Telegraf, Prometheus and the client libraries drop what is answered with 4xx and send again what gets 503. So 503 is
for all that may be written later, and 4xx for what never can. (413 makes some of them send smaller bodies.)
"""

import functools
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import structlog
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from groundwork.core.errors import BadInput, ConsensusError, ForeignCluster, MetasrvError, Refused
from groundwork.core.ports import Clock, Workers
from groundwork.runtime.http import has_left
from metasrv_frontend.bodies import Bodies, TooLarge, TooSlow, UnknownEncoding
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.budget import Overloaded
from metasrv_frontend.core.refusals import Refusals, TooCostly
from metasrv_frontend.ingest import Ingest, Intake, NotWritten
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.protocols.databases import database_of
from metasrv_frontend.protocols.deadlines import deadline_of
from metasrv_frontend.traces import Traces, step

log = structlog.get_logger()
RETRY_AFTER_S = "1"
PATIENCE_MS = 1_000  # after a write that took longer, it is looked whether its client still waits
PASSING = ("busy", "closed", "no_node", "permission_denied")  # refusals of metasrv that say nothing against the rows


class Outcome(NamedTuple):
    """What became of a request, for its protocol to say."""

    status: int
    code: str  # a word for programs
    body: bytes
    rows: int  # that were written
    refusals: Refusals
    error: MetasrvError | None  # where nothing, or not all that could be, was written


Write = Callable[[bytes, Intake], Awaitable[int]]
Answer = Callable[[Outcome], Response]


class Receiver:
    """See the module docstring."""

    def __init__(
        self, config: FrontendConfig, ingest: Ingest, clock: Clock, workers: Workers, metrics: Metrics, traces: Traces
    ) -> None:
        self._config = config
        self._ingest = ingest
        self._clock = clock
        self._bodies = Bodies(workers)
        self._metrics = metrics
        self._traces = traces
        metrics.in_flight_bytes.set_function(lambda: float(ingest.memory.held))

    async def read(self, request: Request, bytes_max: int, until_ms: float) -> bytes:
        """The small body of a question. Raises as Bodies.read does."""
        with self._ingest.memory.share() as share:
            return await self._bodies.read(request, bytes_max, share, until_ms - self._clock.now_ms())

    async def receive(self, request: Request, refusals: Refusals, write: Write, answer: Answer) -> Response:
        """Read the body, write it, answer."""
        with self._traces.write(request.headers.get("traceparent", "")):
            return await self._receive(request, refusals, write, answer)

    async def _outcome(self, request: Request, refusals: Refusals, write: Write, start_ms: float) -> Outcome:
        """Read the body and write it. Raises ClientDisconnect."""
        body = b""
        try:
            until_ms = start_ms + deadline_of(request, self._config.deadline_ms, self._config.deadline_ms_max)
            with self._ingest.memory.share() as share:
                within_ms = until_ms - self._clock.now_ms()
                with step("receive"):
                    body = await self._bodies.read(request, self._config.request_bytes_max, share, within_ms)
                database = database_of(request, writes=True)
                rows = await write(body, Intake(len(body), until_ms, share, refusals, database))
        except MetasrvError as error:
            return Outcome(*_status(error), body, 0, refusals, error)
        self._metrics.write_seconds.observe((self._clock.now_ms() - start_ms) / 1000)
        return Outcome(*((400, "invalid") if refusals.count else (204, "")), body, rows, refusals, None)

    async def _receive(self, request: Request, refusals: Refusals, write: Write, answer: Answer) -> Response:
        start_ms = self._clock.now_ms()
        try:
            outcome = await self._outcome(request, refusals, write, start_ms)
        except ClientDisconnect:
            self._metrics.requests.labels("write", "499").inc()
            return Response(status_code=499)
        size = len(outcome.body) if refusals.count else 0
        response = await self._ingest.worked(size, functools.partial(answer, outcome))
        if outcome.status == 503:
            log.warning("write_not_done", reason=str(outcome.error))
            response.headers["Retry-After"] = RETRY_AFTER_S
        if isinstance(outcome.error, TooSlow):
            response.headers["Connection"] = "close"  # the rest of the body may come, or never
        del outcome  # else its error and this frame may keep each other, and the body, until garbage is collected
        gave_up = self._clock.now_ms() - start_ms > PATIENCE_MS and has_left(request.scope)
        self._metrics.requests.labels("write", "499" if gave_up else str(response.status_code)).inc()
        return response


def _status(error: MetasrvError) -> tuple[int, str]:
    match error:
        case TooLarge() | TooCostly():
            return 413, "request too large"
        case UnknownEncoding():
            return 415, "unsupported media type"
        case BadInput():
            return 400, "invalid"
        case Refused():
            return (503, "unavailable") if error.kind in PASSING else (400, "conflict")
        case NotWritten() | TooSlow() | Overloaded() | ConsensusError() | ForeignCluster():
            return 503, "unavailable"
        case _:
            return 500, "internal error"

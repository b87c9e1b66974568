"""HTTP: SQL in a form field or the query string, answers as JSON or as an Arrow stream."""

import asyncio
import functools
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing, contextmanager

import msgspec
import pyarrow as pa
import structlog
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route
from starlette.types import Receive, Scope, Send

from groundwork.client.catalog import IN_STEPS
from groundwork.client.replica_calls import MAY_BE_DONE
from groundwork.core.arrow import END_OF_STREAM
from groundwork.core.errors import BadInput, ConsensusError, ForeignCluster, MetasrvError, Refused
from groundwork.core.ports import Clock, Workers
from metasrv_frontend.bodies import Bodies, TooLarge, TooSlow, UnknownEncoding
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.budget import Overloaded, TooMuchData
from metasrv_frontend.core.flight_texts import change_something
from metasrv_frontend.core.forms import fields_of
from metasrv_frontend.core.results import Code, QueryFailed, as_file, check_rows, failure, records, success
from metasrv_frontend.core.session import Session, database_named, zone_of
from metasrv_frontend.core.sql.errors import BadValue, NoColumn, SqlSyntax, Unsupported
from metasrv_frontend.core.sql.text import PLANNED, READS, SQL_BYTES_MAX, Statement
from metasrv_frontend.core.users import NotAllowed
from metasrv_frontend.flow import Flow
from metasrv_frontend.ingest import NotWritten
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.places import Busy
from metasrv_frontend.protocols.databases import meant_as_database
from metasrv_frontend.protocols.deadlines import deadline_of, left
from metasrv_frontend.query import IN_PART, Queries
from metasrv_frontend.regions.owners import RegionUnreachable
from metasrv_frontend.selects import Affected, Asker, Gone, Output, Result, as_arrow

log = structlog.get_logger()
HAVE_RUN = "have run, and what they changed stays: send none of them again, except USE and SET"
# Forms of the last statement's rows alone. Any other is JSON, with what each statement came to.
FILES = {
    "arrow": "application/vnd.apache.arrow.stream",
    "csv": "text/csv; charset=utf-8",
    "parquet": "application/vnd.apache.parquet",
}
OUTPUT_BYTES = 500  # of an output beside its rows, about
FORMATS = ("greptimedb_v1", "json", *FILES)


class SqlApi:
    """/v1/sql."""

    def __init__(
        self, config: FrontendConfig, queries: Queries, clock: Clock, workers: Workers, metrics: Metrics
    ) -> None:
        self._config = config
        self._queries = queries
        self._clock = clock
        self._bodies = Bodies(workers)
        self._metrics = metrics

    def routes(self) -> list[Route]:
        """The one path."""
        return [Route("/v1/sql", self.sql, methods=["GET", "POST"])]

    async def sql(self, request: Request) -> Response:
        """Run the statements of one request, in order; the first that fails ends it."""
        start_ms = self._clock.now_ms()
        try:
            until_ms = start_ms + deadline_of(request, self._config.deadline_ms, self._config.deadline_ms_max)
            asked = await self._parameters(request, until_ms)
            read = await self._queries.read(asked["sql"])
            if request.method != "POST":
                _check_reads(read)
            outputs = await self._run_all(request, read, asked, until_ms)
            if isinstance(outputs, Flow):
                return _Flowing(outputs, functools.partial(self._count, start_ms))
            took_ms = self._clock.now_ms() - start_ms
            form = asked.get("format", "json")
            shape = functools.partial(_answer, form, outputs, took_ms, self._config.query_rows_max)
            with telling_what_ran(read, read):
                response = await self._queries.beside(sum(map(_size, outputs)), shape)
        except (ClientDisconnect, Gone):
            response = Response(status_code=499)
        except MetasrvError as error:
            response = _refusal(error, self._clock.now_ms() - start_ms)
        self._count(start_ms, response.status_code)
        return response

    def _count(self, start_ms: float, status: int) -> None:
        self._metrics.requests.labels("sql", str(status)).inc()
        self._metrics.query_seconds.observe((self._clock.now_ms() - start_ms) / 1000)

    async def _run_all(
        self, request: Request, read: list[Statement], asked: dict[str, str], until_ms: float
    ) -> list[Output] | Flow:
        """What each statement came to: together no more than one query may hold. Or the rows of the last as they come.

        A client of HTTP 1.0 could not tell half of these from all, so it gets the whole at once.
        """
        named = asked.get("db") or request.headers.get("x-greptime-db-name", "")
        if not named and change_something(read) and (meant := meant_as_database(asked)):
            raise BadInput(min(meant), "it names no database here, so the change would be one of public: write db=NAME")
        if read[-1].verb == "USE":  # the next request would change a table of another database
            raise BadInput("sql", "USE holds only for the statements behind it in the same request: write db=NAME")
        database = database_named(named)
        session = Session(database, zone_of(request.headers.get("x-greptime-timezone", "")))
        gone = asyncio.create_task(left(request))  # which ends with the answer
        strong, arrow = asked.get("consistency") == "strong", asked.get("format") in FILES
        asker = Asker(session, strong, arrow, until_ms, gone, request.state.user)
        flows = asked.get("format") == "arrow" and request.scope["http_version"] != "1.0" and read[-1].verb in PLANNED
        done: list[Statement] = []
        with telling_what_ran(read, done):
            outputs = await self._run_each(read[:-1] if flows else read, asker, done)
            return await self._queries.flow(read[-1], asker) if flows else outputs

    async def _run_each(self, read: list[Statement], asker: Asker, done: list[Statement]) -> list[Output]:
        outputs: list[Output] = []
        size = 0
        for statement in read:
            output = await self._queries.execute(statement, asker)
            done.append(statement)
            if asker.arrow:  # which answers the last one only
                outputs = [output]
                continue
            outputs.append(output)
            size += _size(output)
            if size > self._config.query_bytes_max:
                raise TooMuchData(
                    f"the answers of these statements are together bigger than {self._config.query_bytes_max} bytes "
                    "(query_bytes_max): add a LIMIT, or send them one by one"
                )
        return outputs

    async def _parameters(self, request: Request, until_ms: float) -> dict[str, str]:
        query, body = request.scope["query_string"], b""
        if request.method == "POST":
            with self._queries.memory.share() as share:
                within_ms = until_ms - self._clock.now_ms()
                body = await self._bodies.read(request, 3 * SQL_BYTES_MAX, share, within_ms)
            kind = request.headers.get("content-type", "application/x-www-form-urlencoded").split(";")[0].strip()
            if body and kind != "application/x-www-form-urlencoded":
                raise BadInput("content-type", f"{kind!r}: send application/x-www-form-urlencoded with a field sql")
        asked = await self._queries.beside(len(body), functools.partial(fields_of, query, body))
        if not asked.get("sql", "").strip():
            raise BadInput("sql", "send a statement as form field or query parameter sql")
        if asked.get("format", "json") not in FORMATS:
            raise BadInput("format", f"{asked['format']!r} is not one of {', '.join(FORMATS)}")
        if asked.get("consistency", "lease") not in ("lease", "strong"):
            raise BadInput("consistency", f"{asked['consistency']!r} is not lease or strong")
        return asked


class _Flowing(StreamingResponse):
    """An Arrow stream at the pace of its client. Where it cannot go on the connection breaks: half is no answer."""

    def __init__(self, flow: Flow, ended: Callable[[int], None]) -> None:
        super().__init__(_with_end(flow), media_type=FILES["arrow"])
        self._flow = flow
        self._ended = ended

    async def __call__(self, _scope: Scope, _receive: Receive, send: Send) -> None:
        """Send it. uvicorn closes the connection of an answer that was begun and not completed."""
        status = 200
        with closing(self._flow):
            try:
                await self.stream_response(send)
            except Gone:
                status = 499
            except MetasrvError as error:
                status, _ = _status(error)
                log.warning("answer_broken_off", reason=str(error))
        self._ended(status)


@contextmanager
def telling_what_ran(read: list[Statement], done: list[Statement]) -> Iterator[None]:
    """An error behind a change says which statements have run."""
    try:
        yield
    except MetasrvError as error:
        if any(statement.verb not in READS for statement in done):
            before = f"That was statement {len(done) + 1:,} of {len(read):,}. Those before it"
            error.args = (f"{error}. {before if len(done) < len(read) else 'All statements'} {HAVE_RUN}",)
        raise


async def _with_end(flow: Flow) -> AsyncIterator[bytes]:
    async for piece in flow:
        yield piece
    yield END_OF_STREAM


def _check_reads(read: list[Statement]) -> None:
    """Raise Unsupported for a statement that may change something: links, pictures and caches of browsers send GET."""
    for statement in read:
        if statement.verb not in READS:
            raise Unsupported(
                f"{statement.verb} with GET, which only reads (SELECT, SHOW, DESCRIBE): send it with POST"
            )


def _answer(form: str, outputs: list[Output], took_ms: float, rows_max: int) -> Response:
    if form in FILES:
        return Response(as_file(as_arrow(outputs[-1]), form), media_type=FILES[form])
    check_rows(sum(output.rows for output in outputs if isinstance(output, Result)), rows_max)
    headers = {"x-greptime-format": "greptimedb_v1", "x-greptime-execution-time": str(int(took_ms))}
    return Response(success([_shaped(o) for o in outputs], took_ms), headers=headers, media_type="application/json")


def _shaped(output: Output) -> msgspec.Raw | dict[str, int]:
    if isinstance(output, Affected):
        return {"affectedrows": output.rows}
    return msgspec.Raw(output.body if isinstance(output, Result) else records(output))


def _size(output: Output) -> int:
    """About how many bytes an output holds."""
    if isinstance(output, Result):
        return len(output.body)
    return OUTPUT_BYTES + (output.nbytes if isinstance(output, pa.Table) else 0)


def _refusal(error: MetasrvError, took_ms: float) -> Response:
    status, code = _status(error)
    headers = {"x-greptime-err-code": str(int(code)), "x-greptime-execution-time": str(int(took_ms))}
    if status == 408:
        headers["Connection"] = "close"  # the rest of the body may come, or never
    if status == 503 and not str(error).endswith((HAVE_RUN, IN_PART, IN_STEPS, MAY_BE_DONE)):
        headers["Retry-After"] = "1"
    if status >= 500:
        log.warning("statement_failed", status=status, reason=str(error))
    return Response(failure(code, str(error), took_ms), status, headers, media_type="application/json")


def counted_as(error: MetasrvError) -> str:
    """The status that SQL over HTTP would have. Other queries over HTTP are counted by it, too."""
    return str(_status(error)[0])


def counted_elsewhere(error: MetasrvError, status: str) -> str:
    """The status by which another protocol counts it: its own, unless that also stands for mistakes of clients."""
    if isinstance(error, Gone):
        return "499"
    return "503" if isinstance(error, Busy | Overloaded) else status


def code_of(error: MetasrvError) -> Code:
    """What kind of refusal it is, for clients of every protocol."""
    return _status(error)[1]


def _status(error: MetasrvError) -> tuple[int, Code]:
    match error:
        case NotAllowed():
            return 403, Code.PERMISSION_DENIED
        case TooLarge():
            return 413, Code.INVALID_ARGUMENTS
        case TooSlow():
            return 408, Code.INVALID_ARGUMENTS
        case UnknownEncoding():
            return 415, Code.INVALID_ARGUMENTS
        case Unsupported():
            return 400, Code.UNSUPPORTED
        case NoColumn():
            return 400, Code.TABLE_COLUMN_NOT_FOUND
        case BadValue():
            return 400, Code.INVALID_ARGUMENTS
        case SqlSyntax():
            return 400, Code.INVALID_SYNTAX
        case BadInput():
            return 400, Code.INVALID_ARGUMENTS
        case Busy() | Overloaded():
            return 503, Code.RESOURCES_EXHAUSTED
        case QueryFailed():
            return {Code.INTERNAL: 500, Code.STORAGE_UNAVAILABLE: 503}.get(error.code, 400), error.code
        case TooMuchData():
            return 400, Code.RESOURCES_EXHAUSTED
        case NotWritten() | RegionUnreachable() | ConsensusError() | ForeignCluster():
            return 503, Code.STORAGE_UNAVAILABLE
        case Refused(kind="busy" | "closed" | "no_node"):
            return 503, Code.STORAGE_UNAVAILABLE
        case Refused():
            return 400, Code.INVALID_ARGUMENTS
        case _:
            return 500, Code.INTERNAL

"""What a statement of a PostgreSQL connection came to, and its rows until they are asked for."""

import asyncio
from contextlib import ExitStack

import pyarrow as pa

from metasrv_frontend.core.budget import ByteBudget
from metasrv_frontend.core.postgres.rows import with_cast_titles
from metasrv_frontend.core.results import Code, QueryFailed
from metasrv_frontend.core.sql.statements import CopyIn, CopyOut
from metasrv_frontend.core.sql.text import Statement
from metasrv_frontend.flow import Flow
from metasrv_frontend.selects import Output, Result, as_arrow


class Outcome:
    """What a statement came to, given out in as many steps as the client likes; until then its bytes count as held."""

    def __init__(
        self,
        tag: str,
        table: bytes | pa.Table | None = None,
        hold: ExitStack | None = None,
        copy: CopyIn | CopyOut | None = None,
        flow: Flow | None = None,
    ) -> None:
        self._tag = tag
        self._hold = hold or ExitStack()
        self.copy = copy  # then its rows go as those of a COPY, or are still to come
        found = pa.ipc.open_stream(table) if isinstance(table, bytes) else table
        self._columns = pa.schema([]) if found is None else found.schema
        self.names: list[str] = self._columns.names
        self.schema = None if found is None or copy else found.schema  # None: the client is told of no columns
        self._batches = (
            iter(()) if found is None else iter(found.to_batches() if isinstance(found, pa.Table) else found)
        )
        self._flow = flow  # of rows behind those, which `hold` closes
        self._rest: pa.RecordBatch | None = None
        self._sent = 0
        self._timer: asyncio.TimerHandle | None = None
        self._expired_after_ms = 0

    def titled(self, query: Statement) -> "Outcome":
        """Give its columns the names that a client expects of this query."""
        columns = with_cast_titles(self._columns, query)
        self.names, self.schema = columns.names, None if self.schema is None else columns
        return self

    def rest(self, ms_max: int) -> None:
        """Let go of the rows unless more are asked for within this time. After that, next() raises QueryFailed."""

        def expire() -> None:
            self._expired_after_ms = ms_max
            self.close()

        self._stop_timer()
        self._timer = asyncio.get_running_loop().call_later(ms_max / 1000, expire)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    async def next(self, rows_max: int) -> pa.RecordBatch | None:
        """Some more rows; None at the end. Where they still come, it raises as their query does."""
        self._stop_timer()
        if self._expired_after_ms:
            what = f"the cursor rested for {self._expired_after_ms} ms (postgres_cursor_rest_ms_max)"
            raise QueryFailed(Code.RESOURCES_EXHAUSTED, f"{what}, so its rows were dropped: run the query again")
        batch = self._rest if self._rest is not None else next(self._batches, None)
        if batch is None and self._flow is not None:
            piece = await anext(self._flow, None)
            batch = None if piece is None else pa.ipc.read_record_batch(pa.py_buffer(piece), self._columns)
        if batch is None:
            return None
        size = min(batch.num_rows, rows_max)
        self._rest = batch.slice(size) if size < batch.num_rows else None
        self._sent += size
        return batch.slice(0, size)

    def close(self) -> None:
        """Let go of the rows."""
        self._stop_timer()
        self._batches, self._rest, self._flow = iter(()), None, None
        self._hold.close()

    @property
    def tag(self) -> str:
        """How PostgreSQL calls it, with the rows."""
        return f"{self._tag} {self._sent}" if self._tag in ("SELECT", "COPY") else self._tag


async def outcome_of(
    tag: str, query: Statement, output: Output | Flow, memory: ByteBudget, copy: CopyOut | None = None
) -> Outcome:
    """The rows of a query, which count as held until it is closed. Raises Overloaded."""
    hold = ExitStack()
    if isinstance(output, Flow):
        hold.callback(output.close)
        columns = pa.ipc.read_schema(pa.py_buffer(await anext(output)))
        return Outcome(tag, columns.empty_table(), hold, copy, output).titled(query)
    if not isinstance(output, Result):
        return Outcome(tag, as_arrow(output), copy=copy).titled(query)
    hold.enter_context(memory.share()).take(len(output.body))
    return Outcome(tag, output.body, hold, copy).titled(query)


def tag_of(verb: str, sql: str, rows: int) -> str:
    """How PostgreSQL calls what was done: with the rows, or CREATE TABLE and the like."""
    if verb in ("COPY", "DELETE", "INSERT"):
        return f"{verb}{' 0' if verb == 'INSERT' else ''} {rows}"
    if verb == "TRUNCATE":
        return "TRUNCATE TABLE"
    words = sql.upper().split(maxsplit=4)
    return " ".join(words[:1] + words[3:4] if words[1:3] == ["OR", "REPLACE"] else words[:2])

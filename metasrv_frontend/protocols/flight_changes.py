"""gRPC cancels the call of a client that has left. A change that has begun goes on, as over HTTP and PostgreSQL."""

import asyncio

from groundwork.runtime.outcomes import outcome_of, outcome_seen
from metasrv_frontend.core.sql.text import Statement
from metasrv_frontend.query import Queries
from metasrv_frontend.selects import Asker, Output


async def run_to_its_end(queries: Queries, statement: Statement, asker: Asker) -> Output:
    """As `execute`. Where the call is cancelled, the statement only hears that its client has gone.

    The call waits for it, so it keeps its place and its memory until then.
    """
    gone: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    running = asyncio.create_task(queries.execute(statement, asker._replace(gone=gone)))
    running.add_done_callback(outcome_seen)
    try:
        return await outcome_of(running)
    except asyncio.CancelledError:
        gone.set_result(None)
        await asyncio.wait([running])
        raise

"""gRPC cancels the call of a client that has left. A change that has begun goes on, as over HTTP and PostgreSQL."""

import asyncio

from groundwork.runtime.outcomes import outcome_of, outcome_seen
from metasrv_frontend.core.sql.text import Statement
from metasrv_frontend.protocols.sql_http import telling_what_ran
from metasrv_frontend.query import Queries
from metasrv_frontend.selects import Asker, Output


async def run_each(queries: Queries, read: list[Statement], asker: Asker, but_last: bool = False) -> list[Output]:
    """The statements of one text, one after the other."""
    done, outputs = list[Statement](), list[Output]()
    with telling_what_ran(read, done):
        for statement in read[:-1] if but_last else read:
            outputs.append(await _run_to_its_end(queries, statement, asker))
            done.append(statement)
    return outputs


async def _run_to_its_end(queries: Queries, statement: Statement, asker: Asker) -> Output:
    """As `execute`. Where the call is cancelled, the statement only hears that its client has gone.

    The call waits for it, so it keeps its place and its memory until then.
    """
    running = asyncio.create_task(queries.execute(statement, asker))
    running.add_done_callback(outcome_seen)
    try:
        return await outcome_of(running)
    except asyncio.CancelledError:
        asker.gone.cancel()  # gRPC would tell it only when the call is over
        await asyncio.wait([running])
        raise

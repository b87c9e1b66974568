"""COPY over a PostgreSQL connection: rows go to the client at its pace, or are written as they come from it."""

import functools
from collections.abc import AsyncIterator, Callable

from groundwork.core.errors import MetasrvError
from groundwork.core.ports import Clock
from metasrv_frontend.core.postgres import binary_copying, messages
from metasrv_frontend.core.postgres.binary_copying import BinaryPieces
from metasrv_frontend.core.postgres.copying import Pieces, copied_names, copied_rows
from metasrv_frontend.core.postgres.messages import BadMessage, CopyPart, Flush, Sync
from metasrv_frontend.core.sql.statements import CopyForm, CopyIn
from metasrv_frontend.core.users import User
from metasrv_frontend.protocols.postgres_errors import CopyBroken
from metasrv_frontend.protocols.postgres_outcomes import Outcome
from metasrv_frontend.protocols.postgres_stream import Stream
from metasrv_frontend.query import Queries
from metasrv_frontend.selects import Asker, Gone

ROWS_AT_ONCE = 10_000  # made into messages at a time


async def give_rows(outcome: Outcome, form: CopyForm, stream: Stream, queries: Queries) -> None:
    """Send what a query found. Raises Left."""
    stream.write(messages.copying(b"H", len(outcome.names), form.binary))
    if form.header:
        stream.write(copied_names(outcome.names, form))
    begun = not form.binary
    while (batch := await outcome.next(ROWS_AT_ONCE)) is not None:
        make = binary_copying.copied_rows if form.binary else functools.partial(copied_rows, form=form)
        rows = await queries.beside(batch.nbytes, functools.partial(make, batch))
        if rows and not begun:
            rows, begun = binary_copying.with_head(rows), True
        await stream.send(rows)
    if form.binary:
        stream.write(binary_copying.END if begun else binary_copying.with_head(binary_copying.END))
    stream.write(messages.COPIED)


async def take_rows(
    copy: CopyIn, stream: Stream, queries: Queries, clock: Clock, user: Callable[[], User], asker: Asker
) -> int:
    """Write what a client sends, piece by piece; how many rows. Each piece has a statement's time and rights.

    Raises CopyBroken, which says what was written before, Left and BadMessage.
    """
    within_ms = asker.until_ms - clock.now_ms()
    copy, table = await queries.begin_copy(copy, asker)
    stream.write(messages.copying(b"G", len(copy.columns), copy.form.binary))
    await stream.flush()
    written = 0
    try:
        async for piece in _pieces(stream, copy, queries, asker):
            now = asker._replace(until_ms=clock.now_ms() + within_ms, user=user())
            async for rows in queries.copy_rows(copy, table, piece, now):
                written += rows
            copy = copy._replace(form=copy.form._replace(header=False))
    except BadMessage:
        raise
    except MetasrvError as error:
        raise CopyBroken(error, written) from error
    return written


async def _pieces(stream: Stream, copy: CopyIn, queries: Queries, asker: Asker) -> AsyncIterator[bytes]:
    """Whole rows, until the client says that it was all."""
    pieces = BinaryPieces(len(copy.columns)) if copy.form.binary else Pieces(copy.form.csv)
    while True:
        message = await stream.next()
        if asker.gone.done():
            raise Gone
        match message:
            case CopyPart("d", body):
                if piece := await queries.beside(len(body), functools.partial(pieces.add, body)):
                    yield piece
            case CopyPart("c"):
                if piece := pieces.rest():
                    yield piece
                return
            case CopyPart():  # the client gives it up
                raise Gone
            case Sync() | Flush():  # sent with the statement, before its rows
                pass
            case _:
                raise BadMessage("another message came before the end of a COPY")

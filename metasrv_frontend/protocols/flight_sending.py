"""Rows on their way to a client of Flight, which has a time limit for each message."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

import grpc.aio
import pyarrow as pa

from groundwork.protos.flight.v1 import flight_pb2 as flight
from groundwork.runtime.http import UNREAD_S
from metasrv_frontend.core.budget import Share


async def send_all(pieces: AsyncGenerator[bytes], context: grpc.aio.ServicerContext[Any, Any], unread: Share) -> bool:
    """Send the messages of an Arrow stream, and return whether the client took each in time.

    gRPC cannot take a message back, so the one that was not taken is counted in `unread`.
    """
    begun = False
    async with aclosing(pieces):
        async for piece in pieces:
            if not begun:  # after a first write that timed out, gRPC would send the headers twice and fail
                await context.send_initial_metadata(())
                begun = True
            try:
                async with asyncio.timeout(UNREAD_S):
                    await context.write(_message(piece))
            except TimeoutError:
                unread.hold(len(piece))
                return False
    return True


def _message(whole: bytes) -> flight.FlightData:
    message = pa.ipc.read_message(whole)
    body = message.body
    return flight.FlightData(
        data_header=message.metadata.to_pybytes(), data_body=b"" if body is None else body.to_pybytes()
    )

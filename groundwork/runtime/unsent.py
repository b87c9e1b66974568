"""A limit on the memory of large HTTP answers that their clients have not read yet."""

import asyncio
from collections.abc import Callable

import structlog
from starlette.types import ASGIApp, Message, Receive, Scope, Send

log = structlog.get_logger()
PIECE_BYTES = 256 << 10


class Unsent:
    """ASGI middleware that sends large answers in pieces, at the pace of each client.

    Beyond `bytes_max`, the connection that has taken no piece for the longest time is broken off. One answer always
    stays, however large it is.
    """

    def __init__(self, app: ASGIApp, bytes_max: int) -> None:
        self._app, self._bytes_max = app, bytes_max
        # The size of each answer, by the function that aborts its connection. The least recently read comes first.
        self._sizes: dict[Callable[[], None], int] = {}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def paced(message: Message) -> None:
            if len(message.get("body", b"")) > PIECE_BYTES:
                scope["state"]["answer_is_ready"] = not message.get("more_body", False)
                await self._send(message, receive, send, scope["state"]["break_off"])
            else:
                await send(message)

        await self._app(scope, receive, paced)

    async def _send(self, message: Message, receive: Receive, send: Send, break_off: Callable[[], None]) -> None:
        body, sizes = memoryview(message["body"]), self._sizes
        while sizes and sum(sizes.values()) + len(body) > self._bytes_max:
            slowest = next(iter(sizes))
            log.warning("answer_broken_off", reason="too many answers wait for their clients", bytes=sizes.pop(slowest))
            slowest()
        sizes[break_off] = len(body)
        try:
            for at in range(0, len(body), PIECE_BYTES):
                await asyncio.sleep(0)  # this lets uvicorn notice a connection that has ended
                more = at + PIECE_BYTES < len(body) or message.get("more_body", False)
                await send({**message, "body": body[at : at + PIECE_BYTES], "more_body": more})
                if break_off not in sizes:
                    while (await receive())["type"] != "http.disconnect":
                        pass  # if this returned sooner, uvicorn would log the incomplete answer as an error
                    return
                sizes[break_off] = sizes.pop(break_off)
        finally:
            sizes.pop(break_off, None)

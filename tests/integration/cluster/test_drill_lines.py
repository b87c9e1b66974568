"""What a drill makes of answers by HTTP that are no acknowledgement."""

import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from metactl.drill.clients import Unanswered
from metactl.drill.ledger import Row
from metactl.drill.lines import LineProtocol

ROWS = [Row("/a", "", 1, 1)]


@contextmanager
def answering(status: int) -> Iterator[str]:
    """The address of a server that has this one answer."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(status)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Nobody reads it."""

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def test_a_redirect_is_no_acknowledgement() -> None:
    """As of a standby that names its leader: its rows were called lost, and the time without a leader no silence."""
    with (
        answering(307) as address,
        closing(LineProtocol([address], "t").connect(0)) as connection,
        pytest.raises(Unanswered, match="status 307"),
    ):
        connection.write(ROWS)


def test_who_refuses_for_now_is_left_for_the_next_address() -> None:
    """A server that is cut off may say 503 for ever. The silence would be its own, not that of the database."""
    with (
        answering(503) as cut_off,
        answering(204) as well,
        closing(LineProtocol([cut_off, well], "t").connect(0)) as connection,
    ):
        with pytest.raises(Unanswered, match="status 503"):
            connection.write(ROWS)
        connection.write(ROWS)

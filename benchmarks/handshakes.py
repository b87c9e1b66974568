"""How long a server's loop is held up when many clients connect at once with TLS, as after the loss of a replica.

    .venv/bin/python -m benchmarks.handshakes [CLIENTS]

The clients are in a process of their own. They make their first message beforehand, since real ones have a host each.
The server only accepts connections, as metasrv, datanodes and stores do. A leader may be silent for 400 ms at most.
"""

import asyncio
import multiprocessing
import socket
import ssl
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import uvloop

from groundwork.runtime.certificates import context
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.process import begin
from groundwork.runtime.rpc import listen
from groundwork.runtime.shared_port import SharedServer
from groundwork.runtime.streams import MARK
from tests.authority import Authority

PATIENCE_S, TRIES_MAX = 30.0, 50
ROUND_TRIP_S = 0.08  # the clients are far away, so their first messages arrive together


class Client:
    """One end of a handshake, which goes on only when it is told to."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self._received, self.unsent = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._session = tls.wrap_bio(self._received, self.unsent, server_hostname="server")
        self.is_done()

    def is_done(self, received: bytes = b"") -> bool:
        """Go on with what the server has sent."""
        self._received.write(received)
        with suppress(ssl.SSLWantReadError):
            self._session.do_handshake()
            return True
        return False

    def is_accepted(self, received: bytes) -> bool:
        """Whether this is the first sign of life of a stream. The server sends it once it has checked the client."""
        self._received.write(received)
        return bool(self._session.read())


def _receive(connection: socket.socket) -> bytes:
    if not (received := connection.recv(1 << 16)):
        raise ConnectionResetError("the server hung up during a handshake")
    return received


def _connect(port: int, clients: list[Client]) -> int:
    """Let all try at once, and count those that the server accepted. It hangs up on the others."""
    done = 0
    with ExitStack() as ends:
        sockets = {c: ends.enter_context(socket.create_connection(("127.0.0.1", port), PATIENCE_S)) for c in clients}
        for connection in sockets.values():
            connection.sendall(MARK)
        for connection in sockets.values():
            with suppress(ConnectionError):
                _receive(connection)
        time.sleep(ROUND_TRIP_S)  # stands in for the network
        for client, connection in sockets.items():
            with suppress(ConnectionError):
                connection.sendall(client.unsent.read())
        for client, connection in sockets.items():
            with suppress(ConnectionError):
                while not client.is_done(_receive(connection)):
                    pass
                connection.sendall(client.unsent.read())
        for client, connection in sockets.items():
            with suppress(ConnectionError):
                done += client.is_accepted(_receive(connection))
    return done


def connect_all(port: int, tls: TlsConfig, count: int) -> tuple[float, int, float]:
    """Clients that are turned away try again. The seconds and tries of the last one, and the processor time of all."""
    shared, began, used_s = context(tls, is_server=False), time.perf_counter(), time.process_time()
    for tries in range(1, TRIES_MAX + 1):
        count -= _connect(port, [Client(shared) for _ in range(count)])
        if not count:
            return time.perf_counter() - began, tries, time.process_time() - used_s
    raise SystemExit(f"{count} clients did not get through in {TRIES_MAX} tries")


async def measure(authority: Authority, count: int) -> None:
    tls = authority.issue("server")
    server = SharedServer((), tls)
    port = listen(server, "127.0.0.1:0", tls)
    await server.start()
    longest_s, used_s = 0.0, time.process_time()
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as others:
        connecting = others.submit(connect_all, port, authority.issue("client"), count)
        while not connecting.done():
            began = time.perf_counter()
            await asyncio.sleep(0.001)
            longest_s = max(longest_s, time.perf_counter() - began)
    await server.stop(None)
    took_s, tries, theirs_s = connecting.result()
    print(f"{count:,} clients connected in {took_s:.1f} s, with up to {tries} tries each")
    print(f"processor time: {time.process_time() - used_s:.1f} s in the server, and {theirs_s:.1f} s in the clients")
    print(f"meanwhile a timer of 1 ms took up to {longest_s * 1000:,.0f} ms in the server")


if __name__ == "__main__":
    begin("server", "error")
    with tempfile.TemporaryDirectory(prefix="metasrv-bench-") as folder:
        uvloop.run(measure(Authority(Path(folder)), int(sys.argv[1]) if len(sys.argv) > 1 else 1_000))

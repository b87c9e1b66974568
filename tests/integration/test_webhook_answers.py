"""What counts as the answer of another program that is told by HTTP, however badly that behaves."""

import socket
import threading
import time
from contextlib import suppress

import pytest

from groundwork.core.errors import BadInput
from groundwork.runtime.webhooks import Endpoint
from tests.integration.agent.harness import hung_server

CHUNKED = b"\r\ntransfer-encoding: chunked\r\n\r\n"


@pytest.mark.parametrize("url", [
    "http://a..b/secret", "http://ann:secret@host/", "http://host/?token=secret ", "htp://host/secret",
    "http://host/secret\u00e9", "http:///secret", "http://ann:secret/x@host/",
])  # fmt: skip
def test_a_url_that_cannot_work_is_refused_at_once(url: str) -> None:
    """One with a space was taken, and the audit then had its token, in the reason for each refusal."""
    with pytest.raises(BadInput) as refused:
        Endpoint(url, 1)
    assert "secret" not in str(refused.value)


@pytest.mark.parametrize(("sent", "answer"), [
    (b"HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 103 Early Hints\r\nlink: </>\r\n\r\nHTTP/1.1 204 OK\r\n\r\n", (204, "")),
    (b"HTTP/1.1 200 OK" + CHUNKED + b"2\r\nok\r\n", (200, "")),
    (b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nok", (200, "")),
    (b"HTTP/1.1 409 No" + CHUNKED + b"2\r\nno\r\n0\r\n\r\n", (409, "no")),
    (b"HTTP/1.1 409 No" + CHUNKED + b"-1\r\n", (409, "IncompleteRead(0 bytes read)")),
], ids=["hints before it", "an endless body", "half a body", "a refusal", "a chunk without a limit"])  # fmt: skip
def test_the_final_status_counts_while_the_connection_stays_open(sent: bytes, answer: tuple[int, str]) -> None:
    """An event that was taken came again and again, and a chunk of size -1 filled the memory of the leader."""

    def reply() -> None:
        with server.accept()[0] as connection, suppress(ConnectionResetError):
            connection.sendall(sent)
            while connection.recv(1 << 16):
                pass

    with socket.create_server(("127.0.0.1", 0)) as server:
        sender = threading.Thread(target=reply, daemon=True)
        sender.start()
        assert Endpoint(f"http://127.0.0.1:{server.getsockname()[1]}/", 20).post(b"") == answer
        sender.join()


def test_an_event_for_a_receiver_that_hangs_is_not_taken() -> None:
    """The attempt ends without a status, so the event is sent again."""
    with hung_server() as address:
        assert Endpoint(f"http://{address}/", 0.05).post(b"{}") == (0, "timed out")


def test_who_gets_no_thread_has_no_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    """So the event is sent again. `metactl webhook` had ended with a traceback."""

    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    with socket.create_server(("127.0.0.1", 0)) as server:
        receiver = Endpoint(f"http://127.0.0.1:{server.getsockname()[1]}/", 5)
        assert receiver.post(b"") == (0, "can't start new thread")


def test_an_answer_that_trickles_is_given_up() -> None:
    """Each byte comes in time, and the whole answer does not."""

    def trickle() -> None:
        with server.accept()[0] as connection, suppress(OSError):
            while unsent:
                connection.sendall(bytes([unsent.pop(0)]))
                time.sleep(0.01)

    unsent = bytearray(b"HTTP/1.1 204 " + b"x" * 1_000 + b"\r\n\r\n")
    with socket.create_server(("127.0.0.1", 0)) as server:
        sender = threading.Thread(target=trickle, daemon=True)
        sender.start()
        url = f"http://127.0.0.1:{server.getsockname()[1]}/"
        assert Endpoint(url, 0.3).post(b"{}") == (0, "timed out")
        sender.join()
        assert unsent

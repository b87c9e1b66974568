"""Telling another program by HTTP. Who tells is proved as Standard Webhooks has it: receivers find libraries for it."""

import base64
import binascii
import hmac
import http.client
import re
import socket
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from types import MappingProxyType
from typing import cast
from urllib.parse import urlsplit

from groundwork.core.errors import BadInput

SECRET_BYTES_MIN = 24
SAID_BYTES_MAX = 500  # of an answer
_URL = re.compile("https?://[!-~]+", re.IGNORECASE | re.ASCII)


@contextmanager
def _cut_after(connected: socket.socket, seconds: float) -> Iterator[Callable[[], bool]]:
    """Raises TimeoutError then. The time-out of a socket begins anew with each byte that comes."""
    late = threading.Event()

    def cut() -> None:
        late.set()
        with suppress(OSError):  # the other end has hung up already
            below_tls.shutdown(socket.SHUT_RDWR)

    with socket.fromfd(connected.fileno(), connected.family, connected.type) as below_tls:
        timer = threading.Timer(seconds, cut)
        timer.start()
        try:
            yield late.is_set
        finally:
            timer.cancel()
            timer.join()
            if late.is_set():
                raise TimeoutError("timed out")


class _Answer(http.client.HTTPResponse):
    """The final one. Python passes over a status 100 before it, but not over 102 and 103."""

    def _read_status(self) -> tuple[str, int, str]:
        version, status, reason = super()._read_status()  # type: ignore[misc]
        return version, http.client.CONTINUE if status in (102, 103) else status, reason

    def _read_next_chunk_size(self) -> int:
        """For a size of -1 Python reads all that comes, whatever limit it was given."""
        size: int = super()._read_next_chunk_size()  # type: ignore[misc]
        if size < 0:
            raise ValueError("a chunk has a negative size")
        return size

    def beginning(self) -> str:
        """The first bytes of the body. The body of a 2xx is not read: nobody needs it, and it may never end."""
        if 200 <= self.status < 300:
            return ""
        return self.read(SAID_BYTES_MAX).decode(errors="replace").strip()


class Endpoint:
    """Who is told, under one URL. Raises BadInput for one that cannot be used, and never repeats it.

    Its path or its query may be a secret.
    """

    def __init__(self, url: str, within_s: float) -> None:
        try:
            parts = urlsplit(url)
            if "@" in parts.netloc:
                raise BadInput("url", "a user name or a password in it would not be sent: leave them out")
            self._secure, self.host, self._port = parts.scheme == "https", parts.hostname or "", parts.port
            self.host.encode("idna")
        except ValueError:  # it may have a part of a password
            raise BadInput("url", "its host is no name or address, or its port is no number up to 65535") from None
        if not _URL.fullmatch(url) or not self.host:
            raise BadInput("url", "it must begin with https://HOST or http://HOST, and be in ASCII without spaces")
        self._path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        self._within_s = within_s

    def post(self, body: bytes, headers: Mapping[str, str] = MappingProxyType({})) -> tuple[int, str]:
        """Send JSON once, and wait; the status of the answer and how it begins, or 0 and why there is none."""
        kind = http.client.HTTPSConnection if self._secure else http.client.HTTPConnection
        connection = kind(self.host, self._port, timeout=self._within_s)
        connection.response_class, status = _Answer, 0
        try:
            connection.connect()
            with _cut_after(connection.sock, self._within_s) as is_late:
                connection.request("POST", self._path, body, {"content-type": "application/json", **headers})
                answer = cast(_Answer, connection.getresponse())
                status = 0 if is_late() else answer.status  # the head of a late one may be cut off
                return status, answer.beginning()
        except (OSError, ValueError, RuntimeError, http.client.HTTPException) as error:  # RuntimeError: no thread
            return status, str(error)[:SAID_BYTES_MAX].strip() or type(error).__name__
        finally:
            connection.close()


class Receiver(Endpoint):
    """One that knows by a secret who tells it. Raises BadInput for a URL or a secret that cannot be used."""

    def __init__(self, url: str, secret_file: Path, within_s: float) -> None:
        super().__init__(url, within_s)
        try:
            self._secret = base64.b64decode(secret_file.read_text().strip().removeprefix("whsec_"), validate=True)
        except (OSError, binascii.Error, UnicodeDecodeError) as error:
            raise BadInput("secret_file", f"cannot use {secret_file}: {error}") from error
        if len(self._secret) < SECRET_BYTES_MIN:
            how = f'echo "whsec_$(openssl rand -base64 32)" > {secret_file}'
            raise BadInput("secret_file", f"{secret_file} has fewer than {SECRET_BYTES_MIN} bytes in base64: {how}")

    def tell(self, event_id: str, at_s: int, body: bytes) -> tuple[int, str]:
        """As post(), with the proof."""
        proof = hmac.digest(self._secret, f"{event_id}.{at_s}.".encode() + body, "sha256")
        return self.post(body, {
            "webhook-id": event_id, "webhook-timestamp": str(at_s),
            "webhook-signature": f"v1,{base64.b64encode(proof).decode()}",
        })  # fmt: skip

"""The PEM files with which a program connects to Kafka or etcd. Each new connection uses what they have then."""

import ssl
from pathlib import Path
from typing import Any, NamedTuple

import structlog

from groundwork.core.errors import BadInput
from groundwork.runtime.certificates import no_passphrase

log = structlog.get_logger()


class Loaded(NamedTuple):
    """Files that belong together: authority, certificate and key, each None where none is named."""

    pems: tuple[bytes | None, ...]
    context: ssl.SSLContext


class ClientFiles:
    """The files that one section of the configuration names. Raises BadInput where they cannot be used.

    Where no authority is named, the authorities that the host trusts are used.
    """

    def __init__(self, section: str, authority: str, certificate: str, key: str) -> None:
        self._section, self._paths = section, (authority, certificate, key)
        self._loaded = self._load(None)
        self._refused = ""

    def now(self) -> Loaded:
        """What the files have now. While they cannot be used, it is what they had when they last could."""
        try:
            self._loaded, self._refused = self._load(self._loaded), ""
        except BadInput as error:
            if self._refused != str(error):
                log.error("certificate_not_renewed", why=str(error), means="the one of before is used")  # noqa: TRY400
            self._refused = str(error)
        return self._loaded

    def _load(self, before: Loaded | None) -> Loaded:
        authority, certificate, key = self._paths
        try:
            pems = tuple(Path(path).read_bytes() if path else None for path in self._paths)
        except OSError as error:
            raise BadInput(self._section, f"cannot read {error.filename}: {error.strerror}") from error
        if before is not None and pems == before.pems:
            return before
        try:
            context = ssl.create_default_context(cafile=authority or None)
            if certificate:
                context.load_cert_chain(certificate, key or None, no_passphrase)
        except OSError as error:  # ssl.SSLError is one
            files = ", ".join(filter(None, self._paths))
            raise BadInput(
                self._section, f"{files}: not readable as PEM files that belong together: {error}"
            ) from error
        return Loaded(pems, context)


class RenewedContext(ssl.SSLContext):
    """For a library of asyncio that takes one context for all its connections."""

    files: ClientFiles

    def wrap_bio(self, *arguments: Any, **named: Any) -> ssl.SSLObject:
        """The event loop calls this for each connection."""
        return self.files.now().context.wrap_bio(*arguments, **named)


def renewed_context(files: ClientFiles) -> ssl.SSLContext:
    """A context that follows these files."""
    context = RenewedContext(ssl.PROTOCOL_TLS_CLIENT)
    context.files = files
    return context

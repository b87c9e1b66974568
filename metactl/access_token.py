"""An access token: a key, its short-lived certificate and the authority's certificate, as one line of text.

It is for where a secret is a variable and no file. Its holder is let in by mutual TLS, as everybody else is.
"""

import base64
import binascii
import ctypes
import os
import re
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path

from groundwork.core.errors import BadInput
from groundwork.runtime.certificate_ends import end_s
from groundwork.runtime.certificates import context
from groundwork.runtime.config import TlsConfig

VARIABLE = "METASRV_ACCESS_TOKEN"
PREFIX = "metasrv_"  # by which scanners for secrets can find one
_IN_MEMORY = "/proc/self/fd/"
_MFD_CLOEXEC = 1
_PARTS = re.compile(rb"(.+?END PRIVATE KEY-----\n)(.+?END CERTIFICATE-----\n)(.+END CERTIFICATE-----\s*)", re.DOTALL)
_NOT_WHOLE = "it is no whole access token: copy all of the one line that `metactl pki token` printed"


def packed(key: bytes, certificate: bytes, authority: bytes) -> str:
    """The token of these three, each given as PEM."""
    return PREFIX + base64.b64encode(key + certificate + authority).decode()


@contextmanager
def opened(token: str) -> Iterator[TlsConfig]:
    """Its parts as files that are in memory only. Raises BadInput, which never repeats the token."""
    try:
        parts = _PARTS.fullmatch(base64.b64decode(token.strip().removeprefix(PREFIX).encode(), validate=True))
    except (binascii.Error, UnicodeEncodeError):
        parts = None
    if parts is None:
        raise BadInput(VARIABLE, _NOT_WHOLE)
    with ExitStack() as files:
        # The authority is shown behind the certificate: it may be an intermediate one, which servers need not have.
        pems = parts[1], parts[2] + parts[3], parts[3]
        key, certificate, authority = (files.enter_context(_in_memory(pem)) for pem in pems)
        tls = TlsConfig(certificate, key, authority)
        try:
            context(tls, is_server=False)
        except BadInput:
            raise BadInput(VARIABLE, _NOT_WHOLE) from None
        if (ended_s := end_s(Path(certificate))) < time.time():
            when = f"{datetime.fromtimestamp(ended_s, UTC):%Y-%m-%d %H:%M:%S} UTC"
            raise BadInput(VARIABLE, f"this access token ended at {when}: make another by `metactl pki token`")
        yield tls


def is_of_a_token(tls: TlsConfig | None) -> bool:
    """Whether these files come from opened(), and so end with this process."""
    return tls is not None and tls.key.startswith(_IN_MEMORY)


@contextmanager
def _in_memory(content: bytes) -> Iterator[str]:
    """The path of a file that no disk has: the libraries of TLS take nothing but paths."""
    # A Python that was built to run on old systems, too, has no os.memfd_create.
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(b"metasrv", _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "cannot keep the access token in memory")
    with os.fdopen(descriptor, "wb") as file:
        file.write(content)
        file.flush()
        yield f"{_IN_MEMORY}{file.fileno()}"

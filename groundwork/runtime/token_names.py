"""The names on the certificate in an access token, by which a server knows its holder and its end.

TLS looks at the end of a certificate only when a connection is made. An access token is short-lived, so a server
looks at its end with every request, too, and with every message of a stream that it sends.
"""

from collections.abc import Iterable

from groundwork.core.errors import PermissionDenied
from groundwork.runtime.clock import SystemClock

HOLDER, ENDS = "token:", "token-ends:"  # before its name, and before seconds since 1970. No host or node id has a colon


def has_ended(names: Iterable[str]) -> bool:
    """Whether these are the names of an access token that has ended."""
    ends_s = (name.removeprefix(ENDS) for name in names if name.startswith(ENDS))
    return any(not end_s.isdecimal() or 1_000 * float(end_s) < SystemClock().wall_ms() for end_s in ends_s)


def check_not_ended(names: Iterable[str]) -> None:
    """Raise PermissionDenied where it has."""
    if has_ended(names):
        raise PermissionDenied("this access token has ended: make another by `metactl pki token`")

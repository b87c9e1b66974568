"""The names on the certificate in an access token, by which a server knows its holder and its end.

TLS looks at the end of a certificate only when a connection is made. An access token is short-lived, so a server
looks at its end with every request, too.
"""

from collections.abc import Iterable

from groundwork.core.errors import PermissionDenied
from groundwork.runtime.clock import SystemClock

HOLDER, ENDS = "token:", "token-ends:"  # before its name, and before seconds since 1970. No host or node id has a colon


def check_not_ended(names: Iterable[str]) -> None:
    """Raise PermissionDenied where these are the names of an access token that has ended."""
    for name in names:
        if name.startswith(ENDS):
            end_s = name.removeprefix(ENDS)
            if not end_s.isdecimal() or 1_000 * float(end_s) < SystemClock().wall_ms():
                raise PermissionDenied("this access token has ended: make another by `metactl pki token`")

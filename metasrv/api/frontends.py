"""Who hears of routes from this replica, as far as an operator should look at it: nobody else knows the frontends."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice

from groundwork.core.clocks import CLOCK_OFF_MS
from groundwork.core.ids import check_node_id
from groundwork.core.levels import FIRST_RELEASE
from groundwork.core.wire import RELEASE_MAX
from groundwork.protos.metasrv.v1 import admin_pb2, routes_pb2
from groundwork.runtime.release import release
from metasrv.core.chores import RENEW_S

TOLD_MAX = 100


class Frontends:
    """Those whose streams are open here."""

    def __init__(self) -> None:
        self._here: dict[int, admin_pb2.Frontend] = {}  # by the stream's number: one may have two for a moment
        self._streams = 0
        self.had_any = False

    @property
    def connected(self) -> int:
        """How many listen now. Several may have one name."""
        return len(self._here)

    @contextmanager
    def listening(self, request: routes_pb2.WatchRequest) -> Iterator[None]:
        """While its stream is open. Raises BadInput for a name that is none."""
        self._streams += 1
        number, name = self._streams, request.sender.node_id
        if name:  # tools have none
            self._here[number] = admin_pb2.Frontend(
                node_id=check_node_id(name), release=request.release[:RELEASE_MAX] or FIRST_RELEASE,
                clock_ahead_ms=request.clock_ahead_ms, certificate_end_s=request.certificate_end_s,
                unreached=map(check_node_id, request.unreached[:TOLD_MAX]),
            )  # fmt: skip
            self.had_any = True
        try:
            yield
        finally:
            self._here.pop(number, None)

    def odd(self, now_s: float) -> list[admin_pb2.Frontend]:
        """The first of those with another release, another clock, a certificate that ends soon, or a cut link."""

        def is_odd(one: admin_pb2.Frontend) -> bool:
            ends = 0 < one.certificate_end_s < now_s + RENEW_S
            return ends or bool(one.unreached) or one.release != release() or abs(one.clock_ahead_ms) > CLOCK_OFF_MS

        return list(islice(filter(is_odd, self._here.values()), TOLD_MAX))

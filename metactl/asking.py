"""Asking metasrv, for code that is not asynchronous: the client of all programs, on an event loop in a thread.

A request that changes something carries a request id that stays the same over all tries: it is applied once.
"""

import asyncio
import concurrent.futures
import functools
import sys
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

import grpc.aio

from groundwork.client.replica_calls import KNOWS_NO_LEADER, OTHERS_MS, ReplicaCalls
from groundwork.core.errors import MetasrvError, Unknown
from groundwork.core.routes import REGIONS_ASKED_MAX
from groundwork.protos.metasrv.v1 import (
    admin_pb2,
    admin_pb2_grpc,
    catalog_pb2,
    catalog_pb2_grpc,
    routes_pb2,
    routes_pb2_grpc,
    types_pb2,
)
from groundwork.runtime.certificate_ends import end_s
from groundwork.runtime.config import TlsConfig
from metactl.access_token import VARIABLE, is_of_a_token
from metasrv.core.cures import WHY_SILENT

R = TypeVar("R")
DEADLINE_S = 10.0
QUIET_S = 1.5  # so long nothing is said of an answer that does not come
HAS_ENDED = "The access token has ended meanwhile: make another by `metactl pki token`"
HANGS_UP = "If the cluster has a new authority, it hangs up on a certificate of the old one: have yours signed anew"


class Unreachable(MetasrvError):
    """No replica answered within the deadline. Whether a change was made is not known."""


class ReplicaStubs:
    """The services of one replica."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.admin = admin_pb2_grpc.AdminStub(channel)
        self.catalog = catalog_pb2_grpc.CatalogStub(channel)
        self.routes = routes_pb2_grpc.RoutesStub(channel)


def tell_missed(revision: int) -> None:
    """Say that events may be gone."""
    print(f"some events after revision {revision} may be missing: metasrv keeps the last 10,000", file=sys.stderr)


class Metasrv:
    """All replicas. Any thread may use it."""

    def __init__(self, addresses: Sequence[str], cluster_id: str = "", tls: TlsConfig | None = None,
                 deadline_s: float = DEADLINE_S, waits: Callable[[str], None] | None = None) -> None:  # fmt: skip
        """`waits` is told, once, why an answer takes long."""
        self._calls = ReplicaCalls(addresses, cluster_id, tls)
        self.sender = self._calls.sender
        self._tls = tls
        self._deadline_s = deadline_s
        self._waits = waits

    def close(self) -> None:
        """Close all channels, which ends every iteration over events()."""
        self._run(self._calls.close())

    def ask(
        self, method: Callable[[ReplicaStubs], Callable[..., Awaitable[R]]], request: Any,
        deadline_s: float | None = None, *, hedged: bool = True,
    ) -> R:  # fmt: skip
        """The first answer of any replica. Raises BadInput or Refused as metasrv does, Unreachable at the deadline.

        Not `hedged`, for a change without a request id: see ReplicaCalls.call.
        """
        deadline_ms = 1000 * (deadline_s or self._deadline_s)
        return self._run(self._calls.call(lambda c: method(ReplicaStubs(c)), request, deadline_ms, hedged=hedged))

    def status(self, deadline_s: float | None = None) -> admin_pb2.StatusReply:
        """The whole cluster at a glance."""
        return self._run(self._calls.status(1000 * (deadline_s or self._deadline_s)))

    def tables(self) -> Sequence[types_pb2.Table]:
        """All tables."""
        return self.listed().tables

    def listed(self) -> catalog_pb2.ListTablesReply:
        """All tables and databases."""
        return self._run(self._calls.tables(1000 * self._deadline_s))

    def operate(
        self, name: str, body: Mapping[str, Any], who: str, *, dry_run: bool = False, request_id: str = "",
        deadline_s: float | None = None, shown: str = "",
    ) -> admin_pb2.PlanReply:  # fmt: skip
        """Change the cluster by one of the requests of metasrv/core/commands; with `dry_run` only its plan is made."""
        deadline_ms = 1000 * (deadline_s or self._deadline_s)
        done = self._run(
            self._calls.operate(name, body, who, deadline_ms, dry_run=dry_run, request_id=request_id, shown=shown)
        )
        self.sender.revision = max(self.sender.revision, done.revision)
        return done

    def keep_up(self) -> None:
        """Accept answers only from replicas that have what the leader has now. One that is cut off stays behind."""
        self.sender.revision = max(self.sender.revision, self._run(self._calls.newest_revision(OTHERS_MS)))

    def explain(self, node_id: str = "", region_id: int = 0) -> admin_pb2.ExplainReply:
        """Why one of them is where and how it is."""
        request = admin_pb2.ExplainRequest(sender=self.sender, node_id=node_id, region_id=region_id)
        return self.ask(lambda r: r.admin.Explain, request)

    def routes(self, table: str = "", region_ids: Sequence[int] = (), database: str = "") -> routes_pb2.RoutesReply:
        """Where the regions of a table, or these regions, are. Many regions take several requests."""
        first, others = region_ids[:REGIONS_ASKED_MAX], region_ids[REGIONS_ASKED_MAX:]
        request = routes_pb2.RoutesRequest(sender=self.sender, table=table, region_ids=first, database=database)
        reply = self.ask(lambda r: r.routes.Get, request)
        if others:
            reply.MergeFrom(self.routes(region_ids=others))
        return reply

    def events(
        self, from_revision: int = 0, follow: bool = False, acts: bool = False, generation: int = 0
    ) -> Iterator[admin_pb2.Event]:
        """What happened after a revision, or what operators did; with `follow` until close()."""
        if follow:
            self.status()  # where nobody answers from the start that is said, and not waited for in silence
        found = self._calls.events(
            from_revision, follow=follow, acts=acts, generation=generation, missed=tell_missed, unreached=self._warn
        )
        while (event := self._run(_next(found))) is not None:
            yield event

    def _warn(self, why: str) -> None:
        if self._tls and is_of_a_token(self._tls) and end_s(Path(self._tls.certificate)) < time.time():
            raise Unreachable(HAS_ENDED)  # a certificate can be renewed meanwhile, and a token cannot
        print(f"no replica answers, so nothing is told until one does: {why}{self._hint(why)}", file=sys.stderr)

    def _run(self, work: Coroutine[Any, Any, R]) -> R:
        """Its result, for a thread that waits. What interrupts the wait ends the work."""
        future = asyncio.run_coroutine_threadsafe(work, _loop())
        try:
            if self._waits is not None and not concurrent.futures.wait([future], QUIET_S).done and self._calls.trouble:
                self._waits(self._calls.trouble)
                self._waits = None
            return future.result()
        except Unknown as error:
            silent = f". {WHY_SILENT}" if ": no answer" in str(error) else ""
            raise Unreachable(f"{error}{self._hint(str(error)) or silent}") from error
        finally:
            future.cancel()

    def _hint(self, said: str) -> str:
        """What may be wrong here: a server does not tell those whom it does not let in."""
        if KNOWS_NO_LEADER in said:
            return ". A replica answers, and knows no leader: `metactl doctor` says what to do"
        if any(words in said for words in ("Connection refused", "No route to host")):
            return ". Does it run there? Start it, or name another cluster by --metasrv"
        if self._tls is None:
            closed = any(word in said for word in ("the connection broke", "Socket closed", "handshake", "SSL"))
            named = "--tls-certificate, --tls-key and --tls-authority"
            return f". Is it under TLS? Name {named} of its cluster, or set {VARIABLE}" if closed else ""
        from metactl.pki import ended_on  # its library takes a while to load

        day = ended_on(Path(self._tls.certificate))
        if day and is_of_a_token(self._tls):
            return f". {HAS_ENDED}"
        if day:
            return f". The certificate {self._tls.certificate} ended on {day}: `metactl pki renew`"
        if said.endswith("the connection broke"):
            return f". {HANGS_UP}"
        renew = "`metactl pki renew`, and copy it to where the old one is"
        return f". The certificate of that replica has ended: {renew}" if "certificate has expired" in said else ""


@functools.cache
def _loop() -> asyncio.AbstractEventLoop:
    """One for the whole process."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="metasrv-calls", daemon=True).start()
    return loop


async def _next(events: AsyncIterator[admin_pb2.Event]) -> admin_pb2.Event | None:
    return await anext(events, None)

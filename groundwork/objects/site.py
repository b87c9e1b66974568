"""The connection to the store of one site, and what is known about whether that store works."""

import asyncio
from collections.abc import Callable
from typing import TypedDict

import grpc
import grpc.aio
import structlog

from groundwork.core.errors import ForeignCluster
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import ObjectsStub
from groundwork.runtime.called_server import is_denied
from groundwork.runtime.calls import over_grpc, plain_calls
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc_errors import typed

log = structlog.get_logger()
TIMEOUT_S = 10.0
UNREACHED_S = 60.0  # far more than a restart of a store takes
CUT_OFF_S, CUT_OFF_S_MAX = 2.0, 32.0  # a store that failed is not asked for so long; twice that the next time
BEGUN_AGAIN = "the stores have begun again, and may lack what this program wrote before: it has to start anew"


class Meant(TypedDict):
    """The stores that a request is for: of this cluster and generation, or of a later one unless `no_later`."""

    cluster_id: str
    generation: int
    no_later: bool
    revision: int  # they had come so far in that generation, so they are neither empty nor older copies


class Site:
    """The store of one site."""

    def __init__(self, address: str, tls: TlsConfig | None) -> None:
        self.address = address
        self.channel = plain_calls(address, tls)
        self.stub = ObjectsStub(self.channel)
        self._pings = ObjectsStub(over_grpc(self.channel))  # else they would wait behind a large answer
        self._again_s, self._pause_s = float("-inf"), CUT_OFF_S
        self._trial: asyncio.Task[bool] | None = None
        self._connected_s: float | None = None  # when is_unreached() last found it so, or first looked
        self.is_in_doubt = False  # it failed, and has not shown since that it works
        self.is_foreign = False  # it last failed as a store of another cluster or generation
        self.has_begun_again = False  # it last failed as one of a later generation
        self.waiting: dict[asyncio.Timeout, None] = {}  # the calls that are under way
        self.heard_s = 0.0  # when it last answered, or the first of them began
        self.watch: asyncio.Task[None] | None = None

    async def answers(self, request: pb.GetRequest) -> bool:
        """Whether it answers a request for nothing. Unless that is a ping, it does only while it reaches the leader."""
        try:
            await (self._pings if request.ping else self.stub).Get(request, timeout=TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            self.failed(error)
            return False
        self.is_in_doubt &= request.ping
        self.has_begun_again &= request.ping
        return True

    @property
    def is_on_trial(self) -> bool:
        """It was asked whether it works, and has not answered yet."""
        return self._trial is not None and not self._trial.done()

    def try_out(self, meant: Meant, ended: Callable[[], None]) -> None:
        """Find out whether it works. It is asked for nothing else meanwhile."""
        self._trial = asyncio.create_task(self.answers(pb.GetRequest(**meant)))
        self._trial.add_done_callback(lambda _: ended())

    async def close(self) -> None:
        """Hang up."""
        for task in filter(None, (self._trial, self.watch)):
            task.cancel()
        await self.channel.close()

    @property
    def is_connected(self) -> bool:
        """As far as is known. Asking makes it connect."""
        return self.channel.get_state(try_to_connect=True) is grpc.ChannelConnectivity.READY

    @property
    def is_there(self) -> bool:
        """Whether it is worth asking: connected, not on trial, and it did not just fail."""
        return self.is_connected and not self.is_on_trial and asyncio.get_running_loop().time() > self._again_s

    def is_unreached(self) -> bool:
        """Whether it has had no connection for long. Ask every second or so."""
        now_s = asyncio.get_running_loop().time()
        if self.is_connected or self._connected_s is None:
            self._connected_s = now_s
        return now_s - self._connected_s > UNREACHED_S

    def answered(self) -> None:
        """It did what it was asked for."""
        self._pause_s, self.heard_s = CUT_OFF_S, asyncio.get_running_loop().time()
        self.is_in_doubt = self.has_begun_again = False

    def failed(self, error: grpc.aio.AioRpcError | None = None) -> bool:
        """It did not: it may be cut off from the others, and each call would find that out. Whether that is news."""
        now_s, self.is_in_doubt = asyncio.get_running_loop().time(), True
        self.is_foreign = error is not None and isinstance(typed(error), ForeignCluster)
        self.has_begun_again = error is not None and BEGUN_AGAIN in (error.details() or "")
        if now_s <= self._again_s:
            return False
        if error is not None and is_denied(error):
            log.error("store_not_used", address=self.address, reason=error.details())
        self._again_s = now_s + self._pause_s
        self._pause_s = min(2 * self._pause_s, CUT_OFF_S_MAX)
        return True

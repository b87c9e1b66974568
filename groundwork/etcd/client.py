"""Talking to one member of an etcd cluster. Its errors are told as those of a store.

All reads are linearizable, as is etcd's default: a quorum of its members has a part in each.
"""

import asyncio
import contextlib
import functools
import traceback
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import Any, NoReturn

import grpc
import grpc.aio

from groundwork.core.errors import StoreRefused, StoreUnavailable
from groundwork.protos.etcd.v1 import etcd_pb2 as pb
from groundwork.protos.etcd.v1.etcd_pb2_grpc import AuthStub, KVStub, LeaseStub, WatchStub
from groundwork.runtime.client_files import ClientFiles
from groundwork.runtime.config import EtcdConfig

REQUEST_S = 3.0
# A member that hands a write on to a leader that has just died gives no answer at all. Whatever comes behind that write
# waits, too: less than a datanode's lease, so that they can be renewed in time.
TRANSACTION_S = 2.0
PAGE_KEYS = 100
PAGE_S = 60.0  # a page of a snapshot has up to 50 MB, and the member may be in another site
# The same as for our own servers, but for the pings: etcd hangs up on who pings it more often than every five seconds.
# That it lives shows in its answers to keep().
_OPTIONS = [
    ("grpc.max_receive_message_length", -1),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 1_000),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
]
# A token that has run out, or is older than the last change of a user, is told by these.
_TOKEN_REFUSED = (grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.INVALID_ARGUMENT)
_REFUSED = (*_TOKEN_REFUSED, grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.FAILED_PRECONDITION)


@contextlib.contextmanager
def _told_as_a_store(address: str) -> Iterator[None]:
    """Raises StoreUnavailable, or StoreRefused, for what gRPC raises.

    A call keeps its connection open for as long as anything knows of it, and an error may lie about for long. So the
    frames that an error has come through must not know the call any more.
    """
    try:
        yield
    except grpc.aio.AioRpcError as error:
        traceback.clear_frames(error.__traceback__)
        kind = StoreRefused if error.code() in _REFUSED else StoreUnavailable
        raise kind(f"etcd at {address}: {error.code().name}: {error.details()}") from error
    except TimeoutError as error:
        traceback.clear_frames(getattr(error.__cause__, "__traceback__", None))
        raise StoreUnavailable(f"etcd at {address} does not answer") from error
    except asyncio.CancelledError as error:
        traceback.clear_frames(error.__traceback__)
        raise


def get(key: str, end: str = "", revision: int = 0) -> pb.RequestOp:
    """Read a key; with `end`, the keys from it up to there. As they were at a revision, or now."""
    return pb.RequestOp(request_range=pb.RangeRequest(key=key.encode(), range_end=end.encode(), revision=revision))


def put(key: str, value: bytes, lease: int = 0) -> pb.RequestOp:
    """Write a key, which goes with that lease."""
    return pb.RequestOp(request_put=pb.PutRequest(key=key.encode(), value=value, lease=lease))


def delete(key: str, end: str) -> pb.RequestOp:
    """Delete the keys from one up to another."""
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key.encode(), range_end=end.encode()))


def unchanged(key: str, revision: int) -> pb.Compare:
    """Whether a key was last written at that revision; at 0, whether there is none."""
    return pb.Compare(result=pb.Compare.EQUAL, target=pb.Compare.MOD, key=key.encode(), mod_revision=revision)


class Client:
    """One connection. Every call raises StoreUnavailable: StoreRefused where etcd does not let us."""

    def __init__(self, config: EtcdConfig, address: str) -> None:
        self.address = address
        self._config = config
        self._channel = _channel(config, address)
        self._kv, self._leases = KVStub(self._channel), LeaseStub(self._channel)
        self._watches, self._auth = WatchStub(self._channel), AuthStub(self._channel)
        # A member that has lost the others says so at once, instead of waiting for them.
        self._metadata: tuple[tuple[str, str], ...] = (("hasleader", "true"),)

    async def __aenter__(self) -> "Client":
        try:
            if self._config.user:
                await self._authenticate()
        except BaseException:
            await self._channel.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._channel.close()

    async def _authenticate(self) -> None:
        request = pb.AuthenticateRequest(name=self._config.user, password=self._config.password)
        with _told_as_a_store(self.address):
            answer = await self._auth.Authenticate(request, timeout=REQUEST_S)
        self._metadata = (("hasleader", "true"), ("token", answer.token))

    async def _call(self, method: Callable[..., Any], request: Any, timeout_s: float = REQUEST_S) -> Any:
        try:
            return await method(request, timeout=timeout_s, metadata=self._metadata)
        except grpc.aio.AioRpcError as error:
            if not self._config.user or error.code() not in _TOKEN_REFUSED:
                raise
        await self._authenticate()
        return await method(request, timeout=timeout_s, metadata=self._metadata)

    async def check_version(self) -> None:
        """Raises StoreRefused where this member is older than 3.5.

        It is asked something that only newer ones know. Its version is a secret where users have passwords.
        """
        try:
            with _told_as_a_store(self.address):
                await self._call(self._auth.AuthStatus, pb.AuthStatusRequest())
        except StoreUnavailable as error:
            code = error.__cause__.code() if isinstance(error.__cause__, grpc.aio.AioRpcError) else None
            if code is grpc.StatusCode.UNIMPLEMENTED:
                raise StoreRefused(
                    f"{self.address} is no etcd of version 3.5 or newer: upgrade it, or correct the address"
                ) from error
            if code is not grpc.StatusCode.PERMISSION_DENIED:  # it knows what it does not tell this user
                raise

    async def do(self, *operations: pb.RequestOp, only_if: Sequence[pb.Compare] = ()) -> pb.TxnResponse:
        """All of these at once, or nothing where a comparison does not hold: see `succeeded`."""
        with _told_as_a_store(self.address):
            request = pb.TxnRequest(compare=only_if, success=operations)
            return await self._call(self._kv.Txn, request, TRANSACTION_S)  # type: ignore[no-any-return]

    async def read(self, key: str, end: str, revision: int) -> AsyncIterator[pb.KeyValue]:
        """The keys from one up to another in their order, as they were at a revision."""
        first = key.encode()
        while True:
            request = pb.RangeRequest(key=first, range_end=end.encode(), limit=PAGE_KEYS, revision=revision)
            with _told_as_a_store(self.address):
                answer: pb.RangeResponse = await self._call(self._kv.Range, request, PAGE_S)
            for found in answer.kvs:
                yield found
            if not answer.more:
                return
            first = answer.kvs[-1].key + b"\0"

    async def forget(self, revision: int) -> None:
        """Have etcd forget what was replaced or deleted before a revision."""
        with _told_as_a_store(self.address):
            await self._call(self._kv.Compact, pb.CompactionRequest(revision=revision))

    async def watch(self, key: str, end: str, revision: int) -> AsyncIterator[Sequence[pb.Event]]:
        """All changes of the keys from one up to another, from a revision on, in their order. Begins with none."""
        asked = pb.WatchCreateRequest(
            key=key.encode(), range_end=end.encode(), start_revision=revision, fragment=True
        )  # fmt: skip
        call = self._watches.Watch(metadata=self._metadata)
        try:
            with _told_as_a_store(self.address):
                await _write(call, pb.WatchRequest(create_request=asked))
            while True:
                with _told_as_a_store(self.address):
                    told: Any = await call.read()
                if told is grpc.aio.EOF or told.canceled:
                    why = "" if told is grpc.aio.EOF else told.cancel_reason or f"compacted at {told.compact_revision}"
                    raise StoreUnavailable(f"etcd at {self.address} tells no more changes: {why}")
                yield told.events
        finally:
            call.cancel()
            del call  # see _told_as_a_store

    async def grant(self, ttl_s: int) -> tuple[int, int]:
        """A lease: its id, and for how many seconds it runs."""
        with _told_as_a_store(self.address):
            granted: pb.LeaseGrantResponse = await self._call(self._leases.LeaseGrant, pb.LeaseGrantRequest(TTL=ttl_s))
        return granted.ID, granted.TTL

    async def keep(self, lease: int, ttl_s: float) -> NoReturn:
        """Renew a lease three times while it runs, until that fails."""
        while True:
            with _told_as_a_store(self.address):
                async with asyncio.timeout(ttl_s * 2 / 3):
                    answer = await self._call(self._renew, pb.LeaseKeepAliveRequest(ID=lease))
            if answer is grpc.aio.EOF or answer.TTL <= 0:
                raise StoreUnavailable(f"etcd at {self.address}: the lease has run out")
            await asyncio.sleep(ttl_s / 3)

    async def _renew(self, request: pb.LeaseKeepAliveRequest, **how: Any) -> Any:
        """By a stream of its own: a stream has the token that it began with, and etcd looks at it each time."""
        call = self._leases.LeaseKeepAlive(**how)
        try:
            await _write(call, request)
            answer = await call.read()
            await call.done_writing()  # no sooner: etcd's grpc-proxy then ends the stream without an answer
            await call.code()  # etcd ends it, too: one that is cancelled would be a warning in its log
            return answer
        finally:
            call.cancel()
            del call  # see _told_as_a_store

    async def revoke(self, lease: int) -> None:
        """End a lease, and with it what was written under it. One that has run out is no error."""
        try:
            with _told_as_a_store(self.address):
                await self._call(self._leases.LeaseRevoke, pb.LeaseRevokeRequest(ID=lease))
        except StoreUnavailable as error:
            cause = error.__cause__
            if not isinstance(cause, grpc.aio.AioRpcError) or cause.code() is not grpc.StatusCode.NOT_FOUND:
                raise


async def is_with_most(config: EtcdConfig, member: Client, key: str) -> bool:
    """Whether most of the endpoints answer for the same etcd as this member. One that was set up anew is its own."""

    async def whose(address: str) -> int | None:
        with contextlib.suppress(StoreUnavailable):
            async with Client(config, address) as etcd:
                return (await etcd.do(get(key))).header.cluster_id
        return None

    others = [address for address in dict.fromkeys(config.endpoints) if address != member.address]
    if not others:
        return True
    its = (await member.do(get(key))).header.cluster_id
    return 2 * (1 + (await asyncio.gather(*map(whose, others))).count(its)) > 1 + len(others)


async def _write(call: Any, request: Any) -> None:
    """Send a request of a stream. Where the other side has ended it, the next read() says why."""
    with contextlib.suppress(asyncio.InvalidStateError):
        await call.write(request)


def _channel(config: EtcdConfig, address: str) -> grpc.aio.Channel:
    if not config.cacert:
        return grpc.aio.insecure_channel(address, options=_OPTIONS)
    authority, certificate, key = _files(config.cacert, config.cert, config.key).now().pems
    credentials = grpc.ssl_channel_credentials(authority, key, certificate)
    return grpc.aio.secure_channel(address, credentials, options=_OPTIONS)


@functools.cache
def _files(authority: str, certificate: str, key: str) -> ClientFiles:
    """They outlive a connection: the next one is made with the last that worked. Raises BadInput where none did."""
    return ClientFiles("etcd", authority, certificate, key)

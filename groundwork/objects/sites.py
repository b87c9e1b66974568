"""Object storage in three sites that share nothing: each has a `sitestore`, and any one site may be lost.

Calls go to the store of the own site, or to the next one while that is away or cut off. A link that is cut looks whole
for some seconds: so when one store fails, the others are asked whether they work before anything is sent to them.
A store that hangs returns no error until its connection times out, which takes longer than a lease. So a silent store
is pinged, and its calls are given up if it does not answer, or says that its disk hangs, while another store works.
Calls go back to a store that failed once it has passed a trial, or when there is no better one.

The first listing tells which cluster the stores belong to, and each later request names that cluster. So the store of
another cluster, at a mistyped address, refuses writes that nobody would read. Datanodes and metasrv begin with a
listing (generations.py). Requests also name the highest generation that a listing has told of. So the stores that
were given up by `begin-again` refuse them, when they turn up again.

Datanodes and metasrv, which give a `cluster_id`, also name the highest revision that an answer had. Three stores that
were all started in empty folders, or on older copies, then refuse everybody. Other programs name none: one that was
forgotten on some host must not stop the cluster.

A later generation may lack the newest objects. A client that appends to a log must not write behind that hole. So its
requests say that no later generation may answer them.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator, Sequence, Sized
from typing import Any, TypeVar

import grpc
import grpc.aio

from groundwork.core.errors import AlreadyExists, Lost, NotFound, StoreRefused, StoreUnavailable
from groundwork.objects.batches import ALONE_MAX, Batches
from groundwork.objects.keys import check_key, check_prefix
from groundwork.objects.link import Link
from groundwork.objects.site import TIMEOUT_S, Meant, Site
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc_errors import typed
from groundwork.runtime.uploads import WithPiece, upload

MESSAGE_BODY_MAX = 256 << 10  # what is larger goes in pieces, and does not pass through the log of the stores
PIECE_BYTES = 1 << 20
KEYS_MAX = 1_000  # in one message
LARGE_AT_ONCE = 8  # bodies of one get_many() that are read side by side
LOOK_AGAIN_S = 0.1
SILENT_S, PING_S = 0.75, 0.5  # calls wait and none is answered: then it is pinged, and has so long to answer that
NO_ROOM = "no_room"  # the kind of refusal by which a store that works sends a large body on to the next one
NO_BODY = "no site that answers has the body"
ALL_FULL = "fewer than two sites have room beyond their reserve_bytes"
_REFUSALS = frozenset({grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.INVALID_ARGUMENT})
_NO_END = (1 << 64) - 1
T = TypeVar("T")


class SitesStore:
    """The ObjectStore port. `addresses`: that of the own site first. A body above `logged_bytes` goes in pieces.

    With `without`, the address of another store, reads find what there would be if that one were lost. Where more
    than `alone_max` small calls of one kind are under way, the others share messages. With `cluster_id`, not even the
    first listing is believed of a single store of another cluster. With `appends`, stores that begin again refuse it.
    """

    def __init__(
        self, addresses: Sequence[str], tls: TlsConfig | None, logged_bytes: int = MESSAGE_BODY_MAX, without: str = "",
        alone_max: int = ALONE_MAX, cluster_id: str = "", appends: bool = False,
    ) -> None:  # fmt: skip
        self._addresses, self._tls, self._logged_bytes = addresses, tls, logged_bytes
        self._without, self._names_revision = without, bool(cluster_id)
        self._meant = Meant(cluster_id=cluster_id, generation=0, no_later=appends, revision=0)
        self._sites: list[Site] = []
        self._has_listed = False
        self.refusals_for_room = 0  # each store would have said the same, to anybody
        self._tried = asyncio.Event()
        self._up, self._down = Link(between_sites=True), Link()
        self._creates = Batches(self._create, self._create_many, alone_max)
        self._gets = Batches(self._look_at, self._look_at_many, alone_max)
        self._lists = Batches(self._list, self._list_many, alone_max)

    async def close(self) -> None:
        """Hang up, before the event loop ends."""
        for site in self._sites:
            await site.close()

    def unreached(self) -> tuple[str, ...]:
        """The addresses to which there has been no connection for long. Ask every second or so."""
        return tuple(site.address for site in self._sites if site.is_unreached())

    def have_begun_again(self) -> bool:
        """Whether most stores refuse this client because they have begun again. One alone may have, by mistake."""
        return 2 * sum(site.has_begun_again for site in self._sites) > len(self._sites)

    async def create(self, key: str, body: bytes | memoryview) -> None:
        check_key(key)
        if len(body) <= self._logged_bytes:
            request = pb.CreateRequest(key=key, body=bytes(body), **self._meant)
            reply = await self._creates.call(request, key, len(body))
        else:
            reply = await self._ask(f"create {key}", lambda site: _put(site, self._up, key, body, self._meant))
        if reply.existed:
            raise AlreadyExists(f"{key} exists")

    async def _create(self, request: pb.CreateRequest) -> pb.CreateReply:
        reply: pb.CreateReply = await self._ask(
            _named("create", request.key, request.also), lambda site: site.stub.Create(request, timeout=TIMEOUT_S)
        )
        self._has_seen(request.generation, reply.revision)
        return reply

    def _has_seen(self, generation: int, revision: int) -> None:
        if self._names_revision and generation == self._meant["generation"] and revision > self._meant["revision"]:
            self._meant = self._meant | {"revision": revision}

    async def _create_many(self, requests: Sequence[pb.CreateRequest]) -> Sequence[pb.CreateReply]:
        first, *also = requests
        reply = await self._create(pb.CreateRequest(key=first.key, body=first.body, also=also, **self._meant))
        return [reply, *reply.also]

    async def get(self, key: str) -> bytes:
        body = await self._found(key, await self._gets.call(check_key(key), key))
        if body is None:
            raise NotFound(f"{key} does not exist")
        return body

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        check_key(key)
        request = pb.ReadRequest(key=key, start=start, end=end, without=self._without, **self._meant)
        body: bytes = await self._read_anywhere(
            f"get {key}", lambda site: _read(site, self._down, request, end - start)
        )
        return body

    async def get_many(self, keys: Sequence[str]) -> Sequence[bytes | None]:
        async def body(key: str, found: pb.Found) -> bytes | None:
            try:
                return await self._found(key, found)
            except Lost:
                return b""

        looked = dict(zip(keys, await self._look(keys), strict=True))
        bodies = {key: await body(key, found) for key, found in looked.items() if not found.left_out_bytes}
        large = [key for key in looked if key not in bodies]
        for at in range(0, len(large), LARGE_AT_ONCE):
            some = large[at : at + LARGE_AT_ONCE]
            bodies.update(zip(some, await asyncio.gather(*(body(key, looked[key]) for key in some)), strict=True))
        return [bodies[key] for key in keys]

    async def _look_at(self, key: str) -> pb.Found:
        return (await self._look([key]))[0]

    async def _look_at_many(self, keys: Sequence[str]) -> Sequence[pb.Found]:
        """Small ones for which an answer had no room are asked for again: to read each would take a connection."""
        found: dict[str, pb.Found] = {}
        left = list(dict.fromkeys(keys))
        try:
            while left:
                found.update(zip(left, await self._look(left), strict=True))
                left = [key for key in left[1:] if 0 < found[key].left_out_bytes <= MESSAGE_BODY_MAX]
        except StoreUnavailable:
            return []  # each is asked for by itself, so that one object that cannot be read fails no other
        return [found[key] for key in keys]

    async def _look(self, keys: Sequence[str]) -> Sequence[pb.Found]:
        for key in keys:
            check_key(key)
        found: list[pb.Found] = []
        for some in _parts(keys):
            request = pb.GetRequest(keys=some, without=self._without, **self._meant)
            reply = await self._read_anywhere(f"get {some[0]}", lambda site: site.stub.Get(request, timeout=TIMEOUT_S))  # noqa: B023  # awaited here
            self._has_seen(request.generation, reply.revision)
            found += reply.found
        return found

    async def _found(self, key: str, found: pb.Found) -> bytes | None:
        if found.lost:
            raise _lost(key)
        what = found.WhichOneof("what")
        if what != "left_out_bytes":
            return found.body if what == "body" else None
        # Without an end: the object may have been replaced meanwhile, by a larger one.
        request = pb.ReadRequest(key=key, end=_NO_END, without=self._without, **self._meant)
        try:
            body: bytes | None = await self._read_anywhere(
                f"get {key}", lambda site: _read(site, self._down, request, found.left_out_bytes)
            )
        except NotFound:
            body = None  # deleted meanwhile
        return body

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        check_prefix(prefix)
        keys: list[str] = []
        while True:
            after = keys[-1] if keys else start_after
            request = pb.ListRequest(prefix=prefix, start_after=after, **self._meant)
            reply = await self._lists.call(request, prefix)
            keys += reply.keys
            if not reply.more:
                return keys

    async def _list(self, request: pb.ListRequest) -> pb.ListReply:
        """Stores may have been given an id of their own. Where most have another, their markers say whose they are."""
        try:
            reply: pb.ListReply = await self._read_anywhere(
                _named("list", request.prefix, request.also), lambda site: site.stub.List(request, timeout=TIMEOUT_S)
            )
        except StoreUnavailable:
            if not self._has_listed and 2 * sum(site.is_foreign for site in self._sites) > len(self._sites):
                self._meant = self._meant | {"cluster_id": "", "generation": 0}
            raise
        self._has_listed = True
        if self._meant["cluster_id"] in ("", reply.cluster_id) and reply.generation >= self._meant["generation"]:
            if reply.generation > self._meant["generation"]:
                self._meant = self._meant | {"revision": 0}
            self._meant = self._meant | {"cluster_id": reply.cluster_id, "generation": reply.generation}
            self._has_seen(reply.generation, reply.revision)
        return reply

    async def _list_many(self, requests: Sequence[pb.ListRequest]) -> Sequence[pb.ListReply]:
        first, *also = requests
        reply = await self._list(
            pb.ListRequest(prefix=first.prefix, start_after=first.start_after, also=also, **self._meant)
        )
        return [reply, *reply.also]

    async def delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            check_key(key)
        for some in _parts(keys):
            request = pb.DeleteRequest(keys=some, **self._meant)
            await self._ask(f"delete {some[0]}", lambda site: site.stub.Delete(request, timeout=TIMEOUT_S))  # noqa: B023  # awaited here

    async def _read_anywhere(self, what: str, call: Callable[[Site], Any]) -> Any:
        """As _ask(), but a read does no harm twice: where one site fails and another is there, that one is asked."""
        for _ in self._addresses[1:]:
            try:
                return await self._ask(what, call)
            except StoreRefused:
                raise
            except StoreUnavailable:
                if not any(site.is_there or site.is_on_trial for site in self._sites):
                    raise
        return await self._ask(what, call)

    async def _ask(self, what: str, call: Callable[[Site], Any], full: Sequence[Site] = (), denials: int = 0) -> Any:
        """Once, at one site that has room. Raises StoreUnavailable: the outcome of a change is not known then.

        Each store has an [access] of its own. So this program counts as not let in only where half of them say so.
        """
        site = await self._choose(full)
        try:
            answer = await self._watched(site, call)
        except TimeoutError:
            raise StoreUnavailable(f"{what} at {site.address}: that store hangs; its outcome is not known") from None
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.NOT_FOUND:
                raise NotFound(error.details()) from error
            has_next = len(full) + 1 < len(self._sites)
            if getattr(typed(error), "kind", "") == NO_ROOM and has_next:
                return await self._ask(what, call, (*full, site), denials)  # nothing was begun there
            if error.code() is grpc.StatusCode.PERMISSION_DENIED and has_next and 2 * (denials + 1) < len(self._sites):
                self._failed(site, error)
                return await self._ask(what, call, (*full, site), denials + 1)
            message = f"{what} at {site.address}: {error.details()}"
            self.refusals_for_room += ALL_FULL in message
            if error.code() in _REFUSALS:
                raise StoreRefused(message) from error
            if error.code() is not grpc.StatusCode.ABORTED:  # that is said by a store which works
                self._failed(site, error)
            raise StoreUnavailable(f"{message}; its outcome is not known") from error
        site.answered()
        return answer

    async def _watched(self, site: Site, call: Callable[[Site], Any]) -> Any:
        """The answer to a call. Raises TimeoutError where it is given up."""
        if not site.waiting:
            site.heard_s = asyncio.get_running_loop().time()
        if site.watch is None or site.watch.done():
            site.watch = asyncio.create_task(self._watch(site))
        async with asyncio.timeout(None) as patience:
            site.waiting[patience] = None
            try:
                return await call(site)
            finally:
                site.waiting.pop(patience, None)

    async def _watch(self, site: Site) -> None:
        """For as long as calls wait for it."""
        now_s = asyncio.get_running_loop().time
        while site.waiting:
            heard_s = site.heard_s
            await asyncio.sleep(heard_s + SILENT_S - now_s())
            if not site.waiting or site.heard_s != heard_s:
                continue
            if await self._hangs(site):
                site.failed()
                while site.waiting:
                    site.waiting.popitem()[0].reschedule(now_s())
            site.heard_s = now_s()

    async def _hangs(self, site: Site) -> bool:
        """Whether it has passed no ping when another store is known to work. A large body may just take long."""
        for other in self._sites:  # after a restart of theirs they are not connected, and nobody has needed them since
            other.channel.get_state(try_to_connect=True)
        asked = [ping := asyncio.create_task(site.answers(pb.GetRequest(ping=True)))]
        try:
            await asyncio.wait(asked, timeout=PING_S)
            if ping.done() and ping.result():
                return False
            others = [other for other in self._sites if other is not site and other.is_there]
            request = pb.GetRequest(**self._meant)
            asked += (asyncio.create_task(other.answers(request)) for other in others)
            for answer in asyncio.as_completed(asked):
                if await answer:
                    return not (ping.done() and ping.result())
            return False
        finally:
            for task in asked:
                task.cancel()

    def _failed(self, site: Site, error: grpc.aio.AioRpcError) -> None:
        """The last store that works is not left for one body that it cannot get: writes would go to a broken one."""
        others = [other for other in self._sites if other is not site and other.is_there]
        stays = (error.details() or "").endswith(NO_BODY) and all(other.is_in_doubt for other in others)
        if stays or site.failed(error):
            for other in others:
                other.try_out(self._meant, self._tried.set)

    async def _choose(self, full: Sequence[Site] = ()) -> Site:
        """The first that is there, and not `full`. While none is, one that can say what is wrong, or else the first."""
        if not self._sites:  # a channel belongs to the loop that it is made on
            self._sites = [Site(address, self._tls) for address in self._addresses]
        sites = [site for site in self._sites if site not in full] if full else self._sites
        while (there := next((site for site in sites if site.is_there), None)) is None:
            if not any(site.is_on_trial for site in sites):
                return next((site for site in sites if site.is_connected), sites[0])
            self._tried.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LOOK_AGAIN_S):  # one that failed may be asked again meanwhile
                    await self._tried.wait()
        if there.is_in_doubt and (well := [site for site in sites if site.is_there and not site.is_in_doubt]):
            there.try_out(self._meant, self._tried.set)
            return well[0]
        return there


def _named(call: str, key: str, also: Sized) -> str:
    return f"{call} {key} and {len(also)} more" if also else f"{call} {key}"


def _parts(keys: Sequence[str]) -> Iterator[Sequence[str]]:
    return (keys[at : at + KEYS_MAX] for at in range(0, len(keys), KEYS_MAX))


async def _put(site: Site, link: Link, key: str, body: bytes | memoryview, meant: Meant) -> pb.CreateReply:
    async def requests() -> AsyncIterator[WithPiece]:
        for start in range(0, len(body), PIECE_BYTES):
            request = pb.PutRequest(key="" if start else key, size=len(body), **meant)
            yield WithPiece(request, memoryview(body)[start : start + PIECE_BYTES])

    with link.time_for(len(body), TIMEOUT_S) as time_s:
        reply: pb.CreateReply = await upload(site.stub.Put, requests(), time_s)
    return reply


async def _read(site: Site, link: Link, request: pb.ReadRequest, size: int) -> bytes:
    with link.time_for(size, TIMEOUT_S) as time_s:
        pieces, call = [], site.stub.Read(request, timeout=time_s)
        try:
            async for piece in call:
                if piece.lacks:
                    raise _lost(request.key)
                pieces.append(piece.body)
        finally:
            call.cancel()  # one that is not read to its end keeps its connection
    return b"".join(pieces)


def _lost(key: str) -> Lost:
    return Lost(f"{key} is lost: no site has a copy of it any more")

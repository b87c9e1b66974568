"""What the store answers: to datanodes and metasrv, and to its processes in the other sites."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sized
from typing import TYPE_CHECKING, Any, cast

import grpc

from groundwork.core.consensus import DISK_HANGS, Consensus
from groundwork.core.errors import BadInput, NotFound, StoreUnavailable
from groundwork.core.manifest import is_manifest
from groundwork.objects.keys import METADATA, check_key, check_prefix
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import ObjectsServicer, OperatorsServicer, SitesServicer
from groundwork.runtime.rpc_checks import certificate_names
from groundwork.runtime.uploads import field_head
from sitestore.agreement import Agreement
from sitestore.copies import Copies
from sitestore.core import commands
from sitestore.core.body import BODY_BYTES_MAX, INLINE_BYTES, LOGGED_BYTES, PIECE_BYTES, Body, check_file
from sitestore.core.commands import Create, Delete, Name, Outcome
from sitestore.machine import Machine
from sitestore.neighbours import LOOK_S, Neighbours
from sitestore.set_back import SetBack

if TYPE_CHECKING:
    from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import OperatorsAsyncStub

Request = pb.CreateRequest | pb.PutRequest | pb.GetRequest | pb.ReadRequest | pb.ListRequest | pb.DeleteRequest
DISK_LOOK_S = 0.5
GET_BYTES_MAX = 8 << 20
FETCHED_AT_ONCE = 64  # for one request, of the bodies that this site lacks: each takes a way to another site and back
KEYS_MAX = 1_000  # in one request
LISTED_MAX = 5_000  # in one answer: each takes a way to the leader and back, and who seals a lane waits for them
# Messages with several creates that are committed at once. The leader takes only so many commands and calls,
# and an append waits for all that came before it.
SHARED_CREATES_MAX = 4


class Objects(ObjectsServicer):
    """For datanodes and metasrv."""

    def __init__(
        self, machine: Machine, agreement: Agreement, copies: Copies, neighbours: Neighbours, peers: Mapping[str, str],
        cluster_id: str, generation: int,
    ) -> None:  # fmt: skip
        """`peers` are the addresses of all stores, by their names."""
        self._machine, self._agreement, self._copies, self._neighbours = machine, agreement, copies, neighbours
        self._names = {address: name for name, address in peers.items()} | {"": ""}
        self._cluster_id, self._generation = cluster_id, generation
        self._shared_creates = asyncio.Semaphore(SHARED_CREATES_MAX)
        self.set_back = SetBack(machine, agreement)

    def _check_revision(self, request: Request, context: Any) -> Awaitable[None]:
        """Raise StoreUnavailable where the stores have less than their clients have seen."""
        seen = request.revision if request.generation == self._generation else 0
        return self.set_back.check(seen, lambda: ", ".join(sorted(certificate_names(context.auth_context()) or ())))

    def _revision_for(self, request: Request) -> int:
        return self._machine.names.revision if request.generation == self._generation else 0

    async def Create(self, request: pb.CreateRequest, context: Any) -> pb.CreateReply:
        _check_count("also", request.also)
        await self._check_revision(request, context)
        taken = [self._checked(request)]
        with contextlib.suppress(BadInput, StoreUnavailable):  # that one is not begun: sent by itself, it is told why
            taken.extend(map(self._checked, request.also))
        if len(taken) == 1:
            first = await self._agreement.commit(taken[0])
            return pb.CreateReply(existed=first is Outcome.EXISTED, revision=self._revision_for(request))
        async with self._shared_creates:
            first, *others = await self._agreement.commit_each(taken)
        also = [pb.CreateReply(existed=outcome is Outcome.EXISTED) for outcome in others]
        return pb.CreateReply(existed=first is Outcome.EXISTED, also=also, revision=self._revision_for(request))

    def _checked(self, request: pb.CreateRequest) -> commands.Create:
        key, body = check_key(request.key), request.body
        if len(body) > LOGGED_BYTES:
            raise BadInput("body", f"it has {len(body)} bytes: above {LOGGED_BYTES} it must be put in pieces")
        if len(body) > INLINE_BYTES:
            self._neighbours.check_room(makes_room=is_manifest(key) or key.startswith(METADATA))
        return Create(key, body)

    async def Put(self, requests: AsyncIterator[pb.PutRequest], context: Any) -> AsyncIterator[pb.CreateReply]:
        first = await anext(aiter(requests))
        check_key(first.key)
        self._agreement.check_disk()
        if not first.size:
            raise BadInput("size", "an empty body is created, and not put in pieces")
        await self._check_revision(first, context)
        self._neighbours.check_room()
        # A file is named after this site's place in the log. Far behind the others, it would be too old from the start.
        is_behind = self._neighbours.missed(self._machine.names.revision) != 0
        await (self._agreement.caught_up() if is_behind else self._agreement.is_led())

        async def pieces() -> AsyncIterator[bytes]:
            yield first.piece
            async for request in requests:
                yield request.piece

        body = await self._unless_it_hangs(self._copies.put_aside(_whole(pieces(), first.size), first.size))
        outcome = await self._agreement.commit(Name(first.key, body.file, body.size, body.sums))
        if outcome is Outcome.TOO_OLD:  # not UNAVAILABLE: this store works, and a farther one would take longer still
            await context.abort(
                grpc.StatusCode.ABORTED, "the body was on its way for too long, and may have been swept: put it again"
            )
        yield pb.CreateReply(existed=outcome is Outcome.EXISTED)

    async def _unless_it_hangs(self, putting: Awaitable[Body]) -> Body:
        """Give a put up when the disk hangs. Its client does not ping a store that answers its other calls."""

        async def watch() -> None:
            while not self._machine.bodies_hang:  # noqa: ASYNC110  # time alone changes it
                await asyncio.sleep(DISK_LOOK_S)
            patience.reschedule(0)

        try:
            async with asyncio.timeout(None) as patience:
                watching = asyncio.create_task(watch())
                return await putting
        except TimeoutError:
            raise StoreUnavailable(f"this site could not write it: {DISK_HANGS}") from None
        finally:
            watching.cancel()

    async def Get(self, request: pb.GetRequest, context: Any) -> pb.GetReply:
        if not request.keys:  # a ping, or a trial: the client asks whether its calls should come here
            self._agreement.check_disk()
        if request.ping:
            return pb.GetReply()
        _check_count("keys", request.keys)
        without = self._store_at(request.without)
        await self._check_revision(request, context)
        await self._agreement.caught_up()
        await self._copies.second_look.at(request.keys)
        reply = pb.GetReply(revision=self._revision_for(request))
        left, wanted = GET_BYTES_MAX, list[tuple[str, Body, pb.Found]]()
        for key in request.keys:
            body = self._machine.names.find(key)
            if body is None:
                reply.found.add()
            elif key in self._machine.lost:
                reply.found.add(body=b"", lost=True)
            elif body.size > left or body.pieces > 1:
                reply.found.add(left_out_bytes=body.size)
            else:
                wanted.append((key, body, reply.found.add()))
                left -= body.size
        here = await self._copies.here([body for _, body, _ in wanted])
        lacking = []
        for (key, body, found), content in zip(wanted, here, strict=True):
            if content is None:
                lacking.append((key, body, found))
            else:
                found.body = content

        async def fetch(key: str, body: Body, found: pb.Found) -> None:
            with contextlib.suppress(NotFound):  # deleted meanwhile
                found.body = await self._piece(key, body, 0, without)

        for at in range(0, len(lacking), FETCHED_AT_ONCE):
            await asyncio.gather(*(fetch(*one) for one in lacking[at : at + FETCHED_AT_ONCE]))
        return reply

    async def Read(self, request: pb.ReadRequest, context: Any) -> AsyncIterator[pb.Piece]:
        without = self._store_at(request.without)
        await self._check_revision(request, context)
        await self._agreement.caught_up()
        await self._copies.second_look.at([request.key])
        body = self._machine.names.find(request.key)
        if body is None:
            raise NotFound(f"{request.key} does not exist")
        if request.key in self._machine.lost:
            yield pb.Piece(lacks=True)
            return
        end = min(request.end, body.size)
        for number in range(request.start // PIECE_BYTES, -(-end // PIECE_BYTES)):
            piece, at = await self._piece(request.key, body, number, without), number * PIECE_BYTES
            part = memoryview(piece)[max(0, request.start - at) : end - at]
            # It is encoded here, since protobuf would copy it three times.
            yield cast(pb.Piece, field_head(pb.Piece.BODY_FIELD_NUMBER, len(part)) + part)

    def _store_at(self, address: str) -> str:
        if address not in self._names:
            raise BadInput("without", f"{address} is none of the stores: {', '.join(filter(None, self._names))}")
        return self._names[address]

    async def _piece(self, key: str, body: Body, number: int, without: str) -> bytes:
        try:
            return await self._copies.piece(key, body, number, without)
        except StoreUnavailable as error:
            if self._machine.names.find(key) != body:
                raise NotFound(f"{key} was deleted") from error
            raise StoreUnavailable(f"{key}: {error}") from error

    async def List(self, request: pb.ListRequest, context: Any) -> pb.ListReply:
        _check_count("also", request.also)
        check_prefix(request.prefix)
        await self._check_revision(request, context)
        await self._agreement.caught_up()
        keys = self._machine.names.under(request.prefix, request.start_after, LISTED_MAX)
        reply = pb.ListReply(
            keys=keys, more=len(keys) == LISTED_MAX, cluster_id=self._cluster_id, generation=self._generation,
            revision=self._machine.names.revision,
        )  # fmt: skip
        left = LISTED_MAX - len(keys)
        for asked in request.also:
            if not left:
                break
            keys = self._machine.names.under(check_prefix(asked.prefix), asked.start_after, left)
            reply.also.add(keys=keys, more=len(keys) == left)
            left -= len(keys)
        return reply

    async def Delete(self, request: pb.DeleteRequest, context: Any) -> pb.DeleteReply:
        _check_count("keys", request.keys)
        await self._check_revision(request, context)
        await self._agreement.commit(Delete([check_key(key) for key in request.keys]))
        return pb.DeleteReply()


class Sites(SitesServicer):
    """For the other sites."""

    def __init__(self, agreement: Agreement, copies: Copies) -> None:
        self._agreement, self._copies = agreement, copies

    async def Propose(self, request: pb.ProposeRequest, context: Any) -> pb.ProposeReply:
        _check_count("also", request.also)
        raws = [request.command, *request.also]
        for raw in raws:
            commands.check(raw)
        if len(raws) == 1:
            return await self._propose(raws[0])
        first, *also = await asyncio.gather(*map(self._propose, raws))
        first.also.extend(also)
        return first

    async def _propose(self, raw: bytes) -> pb.ProposeReply:
        outcome = await self._agreement.propose(raw)
        return pb.ProposeReply(leads=outcome is not None, outcome=outcome or 0)

    async def Latest(self, request: pb.LatestRequest, context: Any) -> pb.LatestReply:
        revision = await self._agreement.latest(request.term)
        return pb.LatestReply(leads=revision is not None, revision=revision or 0)

    async def Keep(self, requests: AsyncIterator[pb.KeepRequest], context: Any) -> AsyncIterator[pb.KeepReply]:
        first = await anext(aiter(requests))
        self._agreement.check_disk()  # a piece of each would wait in memory for as long as the disk hangs

        async def pieces() -> AsyncIterator[bytes]:
            yield first.piece
            async for request in requests:
                yield request.piece

        await self._copies.keep_if_room(check_file(first.file), _whole(pieces(), first.size), first.size)
        yield pb.KeepReply()

    async def Copy(self, request: pb.CopyRequest, context: Any) -> pb.Piece:
        piece = await self._copies.own_piece(request.key, request.body, request.piece)
        if request.also and not piece.lacks:
            piece.also.extend(await self._copies.in_bulk.own(request.also))
        return pb.Piece(lacks=piece.lacks) if request.check_only else piece


class Operators(OperatorsServicer):
    """For `metactl stores`, and for the other sites."""

    def __init__(
        self, status: Callable[[], pb.StatusReply], consensus: Consensus, others: "Mapping[str, OperatorsAsyncStub]"
    ) -> None:
        self._status, self._consensus, self._others = status, consensus, others

    async def Status(self, request: pb.StatusRequest, context: Any) -> pb.StatusReply:
        if not request.of:
            return self._status()
        if request.of not in self._others:
            raise BadInput("of", f"it is none of the other stores: {', '.join(self._others)}")
        try:
            return await self._others[request.of].Status(pb.StatusRequest(padding=request.padding), timeout=LOOK_S)
        except grpc.aio.AioRpcError as error:
            raise StoreUnavailable(f"{request.of} does not answer: {error.details()}") from error

    async def Lead(self, request: pb.LeadRequest, context: Any) -> pb.LeadReply:
        await self._consensus.transfer(request.to)
        return pb.LeadReply()


def _check_count(field: str, items: Sized) -> None:
    if len(items) > KEYS_MAX:
        raise BadInput(field, f"{len(items)} at once: at most {KEYS_MAX} are allowed")


async def _whole(pieces: AsyncIterator[bytes], size: int) -> AsyncIterator[bytes]:
    """A body that comes in pieces. Raises BadInput unless each has 1 MiB but the last.

    Raises StoreUnavailable where the end is missing: a stream that breaks may look like one that ends.
    """
    if size > BODY_BYTES_MAX:
        raise BadInput("size", f"{size} bytes: an object may have {BODY_BYTES_MAX}")
    left = size
    async for piece in pieces:
        if len(piece) != min(left, PIECE_BYTES):
            raise BadInput("piece", f"each must have {PIECE_BYTES} bytes, the last one what is left of `size`")
        left -= len(piece)
        yield piece
        if not left:
            return
    raise StoreUnavailable(f"only {size - left} of {size} bytes came")

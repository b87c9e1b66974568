"""Large bodies are in two sites before they get a name. Whatever a site lacks it copies.

A site without room beyond its reserve takes no large body, and puts off copying those that it lacks. It still heals.
"""

import asyncio
import itertools
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence, Set

import grpc.aio
import msgspec
import structlog

from groundwork.core.consensus import Consensus
from groundwork.core.errors import NotFound, Refused, StoreUnavailable
from groundwork.core.ports import Workers
from groundwork.objects.keys import METADATA
from groundwork.objects.link import Link
from groundwork.objects.sites import NO_BODY
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1 import sitestore_pb2_grpc as pb_grpc
from groundwork.runtime.clock import boottime_ms
from groundwork.runtime.uploads import WithPiece, upload
from sitestore.agreement import Agreement
from sitestore.arriving import Arriving
from sitestore.bodies import Bodies
from sitestore.core.body import PIECE_BYTES, Body, check_file, file_name
from sitestore.in_bulk import InBulk
from sitestore.machine import Machine
from sitestore.pace import Pace
from sitestore.retries import RETRY_S, Retries
from sitestore.second_look import SecondLook
from sitestore.sources import Sources

log = structlog.get_logger()
COPIES_MIN = 2
STALLED_S = 0.5  # the witness stands in for a site that has taken no piece for so long
PATIENCE_S = 0.25  # a reader waits so long for one site, before the other one is asked, too
PUTS_AT_ONCE = 32  # large bodies from this site's clients; each has some MiB in memory
SENDS_MAX = 2 * PUTS_AT_ONCE  # beyond so many, the slower site gets no third copy at once: it fetches one later
COPIES_AT_ONCE = 8
SYNCED_AT_ONCE = 256
COPIED_BYTES_A_SECOND = 32 << 20  # in the background, so that writers hardly feel it
DEADLINE_S = 10.0


async def _any_done(waiting: "set[asyncio.Task[None]]", failed: list[str]) -> bool:
    """Whether one of them ended well; then the others go on. Adds to `failed` why not."""
    while waiting:
        done, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        failed += [str(task.exception()) for task in done if task.exception() is not None]
        if any(task.exception() is None for task in done):
            return True
    return False


class Copies:
    """`sites` are the other sites, by their names."""

    def __init__(
        self,
        machine: Machine,
        bodies: Bodies,
        workers: Workers,
        sites: "Mapping[str, pb_grpc.SitesAsyncStub]",
        agreement: Agreement,
        consensus: Consensus,
        cluster_id: str,
        witness: str | None = None,
    ) -> None:
        self._machine, self._bodies, self._workers = machine, bodies, workers
        self._sites, self._agreement, self._consensus = sites, agreement, consensus
        self._cluster_id, self._witness = cluster_id, witness
        self._arriving: set[str] = set()
        self._sending: set[asyncio.Task[None]] = set()
        self._puts = asyncio.Semaphore(PUTS_AT_ONCE)
        self._stalled = False  # the other site of a pair was, and has taken no body since
        self.retries = Retries()
        self._damaged: set[Body] = set()
        self.times_damaged, self.last_damaged_ms = 0, 0.0  # for the operator: healing hides a disk that fails
        self._copied = Counter[str]()  # in this round of fill()
        self._sources, self._links = Sources(sites), {site: Link(between_sites=True) for site in sites}
        self.second_look = SecondLook(machine, bodies, workers, self._sources, cluster_id)
        self.in_bulk = InBulk(machine, bodies, workers, self._sources, cluster_id)
        self._copying = Pace(COPIED_BYTES_A_SECOND)

    # ---------------------------------------------------------------- putting aside

    async def put_aside(self, pieces: AsyncIterator[bytes], size: int) -> Body:
        """Take in a large body that has no name yet; two sites hold it when this returns.

        Raises StoreUnavailable, and Refused where this site has no room: then nothing was begun.
        """
        async with self._puts:
            arriving = Arriving(size)
            try:
                with self._bodies.room_for(size):
                    return await self._put_aside(pieces, arriving)
            finally:
                arriving.let_go()

    async def _put_aside(self, pieces: AsyncIterator[bytes], arriving: Arriving) -> Body:
        # Its place in the log is read before its first byte is written: a sweep spares all that was begun later.
        file, witness = file_name(self._machine.names.revision, secrets.token_hex(8)), {self._witness}
        sending = self._begin_to_send(self._sites.keys() - witness, file, arriving)
        try:
            arriving.body = body = await self.keep(file, arriving.passed_on(pieces))
            arriving.news.set()
            await self._second_copy(file, arriving, sending)
        except BaseException:
            for task in sending:
                task.cancel()
            if arriving.body is not None:
                self._bodies.drop_file(file)  # nobody will name it, and without a majority nothing is swept
            raise
        return body

    async def _second_copy(self, file: str, arriving: Arriving, sending: "set[asyncio.Task[None]]") -> None:
        """Return when another site has it. What is sent to the witness is added to `sending`."""
        failed: list[str] = []
        spare = self._sites.keys() & {self._witness}
        while spare and not self._stalled and not all(task.done() for task in sending):
            taken = arriving.taken  # a host without power refuses nothing
            done, _ = await asyncio.wait(sending, timeout=STALLED_S)
            self._stalled |= not done and taken == arriving.taken
        is_taken = any(task.done() and task.exception() is None for task in sending)
        standing_in = self._begin_to_send(set() if is_taken else spare, file, arriving)
        sending |= standing_in
        if is_taken or await _any_done(sending, failed):
            for task in standing_in:
                task.cancel()  # what comes after the witness has given this body up would stay there
            for task in sending if len(self._sending) > SENDS_MAX else ():
                task.cancel()
            return
        raise StoreUnavailable(f"no other site took a copy of the body, and two must have it: {'; '.join(failed)}")

    def _begin_to_send(self, sites: Set[str], file: str, arriving: Arriving) -> "set[asyncio.Task[None]]":
        sending = {asyncio.create_task(self._send(site, file, arriving)) for site in sites}
        self._sending |= sending
        for task in sending:
            task.add_done_callback(self._sent)  # also where nobody waits any more: a failure holds a piece in memory
        return sending

    def _sent(self, task: "asyncio.Task[None]") -> None:
        self._sending.discard(task)
        if not task.cancelled() and task.exception() is not None:
            log.info("copy_not_taken", reason=str(task.exception()), means="that site copies it when it can")

    async def keep_if_room(self, file: str, pieces: AsyncIterator[bytes], size: int, gently: bool = False) -> None:
        """As keep(). Raises Refused where this site has no room."""
        with self._bodies.room_for(size):
            await self.keep(file, pieces, gently)

    async def keep(self, file: str, pieces: AsyncIterator[bytes], gently: bool = False) -> Body:
        """Write a large body to this site's disk; durable when this returns. For `gently`, see LargeFile.add()."""
        self._arriving.add(file)
        if not gently and not self._witness:  # a witness that stands in does not tell whether it still has its copy
            self._machine.note_new(file)
        try:
            with self._bodies.taken_in(file) as large:
                async for piece in pieces:
                    await self._workers.run(lambda piece=piece: large.add(piece, gently))  # type: ignore[misc]
                await self._workers.run(large.finish)
                self._machine.note_new(file)
                self.retries.written()
                return Body(large.size, large.sums, file=file)
        except OSError as error:
            raise StoreUnavailable(f"this site could not write it: {self.retries.not_written(error)}") from error
        finally:
            self._arriving.discard(file)

    async def _send(self, site: str, file: str, arriving: Arriving) -> None:
        async def requests() -> AsyncIterator[WithPiece]:
            for number in range(arriving.pieces):
                piece = await arriving.piece(number)
                if piece is None and (body := arriving.body) is not None:
                    piece = await self._read_back(body, number)
                if piece is None:
                    raise StoreUnavailable("it could not be read back")
                told = "" if number else file
                yield WithPiece(pb.KeepRequest(file=told, size=arriving.size, cluster_id=self._cluster_id), piece)

        try:
            with self._links[site].time_for(arriving.size, DEADLINE_S) as time_s:
                await upload(self._sites[site].Keep, requests(), time_s)
        except grpc.aio.AioRpcError as error:
            raise StoreUnavailable(f"{site}: {error.details()}") from error
        self._stalled &= site == self._witness

    async def _read_back(self, body: Body, number: int) -> bytes | None:
        """None also where this disk hangs: a site that waits for a piece does not copy the body from another site."""
        try:
            async with asyncio.timeout(DEADLINE_S):
                return await self._workers.run(lambda: self._bodies.read(body, number))
        except TimeoutError:
            return None

    # ---------------------------------------------------------------- reading

    async def here(self, bodies: Sequence[Body]) -> list[bytes | None]:
        """The first piece of each, in one go; None where this site lacks it."""
        if all(body.is_inline for body in bodies):
            return [body.inline for body in bodies]
        return await self._workers.run(lambda: self._bodies.read_each(bodies))

    async def piece(
        self, key: str, body: Body, number: int, without: str = "", patience_s: float | None = PATIENCE_S
    ) -> bytes:
        """One piece, from this site or else from another. Raises StoreUnavailable.

        With `without`, from all but that one. Raises NotFound where every one of these certainly lacks it.
        """
        found, to_blame = (body.inline, False) if body.is_inline else await self._read_here(key, body, number)
        if found is not None:
            return found
        self._heal(key, body, to_blame)
        request = pb.CopyRequest(body=msgspec.msgpack.encode(body), piece=number, cluster_id=self._cluster_id, key=key)
        reply = await self._sources.ask(request, body, without, patience_s)
        if reply is not None and not reply.lacks:
            return reply.body
        if without and reply is not None and await self._lacks(key, body, number):
            raise NotFound(f"{key} is nowhere but at {without}")
        self._machine.take_up(key, body)  # it may be lost: that is found out without room, too
        raise StoreUnavailable(NO_BODY)

    async def own_piece(self, key: str, raw: bytes, number: int) -> pb.Piece:
        """What this very site has, for another one. Raises NotFound where it lacks it, and it may come, or be there."""
        body = msgspec.msgpack.decode(raw, type=Body)
        if body.file:
            check_file(body.file)
        found, to_blame = await self._read_here(key, body, number)
        if found is None and not await self._lacks(key, body, number):
            raise NotFound("this site lacks it, too, or cannot read it now")
        if found is None:
            self._heal(key, body, to_blame)
        return pb.Piece(body=found or b"", lacks=found is None)

    async def _read_here(self, key: str, body: Body, number: int) -> tuple[bytes | None, bool]:
        """A piece, and whether the disk is to blame if there is none: it had the body before, and was really asked."""
        had, refused = self._machine.counts_as_here(key, body), self._bodies.reads_refused
        found = await self._workers.run(lambda: self._bodies.read(body, number))
        return found, had and refused == self._bodies.reads_refused

    def _heal(self, key: str, body: Body, to_blame: bool) -> None:
        """A piece could not be read here. A lost body stays lost, or the sites would search for it for ever."""
        if not self._machine.is_witness and self._machine.counts_as_here(key, body):
            self._tell_of_damage(key, to_blame)
            self._damaged.add(body)
            self._bodies.note_damage(body)
            self._machine.look_for({key: body})

    def _tell_of_damage(self, key: str, to_blame: bool) -> None:
        log.warning("body_damaged", key=key, means="this site had it, and copies it anew")
        if to_blame:
            self.times_damaged, self.last_damaged_ms = self.times_damaged + 1, boottime_ms()

    async def _lacks(self, key: str, body: Body, number: int) -> bool:
        """Whether this site certainly lacks a piece of what has this name.

        Where it does not know the name yet, or no more, nothing follows from what is on its disk.
        """

        def is_due() -> bool:
            return self._machine.names.find(key) == body

        return is_due() and await self._workers.run(lambda: self._bodies.lacks(body, number)) and is_due()

    async def _is_lost(self, key: str, body: Body, number: int) -> bool:
        """Whether every site certainly lacks a piece. One that is away, or cannot read its disk, may have it."""
        if not await self._lacks(key, body, number):
            return False
        request = pb.CopyRequest(body=msgspec.msgpack.encode(body), piece=number, cluster_id=self._cluster_id, key=key)
        for site in self._sites.values():
            try:
                reply = await site.Copy(request, timeout=DEADLINE_S)
            except grpc.aio.AioRpcError:
                return False
            if not reply.lacks:
                return False
        return True

    # ---------------------------------------------------------------- in the background

    async def fill(self) -> None:
        """Look on the disk for what the log names, and copy what is not there. For ever."""
        while True:
            await self._machine.has_unseen.wait()
            try:
                await self._agreement.caught_up()  # what was deleted meanwhile need not be looked for
            except StoreUnavailable:
                await asyncio.sleep(RETRY_S)
                continue
            self._machine.has_unseen.clear()
            self._sources.spare(self._consensus.leadership().leader_id)
            lacking = dict(self._machine.unseen if self._bodies.has_room() else self._machine.due)
            wanted = self.retries.due(lacking)
            for at in range(0, len(wanted), SYNCED_AT_ONCE):
                await self._find_all(wanted[at : at + SYNCED_AT_ONCE])
            if self._copied:
                log.info("bodies_copied", **self._copied, lacking=len(self._machine.unseen))
                self._copied.clear()
            waits_for_room = len(self._machine.due) < len(self._machine.unseen)
            # What came meanwhile does not wait: a witness keeps everything for as long as this site lacks anything.
            if waits_for_room or any(self._machine.unseen.get(key) == body for key, body in lacking.items()):
                await asyncio.sleep(RETRY_S)
                self._machine.has_unseen.set()

    async def _find_all(self, wanted: Sequence[tuple[str, Body]]) -> None:
        seen, spoiled = await self.in_bulk.look(wanted, self._damaged)
        for key, body in spoiled:
            self._tell_of_damage(key, to_blame=True)
            self._damaged.add(body)
        here = {key: body for key, body in seen if body.file not in self._arriving}  # its name may not be durable yet
        for key, body in await self.in_bulk.copy([one for one in wanted if one[0] not in here], self._copying):
            here[key] = body
            self._copied.update(bodies=1, size=body.size)
        left = [one for one in wanted if one[0] not in here]
        for some in (left[at : at + COPIES_AT_ONCE] for at in range(0, len(left), COPIES_AT_ONCE)):
            here.update(itertools.compress(some, await asyncio.gather(*(self._find(key, body) for key, body in some))))
            if any(body.file for _, body in some):  # all of the files may take many minutes, and operators watch
                await self._count_as_found(here)
                here.clear()  # one of them may be found damaged while the next files are copied
        await self._count_as_found(here)

    async def _count_as_found(self, here: Mapping[str, Body]) -> None:
        found = [(key, body) for key, body in here.items() if self._machine.unseen.get(key) == body]
        logged = [body for _, body in found if not body.file]  # a file has its name only once it is durable
        try:
            # Others count on them from now on, and the log may not have them any more: a power cut must not take them.
            if logged:
                await self._workers.run(self._bodies.sync(logged).result)
        except OSError:
            return  # which was logged: this process ends before it cuts its log
        self._damaged.difference_update(body for _, body in found)
        self._machine.found(found)

    async def _find(self, key: str, body: Body) -> bool:
        """Whether it is here now."""
        if body.file in self._arriving or self._machine.unseen.get(key) != body or self.retries.is_in_vain(body):
            return False
        if body not in self._damaged:
            has, damaged = await self._workers.run(lambda: (self._bodies.has(body), self._bodies.is_damaged(body)))
            if damaged:
                self._damaged.add(body)
            elif has:
                return True
        self._machine.new_files.pop(body.file, None)
        try:
            return await self._copy(key, body)
        except StoreUnavailable as error:
            log.debug("body_not_copied", key=key, reason=str(error))
            self.retries.failed(key, body)
        except Refused:
            if key in self._machine.due:
                await self._copying.spend(min(PIECE_BYTES, body.size))  # who has it answers with a piece
                await self._give_up_if_lost(key, body, 0)
                self._machine.put_off(key, body)
        return False

    async def _give_up_if_lost(self, key: str, body: Body, number: int) -> None:
        if await self._is_lost(key, body, number):
            log.warning("body_lost", key=key, size=body.size, means="every site says that it lacks it")
            self._machine.give_up(key, body, number)

    async def _copy(self, key: str, body: Body) -> bool:
        """Whether it is here now: the disk may be full. Raises StoreUnavailable; Refused where a file must wait."""

        async def fetch(number: int) -> bytes:
            await self._copying.spend(min(PIECE_BYTES, body.size))
            try:
                return await self.piece(key, body, number, patience_s=None)  # a slow link carries it once
            except StoreUnavailable:
                self.retries.missing[body] = number
                await self._give_up_if_lost(key, body, number)
                raise

        async def pieces() -> AsyncIterator[bytes]:
            for number in range(body.pieces):
                yield await fetch(number)

        if missing := self.retries.missing.pop(body, 0):
            await fetch(missing)  # else all pieces before it would be written in vain again
        # A standalone deletes its older snapshot here, too, and cannot start without the new one.
        is_vital = key.startswith(METADATA) and 2 * body.size < self._bodies.free_bytes()
        if body.file and (is_vital or body in self._damaged):
            await self.keep(body.file, pieces(), gently=True)  # it takes the place of another one
        elif body.file:
            await self.keep_if_room(body.file, pieces(), body.size, gently=True)
        else:
            content = b"".join([piece async for piece in pieces()])
            # Nobody can delete it between this look and the write.
            if self._machine.names.find(key) == body and not self._bodies.write(body, content):
                return False
        log.debug("body_copied", key=key, size=body.size)
        self._copied.update(bodies=1, size=body.size)
        return True

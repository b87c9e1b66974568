"""A standalone's data moves into another store: most of it while it runs, the rest while it is stopped.

Where that is interrupted, the same goes on by itself when it is done again. Until the end the standalone may also be
started as before. The end is an END in its log (groundwork/owned), which is written when all is there: from then on
nobody can start on the old data, and what is left is to say where the new ones are.

A standalone may run on the same store without this folder, so its locks do not prove that nobody writes. Before the
last copy, the move takes the log over and seals the lanes. Its END must follow its own mark at once.
"""

import asyncio
import contextlib
import fcntl
import functools
import itertools
import logging
import os
import re
import time
import tomllib
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from pathlib import Path
from typing import TypeVar

import uvloop

from datanode_agent.config import load as load_datanode
from datanode_agent.stores import try_store
from groundwork.core.errors import BadInput, Lost, NotFound, StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.core.manifest import COPIES_FOLDER
from groundwork.core.ports import ObjectStore, Workers
from groundwork.lanes.objects import ObjectsLog
from groundwork.lanes.places import LaneStore
from groundwork.objects import connected, open_object_store
from groundwork.objects.copying import fetch
from groundwork.owned import OwnedLog, cluster_of
from groundwork.owned.ended import went_into
from groundwork.owned.log import FIRST, LOG, MOVER, listed_in
from groundwork.owned.waiting import COME, MOVING
from groundwork.runtime.accounts import Owner
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import BYTE_ORDER_MARK, ObjectStoreConfig
from groundwork.runtime.confirming import confirm
from groundwork.runtime.disk import Disk
from groundwork.runtime.host_audit import audited
from groundwork.runtime.retry import while_unavailable
from groundwork.runtime.turns import Replaced
from groundwork.runtime.workers import ThreadWorkers
from metactl.local.layout import section_of, to_toml
from metactl.logs import logs_from
from metasrv.config import MetasrvConfig
from metasrv.core.machine import Machine
from metasrv_backup.patience import PATIENCE_MS, PAUSE_MS, PAUSE_MS_MAX, PatientStore

T = TypeVar("T")
SETTINGS = ("metasrv.toml", "datanode.toml", "frontend.toml")  # of a standalone
AT_ONCE = 8
LOOK_S = 0.2
REST = 10  # while it waits, it copies for one part of its time in so many
# So much of an object is compared. What the database writes says in its name or near its beginning who has written it.
COMPARED_BYTES = 1 << 20
LAST = ("cluster/", FIRST)  # without them nobody starts on a half of it
OWN = (MOVING, COME, "probes/")  # of the new store: the mark, and what the programs that wait for it put there
# From its name to its last setting, with the comments and empty lines between them.
_SECTION = re.compile(r"^[ \t]*\[object_store\].*(?:(?:\n[ \t]*(?:#.*)?$)*\n[ \t]*[^\[#\s].*)*\n?", re.MULTILINE)
Say = Callable[[str], None]


def move(files: Sequence[Path], replica: MetasrvConfig, objects: ObjectStoreConfig, say: Say, yes: bool) -> None:
    """Copy all objects to `objects`, and name that store in the settings, which are `files`. Raises BadInput.

    It asks first, unless `yes`. One that runs on the folder is asked to be stopped when little is left.
    """

    async def work() -> None:
        with contextlib.closing(ThreadWorkers("object-store", 2 * AT_ONCE)) as workers:
            source, target = open_object_store(replica.object_store, workers), open_object_store(objects, workers)
            async with connected(source):
                await Move(replica, Path(load_datanode(files[1]).data_dir), source, target, workers, say).run()

    to = objects.directory or f"s3://{objects.s3_bucket}/{objects.s3_prefix}"
    plan = f"move the data of the standalone in {files[0].parent} to {to}. Then it cannot start on its old store"
    confirm(yes, plan)
    with audited(plan):
        whole("--store", work())
        name_store(files, objects)


def whole(option: str, work: Coroutine[None, None, None]) -> None:
    """Do all of a move. Who interrupts it is told what that means. Raises BadInput."""
    try:
        with logs_from(logging.WARNING):
            uvloop.run(work)
    except StoreUnavailable as error:
        raise BadInput(option, f"{error}; type the same again, and it goes on") from error
    except KeyboardInterrupt as error:
        raise KeyboardInterrupt("type the same again, and it goes on") from error


def name_store(files: Sequence[Path], objects: ObjectStoreConfig) -> None:
    """Write it into the settings of a standalone. The first of them counts, and is the last one. Raises BadInput."""
    section = to_toml({"object_store": section_of(objects)}).lstrip()
    for file in reversed(files):
        try:
            with Owner(file.parent).acting():
                _replace_section(file, section)
        except OSError as error:
            raise BadInput(
                str(file), f"the data are moved, and it cannot say so yet ({error}): mend that, and type the same again"
            ) from error


def _replace_section(file: Path, section: str) -> None:
    """The service may have put a link to any file in the place of the new one."""
    new = file.with_suffix(".new")
    new.unlink(missing_ok=True)
    with file.open() as old, open(new, "x", opener=functools.partial(os.open, mode=0o600)) as written:
        owner = os.fstat(old.fileno())
        with contextlib.suppress(PermissionError):  # then it stays with the owner of the folder, who has made it
            os.chown(written.fileno(), owner.st_uid, owner.st_gid)  # the account of the service goes on reading it
        written.write(_with_section(file, old.read().removeprefix(BYTE_ORDER_MARK), section))
        written.flush()
        Disk().sync(written.fileno())
    Disk().replace(new, file)


def _with_section(file: Path, text: str, section: str) -> str:
    """These settings with another store. Raises BadInput unless they then say just that: else rows go to the old."""
    new = _SECTION.sub(lambda _: section, text)
    with contextlib.suppress(tomllib.TOMLDecodeError):
        before = tomllib.loads(text)
        if tomllib.loads(new) == before | (tomllib.loads(section) if "object_store" in before else {}):
            return new
    raise BadInput(
        str(file), "the data are moved, and it cannot say so: write its store as one section [object_store], and type "
        "the same again"
    )  # fmt: skip


def _check_ended(log: OwnedLog) -> None:
    """Raises BadInput where it was not a move that ended it: what came since is not in the new store."""
    if log.ended_by != MOVER:
        raise BadInput("--data", "a cluster went on with it: move that one, or restore a backup")


async def _each(work: Callable[[T], Awaitable[None]], items: Sequence[T]) -> None:
    for start in range(0, len(items), AT_ONCE):
        await asyncio.gather(*map(work, items[start : start + AT_ONCE]))


@contextlib.contextmanager
def _alone(folder: Path, descriptor: int) -> Iterator[None]:
    """A second move would outlast the first, and delete what was written into the new store since. Raises BadInput."""
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise BadInput(str(folder.parent), "another command moves it: let that one finish, or end it") from error
        yield
    finally:
        os.close(descriptor)


class Move:
    """One standalone's. `datanode` is the data_dir of its datanode."""

    NOT_EMPTY = ("--store", "it is not empty: name a folder or a prefix of its own")
    TRIES_TARGET = True

    def __init__(
        self, replica: MetasrvConfig, datanode: Path, source: ObjectStore, target: ObjectStore, workers: Workers,
        say: Say,
    ) -> None:  # fmt: skip
        self._cluster_id, self._folder, self._datanode = replica.cluster_id, Path(replica.data_dir), datanode
        self._in_doubt = True  # whether the target may have a name without what the source has under it
        self._mirrored: list[str] = []  # what the source had when it was last copied
        self.clock, self.say, self._waits = SystemClock(), say, ""
        self._from, self._to, self._workers = source, target, workers
        self.source = PatientStore(source, self.clock, self.waits_for)
        self.target = PatientStore(target, self.clock, self.waits_for)
        self._mark = f"{MOVING}{self._cluster_id}"

    def waits_for(self, what: str) -> None:
        """Say it once."""
        if what != self._waits:
            self.say(f"waits for {what}")
        self._waits = what

    async def put(self, key: str) -> None:
        """Give the target what the source has; nothing where that was deleted meanwhile."""
        with contextlib.suppress(NotFound):
            await self.target.put(key, await fetch(self.source, key, self._workers))

    async def _patiently(self, call: Callable[[], Awaitable[T]]) -> T:
        until_ms = self.clock.now_ms() + PATIENCE_MS
        return await while_unavailable(self.clock, PAUSE_MS, PAUSE_MS_MAX, call, self.waits_for, until_ms)

    def _in_folder(self) -> contextlib.AbstractContextManager[None]:
        """Around what is done in the folder of the standalone."""
        return contextlib.nullcontext()

    async def ready(self) -> str:
        """Return when the standalone may be stopped; for how long it will be away besides, for people."""
        return "the time of a start"

    async def run(self) -> None:
        """Raises BadInput where the target is not empty or another move runs, StoreUnavailable."""
        with self._in_folder():
            descriptor = os.open(self._folder, os.O_RDONLY | os.O_DIRECTORY)
        with _alone(self._folder, descriptor):
            await self._run()

    async def _run(self) -> None:
        if not await self._is_over():
            there = await self.target.list("")
            if there and self._mark not in there:
                raise BadInput(*self.NOT_EMPTY)
            await self.target.put(self._mark, b"")
            self.say(f"{await self._mirror()} objects are there")
            if self.TRIES_TARGET:  # a datanode would refuse it only when there is no way back
                await self._patiently(lambda: try_store(self._to, "move"))
            then = await self.ready()
            await self._mirror()
            away = f"from its end on it is away for {await self._rehearse():.1f} s, and {then}"
            async with self._stopped(f"stop the standalone that runs on this folder: {away}"):
                await self._finish()
        elif self._mark in await self.target.list(MOVING):  # else others have begun there, and it is theirs
            await self._mend()
        await self.target.delete([self._mark])
        self.say("everything is in the store")

    def _log(self, machine: Machine | None = None) -> OwnedLog:
        return OwnedLog(self._from, self.clock, machine or Machine(), self._cluster_id, MOVER)

    async def _is_over(self) -> bool:
        """Whether this was done before, up to the end of the old log."""
        log = self._log()
        await log.read()
        if log.ended_by is None:
            return False
        _check_ended(log)
        if await cluster_of(self._to, "") != self._cluster_id or not await went_into(self._from, self._to):
            end = (await listed_in(self._from, LOG))[-1]
            raise BadInput(
                str(self._folder.parent),
                "it was moved into another store than this one: name that. If that store was emptied or is lost, stop "
                f"all that ran on it, and delete {end} among the old objects. The standalone then starts with what "
                "it had before the move",
            )
        return True

    async def _mirror(self) -> int:
        """Delete what is gone, and copy what is missing, but for the last; how many objects are there then."""
        if self._in_doubt:
            await self._delete_wrong()
        there, held = set(await self.target.list("")), await self.source.list("")
        self._mirrored = held
        await self.target.delete(sorted(key for key in there.difference(held) if not key.startswith(OWN)))
        wanted = [key for key in held if not key.startswith(LAST)]
        await _each(self.put, [key for key in wanted if key not in there])
        return len(wanted)

    async def _mend(self) -> None:
        """Copy anew what the target has lost since the end. The END stays here, and nothing else is deleted there."""
        await self._delete_wrong()
        end, there = (await listed_in(self._from, LOG))[-1], set(await self.target.list(""))
        await _each(self.put, [key for key in await self.source.list("") if key not in there and key != end])

    async def _delete_wrong(self) -> None:
        """Copies that are lost, or of other bytes: a standalone that was set back gives the same names again."""
        series = defaultdict[str, list[str]](list)
        for key in sorted(set(await self.target.list("")).intersection(await self.source.list(""))):
            series[key if self._stands_alone(key) else key.rpartition("/")[0]].append(key)
        await _each(self._delete_back_to_same, list(series.values()))
        self._in_doubt = False

    def _stands_alone(self, key: str) -> bool:
        """Whether a later object of its folder says nothing of it. The database gives names in order, or only once."""
        return key.startswith(COPIES_FOLDER)

    async def _delete_back_to_same(self, keys: list[str]) -> None:
        for key in reversed(keys):
            with contextlib.suppress(Lost, NotFound):
                if await self._is_same(key):
                    return
            await self.target.delete([key])

    async def _is_same(self, key: str) -> bool:
        """The file of a user may differ anywhere."""
        for start in itertools.count(0, COMPARED_BYTES):
            copy = await self.target.get_part(key, start, start + COMPARED_BYTES)
            if copy != await self.source.get_part(key, start, start + COMPARED_BYTES):
                return False
            if len(copy) < COMPARED_BYTES or not key.startswith(COPIES_FOLDER):
                break
        return True

    async def _rehearse(self) -> float:
        """How long the rest will take, once nobody writes."""
        began_s = time.monotonic()
        await self._mirror()
        await self._log().read()
        return time.monotonic() - began_s + LOOK_S

    async def _finish(self) -> None:
        log = self._log(machine := Machine())
        await log.take_over()
        await self._seal(list(machine.state.lanes))
        try:
            await self._mirror()
            while await self.source.list("") != self._mirrored:  # who was put out may still flush
                await log.look()
                await self._mirror()
            for key in self._mirrored:
                if key.startswith(LAST):
                    await self.put(key)
            await log.give_up()
        except Replaced as error:
            again = f"{error} has taken it over meanwhile, so nothing is moved: stop that, and type the same again"
            raise BadInput("--data", again) from error

    async def _seal(self, lanes: list[Lane]) -> None:
        """A datanode acknowledges for as long as its lease lasts. A log in Kafka stays where it is, and needs none."""
        firsts = await self.source.get_many([LaneStore.key(lane, 0) for lane in lanes])
        opened = [lane for lane, first in zip(lanes, firsts, strict=True) if first is not None]
        await asyncio.gather(*map(ObjectsLog(self._from, self.clock, self._workers).seal, opened))

    @contextlib.asynccontextmanager
    async def _stopped(self, ask: str) -> AsyncIterator[None]:
        """While nobody else runs on the folder. Until then little stays to be copied."""
        lock, again_s = -1, 0.0
        while lock < 0:
            try:
                with self._in_folder():
                    lock = self._lock()
            except BlockingIOError:
                if not again_s:
                    self.say(ask)
                began_s = time.monotonic()
                if began_s >= again_s:
                    await self._mirror()
                    again_s = time.monotonic() + REST * (time.monotonic() - began_s)
                await asyncio.sleep(LOOK_S)
        try:
            yield
        finally:
            os.close(lock)

    def _lock(self) -> int:
        """That of the metadata, once the datanode has ended, too. Raises BlockingIOError.

        A datanode acknowledges for as long as its lease lasts. One that starts later gets none.
        """
        lock = Disk().lock(self._folder / "lock")
        try:
            with contextlib.suppress(FileNotFoundError):  # it has never run
                os.close(Disk().lock(self._datanode / "lock"))
        except OSError:
            os.close(lock)
            raise
        return lock

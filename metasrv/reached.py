"""How far the state has come, as a note in the object store: an empty object with that revision in its name.

The state may go back while the store goes on: etcd is restored, or all hosts come back from snapshots. Going on from
there would give out ids twice, and a new table would show the rows of a forgotten one.
"""

import asyncio
import contextlib
import re
from typing import NamedTuple

import structlog

from groundwork.core.consensus import Consensus, Leadership
from groundwork.core.errors import AlreadyExists, BadInput, NotLeader, StoreUnavailable
from groundwork.core.ports import Clock, ObjectStore
from groundwork.objects import generations
from metasrv.again import ASK_AGAIN_MS, generation_after
from metasrv.config import MetasrvConfig
from metasrv.core.machine import Machine
from metasrv.core.origin import ORIGIN, is_of_another
from metasrv.core.replicated.audit import Outcome

log = structlog.get_logger()
REACHED = "cluster/reached/"
NOTE_MS = 1_000.0  # between two notes at least
_NAME = re.compile(r"/([0-9]{20})(?:-([0-9]+))?$")  # not a person's copy


class Progress(NamedTuple):
    """How far a state has come. Elections add to the revision, but give out no table id."""

    revision: int = 0
    next_table_id: int = 0  # 0 where it is not noted


WENT_BACK = Progress(10**19)  # a note that no state reaches


class _Empty(StoreUnavailable):
    """No cluster has begun in the store, or only another one may have."""


def _folder(generation: int) -> str:
    return f"{REACHED}{generation:010d}/"


async def reached(store: ObjectStore, generation: int) -> Progress:
    """The highest note; zeros where there is none. Raises StoreUnavailable."""
    names = filter(None, map(_NAME.search, await store.list(_folder(generation))))
    return max((Progress(int(name[1]), int(name[2] or 0)) for name in names), default=Progress())


async def note(store: ObjectStore, generation: int, progress: Progress) -> None:
    """That this was committed. Only lower notes are deleted. Raises StoreUnavailable."""
    folder = _folder(generation)
    key = f"{folder}{progress.revision:020d}" + (f"-{progress.next_table_id}" if progress.next_table_id else "")
    notes = await store.list(folder)
    if not notes:
        await _check_not_empty(store)
    with contextlib.suppress(AlreadyExists):  # an earlier try has landed
        await store.create(key, b"")
    # One more stays, for a list that is read while this one comes.
    await store.delete([older for older in notes if older < key and _NAME.search(older)][:-1])


async def _check_not_empty(store: ObjectStore) -> None:
    """Raises StoreUnavailable where no cluster has begun. What is put there would end one that begins later."""
    if not await store.list(generations.PREFIX):
        raise _Empty(f"the object store is empty, and holds no {generations.PREFIX}")


class SetBackWatch:
    """Ends replicas whose disks all went back. No election waits for it, or for the store."""

    def __init__(
        self, config: MetasrvConfig, machine: Machine, consensus: Consensus, store: ObjectStore, clock: Clock
    ) -> None:
        self._config, self._machine, self._consensus = config, machine, consensus
        self._store, self._clock = store, clock
        self._changed = asyncio.Event()
        self._elected_with: Progress | None = None  # None where the cluster had not begun
        self._is_foreign, self._checked = False, (0, False)
        self._met_empty = False  # then a marker may be that of a new cluster, which has no origin before its tables
        machine.subscribe(self._applied)
        consensus.on_leadership(self._leadership_changed)

    def store_is_foreign(self) -> None:
        """Have this replica end: see is_of_another()."""
        self._is_foreign = True
        self._changed.set()

    def _applied(self, _: int, outcome: Outcome) -> None:
        if outcome.kind != "Reports":  # each flush brings some, and each request to a bucket is paid for
            self._changed.set()

    def _leadership_changed(self, leadership: Leadership) -> None:
        state = self._machine.state
        if leadership.is_leader:
            self._elected_with = Progress(state.revision, state.next_table_id) if state.cluster_id else None
            self._changed.set()

    async def run(self) -> None:
        """Returns never. Raises BadInput."""
        went_back, checked_term = await self._read() == WENT_BACK, None
        while not went_back:
            await self._changed.wait()
            self._changed.clear()
            await self._check_origin()
            state, leadership = self._machine.state, self._consensus.leadership()
            if not leadership.is_leader or state.closed:
                continue
            if checked_term != leadership.term:  # before the first note of this term
                checked_term, went_back = leadership.term, await self._went_back(leadership.term)
                self._changed.set()
            elif state.tables:  # a cluster that never had one may begin anew in this store
                await self._note(Progress(state.revision, state.next_table_id))
                await self._clock.sleep(NOTE_MS)
        raise BadInput(
            "data_dir",
            "the replicas had come further than their disks say: those are older copies, and would give out ids twice."
            " Stop all metasrv, and on the host with the newest copy run `metasrv begin-again --generation"
            f" {generation_after(self._config, self._machine)}`",
        )

    async def _check_origin(self) -> None:
        """Before a leader reads or writes a note: that of another cluster would keep the right one from starting."""
        while not self._is_foreign and self._consensus.leadership().is_leader and self._checked != self._place():
            try:
                await self._check_filled_again()
                place, origin = self._place(), (await self._store.get_many([ORIGIN]))[0]
                state = self._machine.state
                if origin is None and place[1] and not await self._name_store(state.first_token):
                    break  # a full store still has the notes
                self._checked, self._is_foreign = place, self._is_foreign or is_of_another(origin, state)
            except _Empty as error:  # that it has no note says nothing
                self._not_noted(error)
                await self._clock.sleep(NOTE_MS)
            except (AlreadyExists, StoreUnavailable):
                await self._clock.sleep(ASK_AGAIN_MS)
        if self._is_foreign:
            raise BadInput(
                "data_dir",
                "it is not of the cluster whose tables are in the object store: one of the two was begun anew, as when"
                " no host had its disk mounted. Stop all programs, give each metasrv and each sitestore the folder that"
                " it had before, and start them. Keep the other folders: only they have what was written meanwhile",
            )

    async def _check_filled_again(self) -> None:
        """Raises StoreUnavailable where the store was empty, and has no rows yet."""
        if self._met_empty and not await self._store.list("regions/"):
            raise _Empty("the object store was empty, and has no regions yet")
        self._met_empty = False

    async def _name_store(self, first_token: int) -> bool:
        """False where the store does not take the origin: it is tried again. Raises AlreadyExists, StoreUnavailable."""
        await _check_not_empty(self._store)
        try:
            await self._store.create(ORIGIN, f"{first_token} {first_token}".encode())
        except StoreUnavailable:
            await self._clock.sleep(ASK_AGAIN_MS)
            self._changed.set()
            return False
        return True

    def _place(self) -> tuple[int, bool]:
        """The origin is read once in a term, and when the first table is there."""
        return self._consensus.leadership().term, bool(self._machine.state.tables)

    async def _went_back(self, term: int) -> bool:
        """Whether the leader of this term was elected with less than an earlier one has noted."""
        mine, noted = self._elected_with, await self._read()
        if mine is None or (mine.revision >= noted.revision and mine.next_table_id >= noted.next_table_id):
            return False
        try:
            if await self._consensus.confirm() != term:
                return False
        except NotLeader:  # the note may be that of a later leader
            return False
        await self._note(WENT_BACK)  # each leader adds to the state, so the next one may seem to be far enough
        return True

    async def _read(self) -> Progress:
        while True:
            try:
                return await reached(self._store, self._config.generation)
            except StoreUnavailable:  # the watch of generations says so
                await self._clock.sleep(ASK_AGAIN_MS)

    async def _note(self, progress: Progress) -> None:
        try:
            await note(self._store, self._config.generation, progress)
        except StoreUnavailable as error:
            self._not_noted(error)

    def _not_noted(self, error: StoreUnavailable) -> None:
        log.info("revision_not_noted", reason=str(error), means="it is tried again")
        if isinstance(error, _Empty):
            self._met_empty, self._checked = True, (0, False)
        self._changed.set()

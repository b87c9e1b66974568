"""One backup after the other, for ever, and the log behind the last one: what a disaster takes is a second or two."""

import asyncio
import re
from collections.abc import Callable
from datetime import UTC, datetime

from groundwork.core.errors import BadInput, MetasrvError, StoreUnavailable
from groundwork.core.ports import Clock
from metasrv_backup.archive import Archive, Placement
from metasrv_backup.core.documents import PINNED, Record
from metasrv_backup.core.keeping import Rule, staying
from metasrv_backup.core.ports import Cluster
from metasrv_backup.pruning import going_of, prune
from metasrv_backup.shelf import Shelf
from metasrv_backup.taking import Taking
from metasrv_backup.traffic import together

THIN_MS = 600_000  # to look what may go takes a look at every backup
OTHERS_MAX = 3  # a nightly backup comes in between once
REST_MS = 1_000  # after a backup, also where a region has moved since
AGAIN_MS = 10_000  # the least rest after a failed backup, unless `--every` is shorter
LOG_MS, NOTE_MS = 1_000, 5_000  # between two looks at the log; between two words about it, to metasrv and beside it
LAST_MS, LAST_LOOK_MS = 8_000, 100  # it goes on when it is told to end: a frontend that stops writes for five seconds
GIVES_WAY_MS_MAX = 600_000  # to one attempt of `backup create`: nothing tells whether that process still runs
BEHIND_MS_MAX = 15_000  # of the copied log, while it gives way


class Following:
    """`told` gets each backup, or why there is none, or why the log is not copied."""

    def __init__(
        self, begin: Callable[[bool], Taking], shelf: Shelf, archive: Archive, cluster: Cluster, clock: Clock,
        told: Callable[[Record | str], None],
    ) -> None:  # fmt: skip
        """`begin` makes a backup, and hears whether to look for each copy: the first does, and one after a loss."""
        self._begin, self._shelf, self._archive, self._cluster = begin, shelf, archive, cluster
        self._clock, self._told = clock, told
        self._last = self._others = 0  # the number of the last backup; before how many in a row others took one
        self._waited_ms = 0.0  # for `backup create`, during the backup that is being taken

    async def run(self, rule: Rule, every_ms: float) -> None:
        """Begin a backup every so often, and give up old ones by the rule, but none of `backup create`.

        What the first one raises ends it, and later a BadInput: somebody has to begin anew, with other settings.
        """
        log = self._log(), self._archive.copy_beside(LOG_MS)
        await together((self._backups(rule, every_ms), *log, self._notes(), self._notes_beside()))

    async def run_until(self, stop: asyncio.Event, rule: Rule, every_ms: float) -> None:
        """As run(), and after `stop` until the log has nothing new: the cluster may be stopped at the same moment."""
        tasks = [asyncio.create_task(self.run(rule, every_ms)), asyncio.create_task(self._last_rows(stop))]
        try:
            await next(asyncio.as_completed(tasks))
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _last_rows(self, stop: asyncio.Event) -> None:
        await stop.wait()
        archive, told_ms, until_ms = self._archive, self._clock.wall_ms(), self._clock.now_ms() + LAST_MS
        if archive.behind is None:
            self._told("it ends before its first backup is done")
            return
        while archive.copied_ms <= max(told_ms, archive.found_ms) and self._clock.now_ms() < until_ms:
            await self._clock.sleep(LAST_LOOK_MS)
        moment = datetime.fromtimestamp(archive.copied_ms // 1000, UTC)
        self._told(f"it ends: what was written after {moment:%Y-%m-%d %H:%M:%S} UTC may be in no backup")

    async def _backups(self, rule: Rule, every_ms: float) -> None:
        first, lacking, thin_ms, before_ms = True, False, self._clock.now_ms(), 0.0
        saved = Placement.of(self._cluster)  # as the last good backup knows it
        while True:
            began_ms, known = self._clock.now_ms(), Placement.of(self._cluster)
            taking, self._waited_ms, took_ms = self._begin(first or lacking), 0.0, 0.0
            try:
                record = await taking.run(turn=None if lacking else self._give_way)
                self._archive.go_on_from(record, known)
                self._tell(record)
                first, lacking, saved = False, False, known
                took_ms = self._clock.now_ms() - began_ms - self._waited_ms
                least_ms = max(REST_MS, min(took_ms, before_ms))  # one alone may have waited for a store
            except MetasrvError as error:
                if first and taking.in_its_place and isinstance(error, StoreUnavailable):
                    await self._thin(rule)  # else each start would end at the same full disk
                if first or isinstance(error, BadInput):
                    raise
                self._told(f"this backup failed, and the next one comes: {error}")
                least_ms = AGAIN_MS
            began_ms += self._waited_ms
            # Where rounds take long, it rests as long as they take: a nightly backup that is not waited for needs that.
            # One that failed does not count, since it may have waited for a store, and rows wait for the next one.
            until_ms, before_ms = began_ms + max(every_ms, took_ms + min(took_ms, before_ms)), took_ms
            if self._clock.now_ms() >= thin_ms:  # also where it failed: it may be the room that is missing
                await self._thin(rule)
                thin_ms = began_ms + THIN_MS
                lacking = lacking or await self._lacks_copies()
            await self._rest(least_ms, until_ms, saved)

    async def _give_way(self, number: int) -> None:
        """Let `backup create` finish that backup first. Else it would begin again, and in the end without checksums.

        It waits only while the copied log has all that its own backup would add.
        """
        if not self._archive.has_all(BEHIND_MS_MAX) or not await self._shelf.is_pinned(number):
            return
        self._told(f"waits for `backup create` to finish backup {number}, and copies the log meanwhile")
        began_ms = self._clock.now_ms()
        while self._clock.now_ms() - began_ms < GIVES_WAY_MS_MAX and self._archive.has_all(BEHIND_MS_MAX):
            if await self._shelf.has(number):
                break
            await self._clock.sleep(LOG_MS)
        self._waited_ms += self._clock.now_ms() - began_ms

    async def _thin(self, rule: Rule) -> None:
        self._shelf.forget()
        try:
            records, now_ms = await self._shelf.records(), self._clock.wall_ms()
            pins = set(await self._shelf.keys(PINNED))  # after the records, since a pin is there before its record
            # Those with checksums or a pin are of `backup create`. Whoever took them may keep them by another rule.
            numbers = staying(records, rule, now_ms) | {one.number for one in records if one.summed or one.pin in pins}
            if records:
                await prune(self._shelf, await going_of(self._shelf, records, numbers, self._told), now_ms)
        except MetasrvError as error:
            self._told(f"old backups are still there, and go later: {error}")

    async def _lacks_copies(self) -> bool:
        """Whether files of the newest backup are gone or marked. Else each later one would name them, too."""
        try:
            _, newest = await self._shelf.newest()
            gone = await self._shelf.lacking(newest) if newest is not None else 0
        except MetasrvError:  # the next backup reads the same, and says what fails
            return False
        if gone:
            self._told(f"the newest backup lacks {gone} of its files in {self._shelf.name}: the next copies them anew")
        return bool(gone)

    def _tell(self, record: Record) -> None:
        """And once, where somebody else follows, too."""
        self._told(record)
        between, self._last = 0 < self._last < record.number - 1, record.number
        if self._others < OTHERS_MAX:
            self._others = self._others + 1 if between and not self._waited_ms else 0
            if self._others == OTHERS_MAX:
                self._told(f"somebody else follows in {self._shelf.name}, too: one is enough, and each costs as much")

    async def _rest(self, least_ms: float, until_ms: float, known: Placement) -> None:
        """Until then, or until the last backup does not know where the log of a region is, or which columns it has.

        So a new or altered table loses no more than others. It does not end the rest before `least_ms`.
        """
        await self._clock.sleep(max(0.0, min(until_ms - self._clock.now_ms(), least_ms)))
        while (left_ms := until_ms - self._clock.now_ms()) > 0 and known.includes(Placement.of(self._cluster)):
            await self._cluster.changed(min(left_ms, LOG_MS))  # a new column wakes nobody

    async def _log(self) -> None:
        said = ""
        while True:
            try:
                await self._archive.copy()
                why = gist = "; ".join(map(str, self._archive.ended.values()))
            except MetasrvError as error:
                why, gist = str(error), re.sub(r"\S*/\S*", "", str(error))  # each attempt has another key
            if why and gist != said:
                self._told(f"the log is not copied, so that a disaster costs what came since the last backup: {why}")
            said = gist
            await self._clock.sleep(LOG_MS)

    async def _notes(self) -> None:
        noted_ms = 0
        while True:
            await self._clock.sleep(NOTE_MS)
            behind, copied_ms = self._archive.behind, self._archive.copied_ms
            if behind is not None and copied_ms != noted_ms:  # a clock may have been set back
                await self._cluster.note_log(behind, copied_ms)
                noted_ms = copied_ms

    async def _notes_beside(self) -> None:
        """In a loop of its own: a store that is waited for must not keep the word from metasrv, nor the reverse."""
        failed = False
        while True:
            await self._clock.sleep(NOTE_MS)
            try:
                await self._archive.note_copied()
                failed = False
            except MetasrvError as error:
                if not failed:
                    self._told(f"how far the log is copied is not noted, so a proof may count too much loss: {error}")
                failed = True

"""Which backups stay, and which files may go with the others."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from itertools import pairwise
from typing import NamedTuple

from msgspec.structs import replace

from metasrv_backup.core.documents import Contents, File, KeptRegion, Record, file_of

HOUR_MS = 3_600_000
MENDED_MS, MENDED_MAX = 7 * 24 * HOUR_MS, 24


class Rule(NamedTuple):
    """How many stay: the last ones, and of so many days, weeks and months that have any the last one each (UTC).

    `recent`: and all of the hour before the newest one, and the last one of each hour of the day before it.
    So do the one on which that hour builds, the one that a proof would open, and those around a mended region.
    """

    last: int
    days: int = 0
    weeks: int = 0
    months: int = 0
    recent: bool = False


FOLLOWED = Rule(1, days=14, weeks=8, months=12, recent=True)


def to_prove(records: Sequence[Record]) -> Record:
    """The last one with checksums, if it is less than a day older than the last one of all; else that one."""
    newest = records[-1]
    summed = [record for record in records if record.summed and newest.began_ms - record.began_ms < 24 * HOUR_MS]
    return (summed or [newest])[-1]


def believed(records: Sequence[Record], now_ms: int) -> list[Record]:
    """Each with the time that the datanodes had, where all of them had an earlier one; none that is still to come.

    By a clock that is ahead everything else seems old, and would go.
    """
    timed = (replace(one, began_ms=one.began_ms + min(0, one.clocks.most)) if one.clocks else one for one in records)
    return [record for record in timed if record.began_ms <= now_ms]


def staying(records: Sequence[Record], rule: Rule, now_ms: int) -> set[int]:
    """Their numbers. `records` are oldest first; the newest always stays, since the next backup builds on it.

    Nobody knows which clock is right: what the rule keeps by either of them stays.
    """
    found = {record.number for record in records[-max(1, rule.last) :]}
    return found | _by_time(records, rule) | _by_time(believed(records, now_ms), rule)


def _by_time(records: Sequence[Record], rule: Rule) -> set[int]:
    found = set[int]()
    for count, form in ((rule.days, "%Y-%m-%d"), (rule.weeks, "%G-%V"), (rule.months, "%Y-%m")):
        of_period: dict[str, int] = {}
        for record in reversed(records):
            of_period.setdefault(datetime.fromtimestamp(record.began_ms / 1000, UTC).strftime(form), record.number)
        found.update(list(of_period.values())[:count])
    if rule.recent and records:
        newest_ms = records[-1].began_ms
        day = [record for record in records if newest_ms - record.began_ms < 24 * HOUR_MS]
        found.update({record.began_ms // HOUR_MS: record.number for record in day}.values())
        found.update(record.number for record in day if newest_ms - record.began_ms < HOUR_MS)
        found.update(record.number for record in (before_last_hour(records), to_prove(records)) if record)
        found.update(_around_mends(records))
    return found


def _around_mends(records: Sequence[Record]) -> set[int]:
    """A region is whole again once its loss is accepted. The backup before that may have the last copy of its rows.

    The one after it stays, too: only the two together show what happened.
    """
    week = (record for record in records if records[-1].began_ms - record.began_ms < MENDED_MS)
    pairs = [(one, after) for one, after in pairwise(week) if after.incomplete < one.incomplete]
    return {record.number for pair in pairs[-MENDED_MAX:] for record in pair}


def before_last_hour(records: Sequence[Record]) -> Record | None:
    """The last one that was complete an hour before the newest began: the first moments of that hour build on it.

    None that is more than a day older, so that the log behind it has a limit.
    """
    newest_ms = records[-1].began_ms
    return next((one for one in reversed(records) if HOUR_MS <= newest_ms - one.complete_ms <= 24 * HOUR_MS), None)


class Needs:
    """What some backups need. They are looked at one after the other: together they may not fit into memory."""

    def __init__(self) -> None:
        self.files = dict[str, int]()  # their bytes, by their keys
        self.contents = set[str]()
        self._last = dict[int, KeptRegion]()

    def add(self, name: str, contents: Contents) -> None:
        """Neighbours share most of their regions: each is looked at once."""
        self.contents.update((name, contents.base))
        for region in contents.regions:
            if self._last.get(region.manifest.region) is not region:
                keys = (File(*pair).key for pair in region.files())
                self.files.update(zip(keys, (sst.bytes for sst in region.manifest.ssts), strict=True))
        self._last = {region.manifest.region: region for region in contents.regions}

    def unneeded(self, keys: Iterable[str], newest: int) -> list[str]:
        """The files that none of them names, and that no later one can: it names those of the one before it.

        What was copied for a backup above the newest is that of one which is being taken.
        """
        named = self.files
        return [key for key in keys if key not in named and file_of(key).copy.backup <= newest]

    def beyond(self, others: "Needs") -> int:
        """The bytes of the files that the others do not need."""
        return sum(size for key, size in self.files.items() if key not in others.files)

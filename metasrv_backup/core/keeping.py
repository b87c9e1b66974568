"""Which backups stay, and which files may go with the others."""

from collections.abc import Collection, Iterable, Sequence
from datetime import UTC, datetime
from itertools import chain
from typing import NamedTuple

from msgspec.structs import replace

from metasrv_backup.core.documents import Contents, File, Record, file_of

HOUR_MS = 3_600_000


class Rule(NamedTuple):
    """How many stay: the last ones, and of so many days, weeks and months that have any the last one each (UTC).

    `recent`: and all of the hour before the newest one, and the last one of each hour of the day before it.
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
    return found


def unneeded(keys: Iterable[str], remaining: Iterable[Contents], newest: int) -> list[str]:
    """The files that no remaining backup names, and that no later one can: it names those of the one before it.

    What was copied for a backup above the newest is that of one which is being taken.
    """
    named = _named(remaining)
    return [key for key in keys if key not in named and file_of(key).copy.backup <= newest]


def _named(all_of: Iterable[Contents]) -> set[str]:
    """The keys of their files. Neighbours share most of their regions: each is looked at once."""
    regions = {id(region): region for region in chain.from_iterable(contents.regions for contents in all_of)}
    return {File(*pair).key for region in regions.values() for pair in region.files()}


def freed(going: Iterable[Contents], remaining: Collection[Contents]) -> int:
    """The bytes of the files that only the first ones name."""
    named = _named(remaining)
    sizes = {
        File(*pair).key: sst.bytes
        for contents in going for region in contents.regions
        for pair, sst in zip(region.files(), region.manifest.ssts, strict=True)
    }  # fmt: skip
    return sum(size for key, size in sizes.items() if key not in named)

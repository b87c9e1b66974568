"""Giving up old backups, also while another one is taken, or while somebody else does the same.

First a list says which ones stay, then it is looked which files these need, and only then files and records go. Whoever
is interrupted in between leaves what nobody needs: the next time it goes.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import groupby

from groundwork.core.errors import Damaged, NewerFormat, Refused, StoreUnavailable
from groundwork.core.words import counted
from metasrv_backup.core.behind import LOG, piece_of
from metasrv_backup.core.documents import CONTENTS, COPIED, MOVES, PINNED, RECORDS, File, Record, file_of, number_of
from metasrv_backup.core.keeping import HOUR_MS, Needs, before_last_hour, believed
from metasrv_backup.patience import Hangs
from metasrv_backup.shelf import Shelf

KEYS_AT_ONCE = 1_000


async def going_of(
    shelf: Shelf, records: Sequence[Record], staying: Collection[int], say: Callable[[str], None]
) -> list[Record]:
    """The backups that may go. Where each of those in `staying` lacks a file, the last whole one stays, too."""
    going = [record for record in records if record.number not in staying]
    if not going:
        return going
    good = await shelf.good_files()
    for record in sorted(records, key=lambda one: (one.number in staying, one.number), reverse=True):
        if await _is_whole(shelf, record, good):
            if record.number not in staying:
                say(f"backup {record.number} stays, too: each of the others that stay lacks files")
                going.remove(record)
            break
    return going


async def _is_whole(shelf: Shelf, record: Record, good: Collection[str]) -> bool:
    try:
        return all(File(*pair).key in good for pair in (await shelf.contents(record)).copies())
    except Damaged:  # prune() refuses where such a one is to stay
        return False


async def bytes_freed(
    shelf: Shelf, records: Sequence[Record], going: Collection[Record], say: Callable[[str], None]
) -> int:
    """How many bytes become free when these backups go. Raises Damaged as prune() does."""
    gone, numbers, newest = Needs(), {record.number for record in going}, records[-1].number
    for record in going:
        try:
            gone.add(record.contents, await shelf.contents(record))
        except Damaged:
            say(f"backup {record.number} cannot be read: it can go all the same")
    if unfinished := sum(file_of(key).copy.backup == newest + 1 for key in await shelf.files()):
        say(
            f"backup {newest + 1} is not finished, and keeps {counted(unfinished, 'file')}. If they take needed room, "
            "end all that takes backups, and type this again. Only if it then says the same of the same backup, delete "
            f"the files below files/ that have .{newest + 1:010d}. in their name"
        )
    return gone.beyond(await needs_of(shelf, (record for record in records if record.number not in numbers), Needs()))


async def needs_of(shelf: Shelf, records: Iterable[Record], needs: Needs) -> Needs:
    """Add what these need. Raises Damaged, and names all that cannot be read: hundreds may build on one document."""
    first, numbers = "", list[int]()
    for record in records:
        try:
            needs.add(record.contents, await shelf.contents(record))
        except NewerFormat:
            raise
        except Damaged as error:
            first = first or str(error)
            numbers.append(record.number)
    if numbers:
        raise Damaged(f"{first}. The same holds for {_runs(numbers[1:])}" if numbers[1:] else first)
    return needs


def _runs(numbers: Sequence[int]) -> str:
    """Such as "2 to 9, 14"."""
    runs = ([number for _, number in run] for _, run in groupby(enumerate(numbers), lambda at: at[1] - at[0]))
    return ", ".join(f"{run[0]} to {run[-1]}" if run[1:] else str(run[0]) for run in runs)


async def prune(shelf: Shelf, going: Collection[Record], now_ms: int) -> int:
    """How many files went. Raises Damaged where a remaining backup cannot be read: what it needs is not known then."""
    given_up = {record.number for record in going}
    # First these are read: the others must not be given up for one that is of no use.
    read = {one.number: one for one in await shelf.some_records() if one.number not in given_up}
    needs = await needs_of(shelf, read.values(), Needs())
    lists = await shelf.give_up(given_up)
    remaining = await shelf.some_records()
    newest = remaining[-1].number
    await needs_of(shelf, (one for one in remaining if one.number not in read), needs)
    files = needs.unneeded(await shelf.files(), newest)
    contents = [
        key for key in await shelf.keys(CONTENTS)
        if key.removeprefix(CONTENTS) not in needs.contents and number_of(key) <= newest
    ]  # fmt: skip
    numbers = {record.number for record in remaining}
    records = [key for key in await shelf.keys(RECORDS) if number_of(key) not in numbers and number_of(key) <= newest]
    pins = [key for key in await shelf.keys(PINNED) if number_of(key) not in numbers and number_of(key) <= newest]
    timed = believed(remaining, now_ms)
    since_ms = timed[-1].began_ms - HOUR_MS if timed else 0
    if timed and (first := before_last_hour(timed)):
        since_ms = first.began_ms
    log = [key for key in await shelf.keys(LOG) if piece_of(key).copied_ms < since_ms]
    moves = [key for key in await shelf.keys(MOVES) if number_of(key) < since_ms]
    notes = [key for key in await shelf.keys(COPIED) if number_of(key) < since_ms]
    marks = [file.mark for file in await shelf.marked() if needs.unneeded([file.key], newest)]
    await _delete(shelf, files, contents, records, pins, log, moves, notes, lists)
    await _delete(shelf, marks)  # last: a damaged file that is still there must not pass for a whole one
    return len(files)


async def _delete(shelf: Shelf, *kinds: Sequence[str]) -> None:
    """One object that cannot be deleted keeps no others: all are tried before any is waited for."""
    left = list[Sequence[str]]()
    for keys in kinds:
        for at in range(0, len(keys), KEYS_AT_ONCE):
            try:
                await shelf.store.once().delete(keys[at : at + KEYS_AT_ONCE])
            except Hangs:
                raise  # each of the others would take another hour
            except (Refused, StoreUnavailable):
                left.append(keys[at : at + KEYS_AT_ONCE])
    for keys in left:
        await shelf.store.delete(keys)

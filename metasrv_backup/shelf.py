"""The store of backups: finding them, reading them, finishing one, and giving some up."""

import re
import secrets
from collections.abc import Collection, Sequence
from contextlib import suppress

from msgspec.structs import replace

from groundwork.core.errors import BadInput, Damaged, NewerFormat, NotFound, Refused, StoreUnavailable, Unreadable
from metasrv_backup.core.behind import LOG
from metasrv_backup.core.documents import (
    CONTENTS,
    COPIED,
    DAMAGED,
    FILES,
    MOVES,
    ORIGIN,
    PINNED,
    PROOFS,
    RECORDS,
    SPARE,
    STAYING,
    Contents,
    File,
    Losses,
    Proof,
    Record,
    Staying,
    decode,
    encode,
    file_of,
    number_of,
    pin_key,
    record_key,
)
from metasrv_backup.core.pages import page
from metasrv_backup.patience import PatientStore

AT_ONCE = 100
SET_ASIDE = ".bad"  # an operator adds this to the name of an object that cannot be read
# Several, since another writer may take the room of one before a list does.
SPARES, SPARE_BYTES = tuple(f"{SPARE}{n}" for n in range(4)), 256 << 10
_NOTHING = ("", Contents((), (), ()))
_OURS = re.compile(
    rf"({FILES}|{DAMAGED}).+\.\d{{10}}\.[0-9a-f]{{64}}|{RECORDS}\d{{10}}|({CONTENTS}|{STAYING}|{MOVES})\d+-[0-9a-f]+"
    rf"|{LOG}[^/]+/[0-9a-f]+/\d+/\d+-\d+-\d+-\d+|({COPIED}|{PINNED})\d+-\d+|{ORIGIN}\d+"
)


class Shelf:
    """See the module docstring. Raises as PatientStore does."""

    def __init__(self, store: PatientStore, name: str, on_a_disk: bool = False) -> None:
        """`name` is for people."""
        self.store, self.name = store, name
        self._spares = SPARES if on_a_disk else ()
        self._last = self._base = _NOTHING  # contents that were read or written last, by name
        self._unreadable = set[str]()  # documents that were waited for in vain
        self.has_unreadable = False  # a proof or a restore has waited for one of its copies in vain

    def forget(self) -> None:
        """Read all contents anew: nothing must be built for ever on what is whole in memory only."""
        self._last = self._base = _NOTHING

    async def keys(self, prefix: str) -> list[str]:
        """Sorted, and without what others have put there, as programs do on a share: that is left alone."""
        return [key for key in await self.store.list(prefix) if _OURS.fullmatch(key)]

    async def set_aside(self, prefix: str) -> list[str]:
        """The former keys of what an operator has renamed, and has not put back."""
        keys = await self.store.list(prefix)
        return sorted(filter(_OURS.fullmatch, {key.removesuffix(SET_ASIDE) for key in keys}.difference(keys)))

    async def newest(self) -> tuple[int, Record | None]:
        """The number of the last backup that was finished, 0 before the first; and the last record that can be read."""
        keys = await self.keys(RECORDS)
        last = number_of(keys[-1]) if keys else 0
        for key in reversed(keys):
            try:
                for record in await self._read([key]):
                    return last, record
            except NewerFormat:
                raise
            except Damaged:
                continue  # whoever lists them, or wants this one, is told
        return last, None

    async def records(self) -> list[Record]:
        """Those that were not given up, oldest first. Raises Damaged where one of them cannot be read."""
        return await self._read(await self._counting())

    async def _counting(self) -> list[str]:
        """The keys of their records."""
        keys = await self.keys(RECORDS)  # before what says which of them count: that is there before one goes
        lists = await self._staying()
        return [key for key in keys if all(staying.counts(number_of(key)) for staying in lists)]

    async def record(self, number: int | None = None) -> Record:
        """That backup, or the newest one, whatever became of the others. Raises BadInput where it is not there."""
        keys = await self._counting()
        if not keys:
            raise BadInput("backup", f"there is none in {self.name}")
        number = number or number_of(keys[-1])
        found = await self._read([key for key in keys if number_of(key) == number])
        if not found:
            known = ", ".join(str(number_of(key)) for key in keys[-10:])
            raise BadInput("backup", f"there is no backup {number} in {self.name}; the last that it has: {known}")
        return found[0]

    async def contents(self, record: Record) -> Contents:
        """Raises Damaged, NewerFormat."""
        if self._last[0] != record.contents:
            found = await self._document(record.contents, record)
            if found.base:
                found = found.upon(await self._based_on(found.base, record))
            self._remember(record.contents, found)
        return self._last[1]

    async def to_build_on(self, last: Record) -> Contents | None:
        """None where they cannot be read: then everything is copied anew, since older backups may go at any moment."""
        try:
            return await self.contents(last)
        except NewerFormat:
            raise
        except Damaged:
            return None

    def _remember(self, name: str, contents: Contents) -> None:
        self._last = (name, contents)
        if not contents.base:
            self._base = self._last

    async def _based_on(self, name: str, record: Record) -> Contents:
        if self._base[0] != name:
            self._base = (name, await self._document(name, record))
        return self._base[1]

    async def _document(self, name: str, record: Record) -> Contents:
        key = f"{CONTENTS}{name}"
        try:
            return decode(await self._get(key, record.number), Contents, key, self._advice(record.number))
        except NotFound as error:
            raise Damaged(f"{key} is gone. {self._advice(record.number)}") from error

    async def _get(self, key: str, number: int) -> bytes:
        """A document of that backup. A bad sector is waited for once, and then counts as damage. Raises NotFound."""
        try:
            return await (self.store.hasty() if key in self._unreadable else self.store).get(key)
        except Unreadable as error:
            self._unreadable.add(key)
            raise Damaged(f"{error}. {self._advice(number)}") from error

    async def _get_records(self, keys: list[str]) -> Sequence[bytes | None]:
        """None for one that is gone."""
        with suppress(Unreadable):  # then each is read by itself, to see which one it is
            return await self.store.hasty().get_many(keys)
        found = list[bytes | None]()
        for key in keys:
            try:
                found.append(await self._get(key, number_of(key)))
            except NotFound:
                found.append(None)
        return found

    def _advice(self, number: int) -> str:
        """The newest record has to stay, or its number would be given again."""
        return (
            f"So backup {number} cannot be read; others come back by their numbers, and with --to the log behind them"
            f" does, too. To give it up, see that there is a newer one,"
            f" and then delete {record_key(number)} from {self.name}"
        )

    async def files(self) -> set[str]:
        """The keys of all files that are there."""
        return set(await self.keys(FILES))

    async def marked(self) -> list[File]:
        """Those that a proof has found damaged or gone, and that nobody has mended."""
        return [file_of(key.removeprefix(DAMAGED)) for key in await self.keys(DAMAGED)]

    async def good_files(self) -> set[str]:
        """The keys of the files that are there, and not marked."""
        return await self.files() - {file.key for file in await self.marked()}

    async def lacking(self, record: Record) -> int:
        """How many files of that backup are not there, or marked. Raises as contents() does."""
        named = {File(*pair).key for pair in (await self.contents(record)).copies()}
        return len(named - await self.good_files())

    async def pin(self, number: int, began_ms: int) -> None:
        """Tell followers that this backup is being taken."""
        await self.store.put(pin_key(number, began_ms), b"")

    async def is_pinned(self, number: int) -> bool:
        """Whether somebody has begun a backup with a pin under this number. That process may have ended since."""
        return number in map(number_of, await self.keys(PINNED))

    async def has(self, number: int) -> bool:
        """Whether there is a record of this number."""
        return (await self.store.get_many([record_key(number)]))[0] is not None

    async def finish(self, record: Record, contents: Contents, before: Record | None) -> None:
        """Make it a backup; `before` is the one that it was built on.

        Raises Refused where another one got the number: that one counts.
        """
        if before is None or record.contents != before.contents:
            written = contents
            if before is not None:
                name = (await self.contents(before)).base or before.contents
                written = contents.without(await self._based_on(name, before), name)
            await self.store.put(f"{CONTENTS}{record.contents}", encode(written))
            self._remember(record.contents, replace(contents, base=written.base))
        key, body = record_key(record.number), encode(record)
        # Some stores let a second create write over the first, though prune may have deleted the files of the second.
        (first,) = await self.store.get_many([key])
        mine = (await self.store.settle(key, body) if first is None else first) == body
        if not mine or not all(staying.counts(record.number) for staying in await self._staying()):
            raise Refused(
                "conflict",
                f"another process finished backup {record.number} in {self.name} meanwhile, and that one counts",
            )
        # Only an empty listing leads to the number 1, which may be that of a backup that was given up.
        if record.number == 1 and record_key(1) not in await self.keys(RECORDS):
            raise StoreUnavailable(f"backup {record.number} may not count: {self._lists_wrongly()}")

    def _lists_wrongly(self) -> str:
        return f"{self.name} does not list what it has, as when a proxy answers in its place. Mend that, and try again"

    async def some_records(self) -> list[Record]:
        """As records(), for who has just seen some: the newest one never goes."""
        records = await self.records()
        if not records:
            raise StoreUnavailable(self._lists_wrongly())
        return records

    async def origins(self) -> set[int]:
        """The first tokens of the clusters that have begun a backup here; release 0.5 left none."""
        return {int(key.removeprefix(ORIGIN)) for key in await self.keys(ORIGIN)}

    async def keep_room(self) -> None:
        """Set some aside for give_up(), which has to write before anything is deleted."""
        there = await self.store.list(SPARE) if self._spares else ()
        for key in self._spares:
            if key not in there:
                await self.store.put(key, secrets.token_bytes(SPARE_BYTES))  # a disk may compress zeros

    async def give_up(self, numbers: Collection[int]) -> list[str]:
        """These backups count no more, whatever becomes of their records. The older lists, which are of no use now."""
        if not numbers:
            return []  # a list that frees nothing would use up the room of one that does
        older = await self.keys(STAYING)
        records = await self.some_records()
        until = records[-1].number
        staying = Staying(until, tuple(record.number for record in records if record.number not in numbers))
        key = f"{STAYING}{until:010d}-{secrets.token_hex(8)}"
        await self.store.delete([f"{STAYING}none"])  # who may not delete shall not hide backups, either
        await self.store.put_in_place_of(self._spares, key, encode(staying))
        return older

    async def _staying(self) -> list[Staying]:
        """All lists of backups that stay."""
        while True:
            keys = await self.keys(STAYING)
            bodies = await self.store.get_many(keys)
            if None not in bodies:  # else a newer list took the place of one
                advice = f"Delete it from {self.name}: it only says which backups were given up"
                return [decode(body or b"", Staying, key, advice) for key, body in zip(keys, bodies, strict=True)]

    async def keep_proof(self, proof: Proof | Losses) -> str:
        """As a document, and as a page beside it. Where that is, for people."""
        of = f"{proof.number:010d}" if isinstance(proof, Proof) else "sites"
        key = f"{PROOFS}{of}-{proof.began_ms}"
        await self.store.put(key, encode(proof))
        await self.store.put(f"{key}.html", page(proof))
        return f"{self.name.rstrip('/')}/{key}.html"

    async def _read(self, keys: list[str]) -> list[Record]:
        """Without those that were given up meanwhile."""
        found: list[Record] = []
        for at in range(0, len(keys), AT_ONCE):
            some = keys[at : at + AT_ONCE]
            for key, body in zip(some, await self._get_records(some), strict=True):
                if body is not None:
                    found.append(decode(body, Record, key, self._advice(number_of(key))))
        return found

"""Putting a file of the cluster in the place of a copy that a proof has found damaged or gone.

A file is copied once, so all backups since then name that one copy. Its key says what belongs in it: only these very
bytes are put there, and then all of those backups are whole again.

Files are mended one at a time, before the backup copies any, so none has to wait for room. A mark does not tell the
size of its file, so the rate counts each part as it is read.
"""

from typing import NamedTuple

from groundwork.core.errors import Damaged, Lost, MetasrvError, NotFound, Refused, StoreUnavailable
from groundwork.core.ports import Workers
from groundwork.objects.copying import fetch
from metasrv_backup.checking import read_copy
from metasrv_backup.core.documents import File, copy_of
from metasrv_backup.patience import PatientStore
from metasrv_backup.shelf import Shelf
from metasrv_backup.traffic import Traffic


async def mended_files(shelf: Shelf, source: PatientStore, traffic: Traffic, workers: Workers) -> set[str]:
    """The keys of the copies that a new backup may name, after all that can be mended is."""
    for file in await shelf.marked():
        try:
            await _mend(shelf, file, source, traffic, workers)
        except (NotFound, Lost):
            continue  # the cluster has it no more, as after a merge: the backups that name it stay as they are
        except MetasrvError as error:  # the new backup comes first. It copies the others under new keys
            shelf.store.note(f"{file.key} is damaged, and was not replaced: {error}")
            break
    return await shelf.good_files()


async def _mend(shelf: Shelf, file: File, source: PatientStore, traffic: Traffic, workers: Workers) -> None:
    if not await _is_whole(shelf, file, traffic, workers):  # the proof may have had a bad read
        body = await fetch(_Paced(source, traffic), file.name, workers)
        if (await workers.run(lambda: copy_of(0, body))).digest != file.copy.digest:
            return
        await shelf.store.delete([file.key])
        await shelf.store.put(file.key, body)
    await shelf.store.delete([file.mark])


async def _is_whole(shelf: Shelf, file: File, traffic: Traffic, workers: Workers) -> bool:
    """The error ends here, since it holds all that was read."""
    try:
        await read_copy(_Paced(shelf.store.once(), traffic), file, workers)
    except (Damaged, Refused, StoreUnavailable):
        return False
    return True


class _Paced(NamedTuple):
    """A store that is read no faster than the rate allows."""

    store: PatientStore
    traffic: Traffic

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        await self.traffic.pace(0)
        part = await self.store.get_part(key, start, end)
        await self.traffic.pace(len(part))
        return part

"""Putting a file of the cluster in the place of a copy that a proof has found damaged or gone.

A file is copied once, so all backups since then name that one copy. Its key says what belongs in it: only these very
bytes are put there, and then all of those backups are whole again.
"""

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
    try:
        await read_copy(shelf.store.once(), file, workers)  # the proof may have had a bad read
    except (Damaged, Refused, StoreUnavailable):
        body = await fetch(source, file.name, workers)
        if (await workers.run(lambda: copy_of(0, body))).digest != file.copy.digest:
            return
        async with traffic.room_for(len(body)):
            await shelf.store.delete([file.key])
            await shelf.store.put(file.key, body)
    await shelf.store.delete([file.mark])

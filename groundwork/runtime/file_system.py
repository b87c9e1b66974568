"""One sync of a whole file system in place of one for each of many files.

It also writes what other programs have left unwritten there. So it is chosen only while that is little.
"""

import contextlib
import ctypes
import os
import re
from collections.abc import Iterator
from pathlib import Path

from groundwork.runtime.disk import sync_folder

UNWRITTEN_BYTES_A_FILE = 512 << 10  # a disk writes about so much in the time that the syncs of one file take
MEMORY = Path("/proc/meminfo")
_KERNEL_MIN = (5, 17)  # older ones do not report every failure of such a sync
_KINDS = frozenset({0xEF53, 0x58465342})  # ext4 and XFS. Others may answer without having written, as FUSE does
_library = ctypes.CDLL(None, use_errno=True)


def is_worth_a_whole_sync(folder: str, files: int) -> bool:
    """Whether sync_whole() is as safe there as the syncs of so many files, and cheaper just now."""
    facts = (ctypes.c_long * 32)()  # room for a struct statfs, which begins with the kind
    if _library.statfs(os.fsencode(folder), facts) != 0 or facts[0] not in _KINDS:
        return False
    if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < _KERNEL_MIN:
        return False
    try:
        memory = MEMORY.read_bytes()
    except OSError:
        return False  # a sandbox hides it
    unwritten_kib = sum(map(int, re.findall(rb"^(?:Dirty|Writeback): +(\d+)", memory, re.MULTILINE)))
    return unwritten_kib << 10 <= files * UNWRITTEN_BYTES_A_FILE


@contextlib.contextmanager
def watched(folder: str) -> Iterator[int]:
    """A descriptor for sync_whole(). Get it before writing: it tells of all failures from then on."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def sync_whole(folder: str, descriptor: int) -> None:
    """Wait until all that was written to the file system of `folder` is on the medium. Raises OSError."""
    if _library.syncfs(descriptor) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    sync_folder(folder)  # an ext4 without a journal has left its last blocks in the cache of the disk

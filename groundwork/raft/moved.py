"""Somebody may delete a journal, or move its folder, under a replica that has it open.

The replica could write on for days, and its next start would find none of that.
"""

import os
from pathlib import Path

from groundwork.core.errors import MetasrvError
from groundwork.runtime.disk import exists


class Moved(MetasrvError):
    """The journal still has a name, but its path leads elsewhere."""


def is_deleted(descriptor: int, path: Path) -> bool:
    """Whether the open file has no name any more. Raises Moved where it has one, and `path` does not lead to it."""
    opened = os.fstat(descriptor)
    if opened.st_nlink and not (exists(path) and os.path.samestat(opened, path.stat())):
        raise Moved(
            f"{path} is no longer the file that this replica writes: its folder was moved, or a disk was mounted or"
            " unmounted there. A copy that was made while it ran lacks the last writes, so do not delete the former"
            " folder before this replica has caught up with the others"
        )
    return not opened.st_nlink

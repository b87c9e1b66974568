"""A disk that is not mounted leaves an empty folder. What is begun there is on another disk, and the mount hides it."""

import os
import re
from pathlib import Path

from groundwork.core.errors import BadInput
from groundwork.runtime.disk import exists

# Such a mount may be of the file system above it, and then it looks like any folder.
_OF_A_FOLDER = re.compile(rb"(^|,)(r?bind|X-mount\.subdir=[^,]*)(,|$)")


def check_mounted(folder: Path, field: str) -> None:
    """Raise BadInput where the host's table of file systems puts that folder on one that is not mounted."""
    table = Path(os.environ.get("LIBMOUNT_FSTAB", "/etc/fstab"))  # as mount(8) finds it
    try:
        missing = _not_mounted(Path(os.path.realpath(folder)), _mount_points(table.read_bytes()))
    except OSError:  # a container may have no such table. If it is the folder that fails, its first use tells
        return
    if missing is not None:
        raise BadInput(
            field,
            f"{table} names a file system for {missing}, and none is mounted there: mount it, or take that line out",
        )


def _mount_points(table: bytes) -> dict[Path, bool]:
    """For each: whether it can be told that it is mounted. None of them is looked at, since a share may hang."""
    points = {}
    for line in table.splitlines():
        source, point, _, options, *_ = *line.split(), b"", b"", b"", b""
        if point and not source.startswith(b"#"):
            plain = re.sub(rb"\\([0-3][0-7]{2})", lambda found: bytes([int(found[1], 8)]), point)  # \040 is a space
            points[Path(os.fsdecode(plain))] = not _OF_A_FOLDER.search(options)
    return points


def _not_mounted(folder: Path, points: dict[Path, bool]) -> Path | None:
    """It compares devices. The list of mounts would not do: systemd mounts each folder that a service may write to."""
    for one in (folder, *folder.parents)[:-1]:
        if exists(one) and one.stat().st_dev != one.parent.stat().st_dev:
            return None
        if one in points:
            return one if points[one] else None
    return None

"""A disk that is not mounted leaves an empty folder behind.

Whatever is written into that folder goes to another disk, and the next mount hides it.
"""

import os
import re
from pathlib import Path

from groundwork.core.errors import BadInput
from groundwork.runtime.disk import exists

# These options make a bind mount. It may be on the same device as the folder above it, so it cannot be checked.
_BIND = re.compile(rb"(^|,)(r?bind|X-mount\.subdir=[^,]*)(,|$)")


def check_mounted(folder: Path, field: str) -> None:
    """Raise BadInput if /etc/fstab puts that folder on a file system that is not mounted."""
    table = Path(os.environ.get("LIBMOUNT_FSTAB", "/etc/fstab"))  # as mount(8) finds it
    try:
        real, points = Path(os.path.realpath(folder)), _mount_points(table.read_bytes())
        missing = _not_mounted(real, {_without_links(point, folder, real): points[point] for point in points})
    except OSError:  # a container may have no fstab. A folder that fails is reported at its first use
        return
    if missing is not None:
        raise BadInput(
            field,
            f"{table} names a file system for {missing}, and none is mounted there: mount it, or take that line out",
        )


def _mount_points(table: bytes) -> dict[Path, bool]:
    """Each mount point, and whether it can be checked. This touches none of them, since a share may hang."""
    points = {}
    for line in table.splitlines():
        source, point, _, options, *_ = *line.split(), b"", b"", b"", b""
        if point.startswith(b"/") and not source.startswith(b"#"):
            plain = re.sub(rb"\\([0-3][0-7]{2})", lambda found: bytes([int(found[1], 8)]), point)  # \040 is a space
            points[Path(os.fsdecode(plain))] = not _BIND.search(options)
    return points


def _without_links(point: Path, folder: Path, real: Path) -> Path:
    """Where a mount point is, if the folder may be on it. `real` is the folder without links.

    Another mount point is not touched, since a share may hang.
    """
    if folder.absolute().is_relative_to(point):
        return Path(os.path.realpath(point))
    return Path(os.path.realpath(point.parent), point.name) if point.name in real.parts else point


def _not_mounted(folder: Path, points: dict[Path, bool]) -> Path | None:
    """The mount point of that folder, if nothing is mounted there.

    It compares devices. The kernel's list of mounts would mislead: systemd mounts each folder that a service writes to.
    """
    for one in (folder, *folder.parents)[:-1]:
        if exists(one) and one.stat().st_dev != one.parent.stat().st_dev:
            return None
        if one in points:
            is_inside_itself = exists(one) and any(map(one.samefile, one.parents))
            return one if points[one] and not is_inside_itself else None
    return None

"""How much memory this process may have: that of its host, or less where a control group limits it."""

import os
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

BUDGET_PART = 4  # of the memory: a program takes about twice what its budget counts, and shares the host with others
# By the controller that /proc/self/cgroup names: where its groups are, and their files with limits.
# Version 2 names no controller. Above memory.high nobody is killed, but everything becomes very slow.
_LIMITS = {
    "": ("sys/fs/cgroup", ("memory.max", "memory.high")),
    "memory": ("sys/fs/cgroup/memory", ("memory.limit_in_bytes",)),
}


def fitting_budget(default_bytes: int, least_bytes: int) -> int:
    """A budget that the operator has left out: its default, or less on a small host, though not less than that."""
    return min(default_bytes, max(host_memory_bytes() // BUDGET_PART, least_bytes))


def host_memory_bytes(root: Path = Path("/")) -> int:
    """The least of all limits, such as that of a container, or `MemoryMax=` of a unit or of its slice."""
    limits = (text for file in _limit_files(root) if (text := _read(file)).isdigit())
    # A container of LXC does not see the group that limits it. It is shown that limit as the memory of its host.
    shown = (int(kib) << 10 for kib in re.findall(r"^MemTotal: +(\d+) kB", _read(root / "proc/meminfo"), re.MULTILINE))
    return min([os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"), *shown, *map(int, limits)])


def _limit_files(root: Path) -> Iterator[Path]:
    """Those of its own group and of all above it. A container may see its own group as the topmost one."""
    for line in _read(root / "proc/self/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        for controller in _LIMITS.keys() & controllers.split(","):
            (mount, names), own = _LIMITS[controller], PurePosixPath(path.lstrip("/"))
            yield from (root / mount / group / name for group in (own, *own.parents) for name in names)


def _read(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes()).strip()
    except OSError:
        return (
            ""  # most groups have no such file, and a limit that cannot be read must not keep a program from starting
        )

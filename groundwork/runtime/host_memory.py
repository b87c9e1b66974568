"""How much memory this process may have: that of its host, or less where a control group limits it."""

import os
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

# A budget gets a quarter of the memory: a program takes about twice its budget, and shares the host with others.
BUDGET_PART = 4
# The system and the programs of a site take this much while rows come in. Scans and queries share what is beyond it.
TAKEN_BYTES = 768 << 20
# For each controller in /proc/self/cgroup, this says where its groups are, and which of their files hold limits.
# cgroup v2 names no controller. Above memory.high nobody is killed, but everything becomes very slow.
_LIMITS = {
    "": ("sys/fs/cgroup", ("memory.max", "memory.high")),
    "memory": ("sys/fs/cgroup/memory", ("memory.limit_in_bytes",)),
}


def fitting_budget(default_bytes: int, least_bytes: int, part: int = BUDGET_PART) -> int:
    """The budget where the operator has set none. A small host lowers the default, but not below `least_bytes`."""
    return min(default_bytes, max(host_memory_bytes() // part, least_bytes))


def fitting_read_budget(default_bytes: int, least_bytes: int) -> int:
    """The same for scans and for queries. They fill their budgets at the same time, and must leave room for rows."""
    return min(default_bytes, max((host_memory_bytes() - TAKEN_BYTES) // BUDGET_PART, least_bytes))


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
    """Its text, or none: most groups have no such file, and a program must start even if it cannot read a limit."""
    try:
        return os.fsdecode(file.read_bytes()).strip()
    except OSError:
        return ""

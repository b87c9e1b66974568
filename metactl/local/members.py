"""`metactl dev start|stop NODE`: a process of a cluster on this machine, or a site, for who wants to see its loss.

A process belongs to the supervisor that began it, and ends with that. So only the supervisor starts one:
it is asked for by a file.
"""

import os
import signal
import time
from pathlib import Path

import psutil
from rich.console import Console

from groundwork.core.errors import BadInput
from groundwork.runtime.disk import exists
from metactl.local.cluster import Cluster, ClusterFailed, is_ready
from metactl.local.layout import Layout

ASKED = ".start"
START_S, STOP_S = 60.0, 150.0  # a datanode moves its regions away before it ends
POLL_S = 0.1


def start_asked(cluster: Cluster) -> list[str]:
    """Called by the supervisor: start what somebody asked for; their names."""
    names = [path.stem for path in cluster.layout.folder.glob(f"*{ASKED}")]
    for name in names:
        if not cluster.running(name):
            cluster.spawn(name)
        (cluster.layout.folder / f"{name}{ASKED}").unlink()
    return names


def start(layout: Layout, name: str, console: Console) -> None:
    """Have it started, or all of a site, and wait until it is ready. Raises ClusterFailed."""
    names = processes(layout, name)
    for one in names:
        _asked(layout, one).touch()
    for one in names:
        _await(layout, one)
        console.print(f"{one} is ready", markup=False)


def _await(layout: Layout, name: str) -> None:
    give_up = time.monotonic() + START_S
    while exists(_asked(layout, name)) or not is_ready(layout.member(name).http):
        if not exists(_asked(layout, name)) and not psutil.pid_exists(_pid(layout, name)):
            last = layout.log_path(name).read_text().strip().rpartition("\n")[2]
            raise ClusterFailed(f"{name} has ended again; its log {layout.log_path(name)} ends with: {last}")
        if time.monotonic() > give_up:
            raise ClusterFailed(f"{name} is not ready after {START_S:.0f} s: its log is {layout.log_path(name)}")
        time.sleep(POLL_S)


def stop(layout: Layout, name: str, supervisor_pid: int, kill: bool, console: Console) -> None:
    """End it, or all of a site: as the loss of its machine does, or in order. One that does not run is no error."""
    names = processes(layout, name)
    for together in [names] if kill else [[one] for one in reversed(names)]:  # each needs those before it
        pids = {_pid(layout, one): one for one in together}
        mine = [child for child in psutil.Process(supervisor_pid).children() if child.pid in pids]
        for process in mine:
            if kill:  # with what it has begun beside it, which would witness its death
                os.killpg(process.pid, signal.SIGKILL)
            else:
                process.terminate()
        _, alive = psutil.wait_procs(mine, STOP_S)
        if alive:
            raise ClusterFailed(f"{pids[alive[0].pid]} still ends after {STOP_S:.0f} s: `--kill` does not ask it")
        ended = {pids[process.pid] for process in mine}
        for one in together:
            console.print(f"{one} {'has ended' if one in ended else 'does not run'}", markup=False)


def _asked(layout: Layout, name: str) -> Path:
    """The file by which the supervisor is asked to start it."""
    return layout.folder / f"{name}{ASKED}"


def _pid(layout: Layout, name: str) -> int:
    """Of the process that was started last; -1 where none was."""
    file = layout.folder / f"{name}.pid"
    return int(file.read_text()) if exists(file) else -1


def processes(layout: Layout, name: str) -> list[str]:
    """The process of that name, or all of that site. Raises BadInput."""
    found = [member.name for member in layout.members if name in (member.name, f"site-{member.site}")]
    if not found:
        sites = sorted({f"site-{member.site}" for member in layout.members})
        there = ", ".join([*(member.name for member in layout.members), *sites])
        raise BadInput("NODE", f"there is no {name!r}; there is {there}")
    return found

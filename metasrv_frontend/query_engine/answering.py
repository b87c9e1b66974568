"""How a process begins that answers queries, whatever its engine: as the copy of one that has loaded everything."""

import contextlib
import os
import resource
import select
import shutil
import signal
import socket
import sys
from pathlib import Path

from groundwork.runtime.child import die_with
from groundwork.runtime.handles import kill_process, open_handle
from metasrv_frontend.query_engine.wire import SIZE_BYTES, Wire
from metasrv_frontend.temporary import make_within

BESIDE_BYTES = 128 << 20  # beside what a query reads, what the engine's pool holds, and the answer
NICER = 10
FOLDER = "METASRV_QUERIES"  # of the environment: what is on the disk for queries, and nothing else


def begin() -> tuple[int, Wire]:
    """Fork a process for each connection that the frontend sends, and answer with its handle. Ends with the frontend.

    Returns in the new process alone: how many bytes a query may read, and its connection.
    """
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    frontend, this_process, forked = socket.socket(fileno=sys.stdin.fileno()), os.getpid(), _Forked()
    while True:
        forked.forget_until_readable(frontend.fileno())
        bytes_max, connections, _, _ = socket.recv_fds(frontend, SIZE_BYTES, 1)
        if not bytes_max:
            forked.end()
            raise SystemExit
        try:
            pid = os.fork()  # noqa: TID251 - there is no other thread
        except OSError:  # no room for one more: those that there are end with this one, so it goes on
            os.close(connections[0])
            frontend.send(b".")
            continue
        if not pid:
            die_with(this_process)
            os.dup2(connections[0], frontend.fileno())
            os.close(connections[0])
            _limit_memory(int.from_bytes(bytes_max))
            make_own_folder()
            return int.from_bytes(bytes_max), Wire(frontend)
        socket.send_fds(frontend, [b"."], [forked.add(pid)])
        os.close(connections[0])


def make_own_folder() -> None:
    """For what does not fit into the memory of this process. Somebody may have deleted it since the last query."""
    folder = _folder_of(os.getpid())
    if folder is not None:
        with contextlib.suppress(OSError):  # then only a query that needs the disk may fail
            make_within(folder)
            os.environ["TMPDIR"] = str(folder)


class _Forked:
    """The processes that answer. What they had on the disk goes with them, however they end."""

    def __init__(self) -> None:
        self._pids: dict[int, int] = {}  # by handle
        self._events = select.poll()

    def add(self, pid: int) -> int:
        """Another one: its handle."""
        handle = open_handle(pid)
        self._pids[handle] = pid
        self._events.register(handle, select.POLLIN)
        return handle

    def forget_until_readable(self, number: int) -> None:
        """Clean up behind those that end, until that descriptor has something to read."""
        self._events.register(number, select.POLLIN)
        while True:
            ready = {found for found, _ in self._events.poll()}
            for handle in ready & self._pids.keys():
                self._forget(handle)
            if number in ready:
                return

    def _forget(self, handle: int) -> None:
        pid = self._pids.pop(handle)
        self._events.unregister(handle)
        os.waitpid(pid, 0)
        os.close(handle)
        _delete(_folder_of(pid))

    def end(self) -> None:
        """The frontend is gone: so are they, and all that queries had on the disk."""
        for handle in list(self._pids):
            with contextlib.suppress(ProcessLookupError):
                kill_process(handle)
            self._forget(handle)
        _delete(_folder())


def _folder() -> Path | None:
    """None where there is no place for temporary files."""
    return Path(os.environ[FOLDER]) if os.environ.get(FOLDER) else None


def _folder_of(pid: int) -> Path | None:
    folder = _folder()
    return folder / f"engine-{pid}" if folder is not None else None


def _delete(folder: Path | None) -> None:
    if folder is not None:
        shutil.rmtree(folder, ignore_errors=True)


def data_bytes() -> int:
    """What counts against the limit of this process. Allocators set more aside than is used, and keep that."""
    status = Path("/proc/self/status").read_text()
    return 1024 * int(status.partition("VmData:")[2].split()[0])


def _limit_memory(bytes_max: int) -> None:
    """Leave the machine to others: a query that asks for too much memory ends this process, and no other."""
    memory = data_bytes() + 3 * bytes_max + BESIDE_BYTES
    resource.setrlimit(resource.RLIMIT_DATA, (memory, memory))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    Path("/proc/self/oom_score_adj").write_text("1000")
    os.nice(NICER)

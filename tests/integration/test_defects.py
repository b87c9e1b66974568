"""A violated invariant ends a process, even where somebody catches everything."""

import json
import os
import select
import socket
import subprocess
import sys
from subprocess import PIPE

import pytest

from groundwork.core.check import InvariantViolated, on_violation, require

PROGRAM = """
import asyncio, threading
from groundwork.runtime.process import begin
from groundwork.core.check import require

begin("dn-1", "info")

def violate():
    try:
        require(False, "two owners")
    except BaseException:
        pass

async def main():
    if "{where}" == "task":
        await asyncio.gather(asyncio.to_thread(str), asyncio.create_task(asyncio.to_thread(violate)))
    elif "{where}" == "thread":
        thread = threading.Thread(target=violate)
        thread.start()
        thread.join()
    else:
        violate()

asyncio.run(main())
print("it went on")
"""


@pytest.mark.parametrize("where", ["loop", "task", "thread"])
def test_it_ends_the_process(where: str) -> None:
    """Exit status 1 and one log line with the reason and where; nothing behind it runs."""
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM.format(where=where)], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 1 and "it went on" not in done.stdout
    [line] = done.stderr.splitlines()
    assert '"event": "invariant_violated"' in line and "two owners" in line and "in violate" in line


def test_it_ends_the_process_whose_log_is_full() -> None:
    """The flush before the end raised an OSError, and whoever caught that went on."""
    with open("/dev/full", "w") as full:  # noqa: PTH123  # each write to it finds no room
        command = [sys.executable, "-c", PROGRAM.format(where="loop")]
        buffered = {**os.environ, "PYTHONUNBUFFERED": ""}  # as under systemd
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=full, env=buffered, check=False)
    assert (done.returncode, done.stdout) == (1, b"")


def test_a_log_that_cannot_be_written_ends_nothing() -> None:
    """T10: a leader whose log is on the full disk, too, must say so and step down, not fail at saying so."""
    program = (
        'from groundwork.runtime.logs import *; configure_logs("dn-1"); structlog.get_logger().info("x"); print("on")'
    )
    with open("/dev/full", "w") as full:  # noqa: PTH123  # each write to it finds no room
        done = subprocess.run([sys.executable, "-c", program], stdout=subprocess.PIPE, stderr=full, check=False)
    assert done.stdout == b"on\n"


def test_a_line_of_a_thread_names_its_process() -> None:
    """Who looked for the lines of one store missed those about its disk."""
    program = (
        'from groundwork.runtime.logs import *; import threading; configure_logs("store-1")\n'
        'threading.Thread(target=structlog.get_logger().info, args=("x",)).start()'
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    assert b'"process": "store-1"' in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("size", [10, 5_000])
def test_a_log_that_nobody_reads_holds_up_nothing(size: int) -> None:
    """A failover begins with a line in the log, and so it never began. A reader that is back is told what it missed."""
    program = (
        'from groundwork.runtime.logs import *; configure_logs("dn-1"); log = structlog.get_logger()\n'
        f'for _ in range(2_000): log.info("x" * {size}); logging.getLogger("asyncio").error("y")\n'
        'print("on", flush=True); input(); log.info("last")'
    )
    with subprocess.Popen([sys.executable, "-c", program], stdin=PIPE, stdout=PIPE, stderr=PIPE) as process:
        assert process.stdout is not None and process.stderr is not None
        try:
            assert select.select([process.stdout], [], [], 30)[0], "it waits for its log"
            read = os.read(process.stderr.fileno(), 1 << 20)
            read += process.communicate(b"\n", 30)[1]
        finally:
            process.kill()
    *_, lost, last = read.splitlines()
    assert json.loads(lost)["lines"] > 0 and json.loads(last)["event"] == "last"


def test_a_journal_that_pauses_loses_no_line_for_which_it_has_room() -> None:
    """It is read through a socket, which counts as full for select() long before it is."""
    program = 'from groundwork.runtime.logs import *; configure_logs("dn-1")\n'
    program += 'for _ in range(120): structlog.get_logger().info("x")'
    ours, journal = socket.socketpair()
    with journal, journal.makefile() as lines:
        with ours:
            subprocess.run([sys.executable, "-c", program], stderr=ours.fileno(), check=True)
        assert [json.loads(line)["event"] for line in lines] == 120 * ["x"]


def test_without_a_watcher_it_raises() -> None:
    """Tests and simulators see the exception, and may watch for themselves."""
    seen: list[str] = []
    on_violation(seen.append)
    try:
        with pytest.raises(InvariantViolated, match="two owners"):
            require(False, "two owners")
    finally:
        on_violation(None)
    assert seen == ["two owners"]

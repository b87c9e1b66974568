"""How each program begins."""

import asyncio
import gc
import subprocess
import sys

import pytest

from groundwork.runtime.free_memory import FREE_BYTES_KEPT, QUIET_S, AfterWork, rest_collector
from tests.sim.clock import run_sim

PROGRAM = """
import gc
from groundwork.runtime.process import begin

before = len(gc.get_objects())
begin("dn-1", "info")
print(before, len(gc.get_objects()))
"""


def test_p4_the_collector_passes_over_what_was_loaded() -> None:
    """P4, a move refuses writes for at most 50 ms: no full collection looks at the modules again, which took longer."""
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=True)
    before, after = map(int, done.stdout.split())
    assert before > 1_000 and after < 100


TURNS = """
import sys
from groundwork.runtime.process import begin

begin("metasrv-1", "info")
print(sys.getswitchinterval())
"""


def test_p3_a_busy_loop_lets_the_thread_that_syncs_run() -> None:
    """P3: while each turn of its loop took less than Python's 5 ms, a busy leader could commit nothing for seconds."""
    done = subprocess.run([sys.executable, "-c", TURNS], capture_output=True, text=True, timeout=60, check=True)
    assert float(done.stdout) < 0.001


FILES = """
import resource
from groundwork.runtime.process import begin

hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
resource.setrlimit(resource.RLIMIT_NOFILE, (100, hard))
begin("metasrv-1", "info")
assert resource.getrlimit(resource.RLIMIT_NOFILE) == (hard, hard)
"""


def test_it_may_open_as_many_files_as_the_machine_allows() -> None:
    """A shell allows 1,024, each connection of gRPC takes three, and half of them are kept for the disk."""
    done = subprocess.run([sys.executable, "-c", FILES], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr


FREED = """
from groundwork.runtime.free_memory import give_back_memory, keep_free_memory
from pathlib import Path

def resident_mib():
    return int(Path("/proc/self/status").read_text().partition("RssAnon:")[2].split()[0]) // 1024

keep_free_memory()
many = [bytes(2_000) for _ in range(50_000)]
last = bytes(2_000)  # the library gives back by itself what lies behind it
del many
before = resident_mib()
give_back_memory()
print(before, resident_mib())
"""


FREED_BY_ARROW = """
import threading, time
from pathlib import Path
import groundwork.runtime.extras  # as every program does first
import pyarrow as pa

def resident_mib():
    return int(Path("/proc/self/status").read_text().partition("RssAnon:")[2].split()[0]) // 1024

def work():
    held = [pa.repeat(1, 10_000) for _ in range(1_000)]
    had.append(resident_mib())
    del held
    worked.set()
    threading.Event().wait()

had, worked = [], threading.Event()
threading.Thread(target=work, daemon=True).start()
worked.wait()
while resident_mib() > had[0] - 60:
    time.sleep(0.1)
"""


@pytest.mark.slow
def test_what_arrow_has_freed_goes_back_by_itself() -> None:
    """Also where the thread that had it rests: a datanode kept 150 MiB so after it had written much."""
    subprocess.run([sys.executable, "-c", FREED_BY_ARROW], timeout=60, check=True)


def test_free_memory_goes_back_to_the_machine() -> None:
    """Also where something that is still used lies behind it."""
    done = subprocess.run([sys.executable, "-c", FREED], capture_output=True, text=True, timeout=60, check=True)
    before, after = map(int, done.stdout.split())
    assert before > 90 and after < 40


def test_memory_is_given_back_when_much_work_is_over() -> None:
    """Not while it goes on, since the next body would need it again; and not for a little of it."""

    async def main() -> None:
        given: list[None] = []
        work = AfterWork(lambda: given.append(None))
        for _ in range(20):
            work.passed(FREE_BYTES_KEPT)
            await asyncio.sleep(QUIET_S / 2)
        assert not given
        await asyncio.sleep(2 * QUIET_S)
        assert len(given) == 1
        work.passed(1_000)
        await asyncio.sleep(10 * QUIET_S)
        assert len(given) == 1

    run_sim(main())


def test_the_collector_is_back_after_its_rest() -> None:
    """Also where a second rest began meanwhile, and where the rest is broken off."""
    usual = gc.get_threshold()

    async def main() -> None:
        first, second = (asyncio.create_task(asyncio.sleep(seconds)) for seconds in (1, 2))
        rest_collector(until=first)
        assert gc.get_threshold() > usual
        rest_collector(until=second)
        await second
        assert gc.get_threshold() == usual
        rest_collector(until=asyncio.create_task(asyncio.sleep(1)))

    run_sim(main())
    assert gc.get_threshold() == usual


NO_THREADS = """
import asyncio, os, resource
from groundwork.runtime.process import run
from groundwork.runtime.rpc import aio_channel

class Program:
    def waits_for(self):
        return ""

    async def run(self):
        resource.setrlimit(resource.RLIMIT_NPROC, (0, 0))
        if os.getuid() == 0:  # who has no limit
            try:
                os.setuid(65534)
            except OSError:
                os._exit(77)
        await aio_channel("127.0.0.1:1", None).close()
        return 0

asyncio.run(run(Program))
"""


def test_the_first_channel_needs_no_new_thread() -> None:
    """Where it got none, gRPC ended the process with a segmentation fault: a frontend, at its first datanode."""
    done = subprocess.run([sys.executable, "-c", NO_THREADS], capture_output=True, timeout=60, check=False)
    if done.returncode == 77:
        pytest.skip("root has no limit of threads, and cannot become another user here")
    assert done.returncode == 0, done.stderr

"""Processor time and memory of several processes together, and of all that these start."""

import contextlib
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import psutil

REST_S = 5.0  # what processes take at rest is measured for so long
LOOK_S = 0.25


class Processes:
    """Some processes and their children. Once measured, what they take at rest does not count as used."""

    def __init__(self, pids: Sequence[int], name: Callable[[psutil.Process], str]) -> None:
        self._members, self._name = [psutil.Process(pid) for pid in pids], name
        self._at_rest = 0.0  # ms a second

    def measure_rest(self) -> None:
        before_ms, began = self.cpu_ms(), time.perf_counter()
        time.sleep(REST_S)
        self._at_rest = (self.cpu_ms() - before_ms) / (time.perf_counter() - began)

    def cpu_ms(self) -> float:
        """Of all that run, and of those that ended, less what they would have taken at rest until now."""
        times = [process.cpu_times() for process in self._all()]
        ended = [member.cpu_times() for member in self._members]
        used = sum([t.user + t.system for t in times] + [t.children_user + t.children_system for t in ended])
        return 1000 * used - self._at_rest * time.perf_counter()

    def memory_mib(self) -> Counter[str]:
        """Resident now, by name. Pages that several processes share count once."""
        found: Counter[str] = Counter()
        for process in self._all():
            with contextlib.suppress(OSError, psutil.NoSuchProcess):  # it may end meanwhile
                told = Path(f"/proc/{process.pid}/smaps_rollup").read_text()
                found[self._name(process)] += int(told.partition("\nPss:")[2].split()[0]) / 1024  # type: ignore[assignment]  # it takes any number
        return found

    @contextlib.contextmanager
    def most_memory(self) -> Iterator[Counter[str]]:
        """What is resident at the worst moment while the body runs, at four looks a second: complete once it ended."""
        most: Counter[str] = Counter()
        ended = threading.Event()

        def look() -> None:
            while not ended.wait(LOOK_S):
                now = self.memory_mib()
                if now.total() > most.total():
                    most.clear()
                    most.update(now)

        looking = threading.Thread(target=look)
        looking.start()
        try:
            yield most
        finally:
            ended.set()
            looking.join()

    def _all(self) -> Iterator[psutil.Process]:
        for member in self._members:
            yield member
            with contextlib.suppress(psutil.NoSuchProcess):  # the kernel may have killed it
                yield from member.children(recursive=True)

"""What becomes of memory that a program has freed: the C library keeps it, or the machine has it back."""

import asyncio
import ctypes
import gc
from collections.abc import Callable

M_TRIM_THRESHOLD, M_MMAP_THRESHOLD, M_ARENA_MAX = -1, -3, -8  # of mallopt()
ARENAS_MAX = 2  # each keeps free memory of its own; by default there are eight for each processor
FREE_BYTES_KEPT, KEPT_BYTES_MAX = 16 << 20, 4 << 20  # all free memory, and a single piece of it
RESTING_OBJECTS = 500_000  # so many new objects wake a collector of garbage that rests
QUIET_S = 5.0  # without work: then it is taken to be over


def keep_free_memory() -> None:
    """Use freed memory again, a little of it and in any thread, instead of giving it back.

    The kernel fills each new page with zeros first: of a body of 1 MiB that took a good part of all processor time.
    """
    library = ctypes.CDLL(None)
    if hasattr(library, "mallopt"):  # not every C library has it, and none needs it
        library.mallopt(M_TRIM_THRESHOLD, FREE_BYTES_KEPT)
        library.mallopt(M_MMAP_THRESHOLD, KEPT_BYTES_MAX)
        library.mallopt(M_ARENA_MAX, ARENAS_MAX)


def give_back_memory() -> None:
    """Give back what is free now, wherever it lies: by itself the library only does so at the end of its memory.

    It takes some milliseconds for each 100 MB: where requests are under way, call it on a worker.
    """
    library = ctypes.CDLL(None)
    if hasattr(library, "malloc_trim"):
        library.malloc_trim(0)


def rest_collector(until: "asyncio.Future[None]") -> None:
    """Collect no garbage from now on for a moment: urgent work makes many objects, most of which end with it."""
    before = gc.get_threshold()
    if before[0] < RESTING_OBJECTS:
        gc.set_threshold(RESTING_OBJECTS)
        until.add_done_callback(lambda _: gc.set_threshold(*before))


class AfterWork:
    """Gives back free memory once a program has worked on many bytes, and then on none for some seconds."""

    def __init__(self, give_back: Callable[[], object] = give_back_memory) -> None:
        self._give_back = give_back
        self._bytes = 0  # that passed since memory was given back
        self._timer: asyncio.TimerHandle | None = None

    def passed(self, size: int) -> None:
        """So many bytes were worked on."""
        self._bytes += size
        if self._timer is None and self._bytes > FREE_BYTES_KEPT:
            self._timer = asyncio.get_running_loop().call_later(QUIET_S, self._look, self._bytes)

    def _look(self, before: int) -> None:
        self._timer = None
        if self._bytes == before:
            self._bytes = 0
            self._give_back()
        self.passed(0)

"""The real clock: CLOCK_BOOTTIME goes on through suspend, so a lease does not outlive a sleeping machine's nap."""

import asyncio
import time


def boottime_ms() -> float:
    """Milliseconds since boot, suspend included."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6


def wall_ms() -> int:
    """Milliseconds since 1970. For people only."""
    return time.time_ns() // 1_000_000


def rest(every: float, now: float) -> float:
    """How long to rest until the next multiple of `every`, in its unit: who rests so wakes up with the others."""
    left = every - now % every
    return left if left > every / 10 else left + every  # a timer may be early


class SystemClock:
    """The Clock port on this machine."""

    now_ms = staticmethod(boottime_ms)

    def wall_ms(self) -> int:
        return wall_ms()

    async def sleep(self, ms: float) -> None:
        await asyncio.sleep(ms / 1000)

"""What every program that serves does first, when all that it needs is loaded, and how it runs until its end."""

import asyncio
import gc
import resource
import signal
from collections.abc import Callable
from typing import Protocol

import grpc.aio
from prometheus_client import disable_created_metrics

from groundwork.runtime.defects import end_on_violation
from groundwork.runtime.free_memory import keep_free_memory
from groundwork.runtime.logs import configure_logs
from groundwork.runtime.names import keep_look_ups_short
from groundwork.runtime.systemd import kept_informed, notify
from groundwork.runtime.workers import take_short_turns


class Program(Protocol):
    """One that serves."""

    def waits_for(self) -> str:
        """What keeps it from being ready, for people; "" when nothing does."""
        ...

    def stop(self) -> None:
        """End in order; asked again, in a hurry."""
        ...

    async def run(self) -> int:
        """Serve until it is stopped; the exit status. Raises what keeps it from starting, or ends it."""
        ...


def begin(name: str, log_level: str) -> None:
    """Log under this name, end at a violated invariant, open many files, and pause only for what is made from now on.

    A full collection of garbage looks at every object, and the loop stands still meanwhile. The 60,000 objects of the
    loaded modules never go, and took 35 to 65 ms each time: longer than a whole hand-over may (P4).
    """
    configure_logs(name, log_level)
    disable_created_metrics()  # type: ignore[no-untyped-call]  # the library forgot its types
    end_on_violation()
    _, allowed = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, allowed))  # a shell gives 1,024
    keep_look_ups_short()
    keep_free_memory()
    take_short_turns()
    gc.freeze()


class Service(Protocol):
    """What most programs are: something that is started, and stopped in order."""

    def waits_for(self) -> str:
        """As of a program."""
        ...

    async def start(self) -> None:
        """Listen, and begin. Raises what keeps it from that."""
        ...

    async def failed(self) -> None:
        """Return never; raise what ended a part of it."""
        ...

    async def stop(self) -> None:
        """End in order."""
        ...


class Serving:
    """The program that runs a service."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._stop = asyncio.Event()

    def waits_for(self) -> str:
        """What keeps it from being ready."""
        return self._service.waits_for()

    def stop(self) -> None:
        """End in order."""
        self._stop.set()

    async def run(self) -> int:
        """Until it is stopped, or fails."""
        start, stop = asyncio.create_task(self._service.start()), asyncio.create_task(self._stop.wait())
        await asyncio.wait((start, stop), return_when=asyncio.FIRST_COMPLETED)
        if not start.done():  # it may wait for others, and for long
            start.cancel()
            await asyncio.wait({start})
            return 0 if start.cancelled() else start.result() or 0
        start.result()
        ends = [stop, asyncio.create_task(self._service.failed())]
        done, others = await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        for task in others:
            task.cancel()
        await self._service.stop()
        for task in done:
            task.result()
        return 0


async def run(make: Callable[[], Program], on_ready: Callable[[], None] = lambda: None) -> int:
    """Run what is made here, on the loop, until SIGTERM or SIGINT; the exit status.

    The service manager hears how it stands, and `on_ready` is called when it is ready for the first time.
    """
    program = make()

    def stop() -> None:
        notify("STOPPING=1")
        program.stop()

    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop)
    # Never connected. gRPC starts its threads with the first channel, and crashes the process where it gets none.
    async with grpc.aio.insecure_channel("127.0.0.1:1"), kept_informed(program.waits_for, on_ready):
        return await program.run()

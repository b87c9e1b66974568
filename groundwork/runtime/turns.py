"""The way of commands into a log that one process writes at a time, and of the question whether it still does.

One thing happens at a time: what was proposed goes out as one record, or else the log is asked whose it is. Either
answers all who asked before it began.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from typing import NoReturn, Protocol

from groundwork.core.consensus import Applied
from groundwork.core.errors import BadInput, NotLeader, Unknown

COMMAND_BYTES_MAX = 2 << 20
RECORD_BYTES_MAX = 8 << 20
WAITING_BYTES_MAX = 64 << 20


class Replaced(Exception):
    """The log belongs to another process: this one may acknowledge nothing more."""


class WrittenLog(Protocol):
    """A log as its writer sees it."""

    term: int

    async def append(self, commands: list[bytes]) -> list[Applied]:
        """Make commands durable, and apply them. One call at a time. Raises Replaced."""
        ...

    async def look(self) -> None:
        """Know that this process owned the log after the call. Not while append() runs. Raises Replaced."""
        ...

    @property
    def is_long(self) -> bool:
        """Whether a snapshot is due."""
        ...

    def compact(self) -> Coroutine[None, None, None]:
        """Keep the state as of this call as a snapshot, and delete what it covers. One at a time."""
        ...


class Turns:
    """See the module docstring. What waits when run() ends gets its answer from end()."""

    def __init__(self, command_bytes_max: int) -> None:
        self._command_bytes_max = command_bytes_max
        self._proposed: deque[tuple[bytes, asyncio.Future[Applied]]] = deque()
        self._waiting_bytes = 0
        self._asked: deque[asyncio.Future[int]] = deque()
        self._wanted = asyncio.Event()
        self._began: tuple[asyncio.AbstractEventLoop, float] | None = None  # the turn that is under way

    @property
    def has_commands(self) -> bool:
        """Whether the next turn writes a record."""
        return bool(self._proposed)

    def waited_s(self) -> float:
        """For how long the turn that is under way has waited for the log. Any thread may ask."""
        began = self._began
        return 0.0 if began is None else began[0].time() - began[1]

    def check(self, command: bytes) -> None:
        """Raise BadInput for a command that is too large."""
        if len(command) > self._command_bytes_max:
            raise BadInput("command", f"{len(command)} bytes; at most {self._command_bytes_max} are allowed")

    async def propose(self, command: bytes, deadline_ms: float) -> Applied:
        """Commit one command. Raises Unknown."""
        if self._waiting_bytes + len(command) > WAITING_BYTES_MAX:
            raise Unknown(f"{self._waiting_bytes} bytes wait for the log, and this was not taken: come again")
        answered: asyncio.Future[Applied] = asyncio.get_running_loop().create_future()
        self._proposed.append((command, answered))
        self._waiting_bytes += len(command)
        self._wanted.set()
        try:
            async with asyncio.timeout(deadline_ms / 1000):
                return await answered
        except TimeoutError:
            raise Unknown(f"the log took over {deadline_ms:.0f} ms: the command may still commit") from None

    async def confirm(self) -> int:
        """The term, once the log has shown that nobody took it over before this call. Raises NotLeader."""
        answered: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._asked.append(answered)
        self._wanted.set()
        return await answered

    def wake(self) -> None:
        """A snapshot may be due, although nobody asks for anything."""
        self._wanted.set()

    async def run(self, log: WrittenLog, before: Callable[[], Awaitable[None]] | None = None) -> NoReturn:
        """Until it is cancelled, or the log raises something: Replaced, mostly. Each turn waits for `before`."""
        compacting: asyncio.Task[None] | None = None
        loop = asyncio.get_running_loop()
        try:
            while True:
                await self._wanted.wait()
                self._wanted.clear()
                self._began = loop, loop.time()
                if before is not None:
                    await before()
                await self._turn(log)
                self._began = None
                if self._proposed or self._asked:
                    self._wanted.set()
                if log.is_long and (compacting is None or compacting.done()):
                    if compacting is not None:
                        compacting.result()
                    compacting = asyncio.create_task(log.compact(), name="metadata-snapshot")
        finally:
            if compacting is not None:
                compacting.cancel()
                await asyncio.gather(compacting, return_exceptions=True)

    async def _turn(self, log: WrittenLog) -> None:
        asked = list(self._asked)
        commands = self._next_record()
        if commands:
            for applied in await log.append(commands):
                command, answer = self._proposed.popleft()
                self._waiting_bytes -= len(command)
                if not answer.done():
                    answer.set_result(applied)
        else:
            await log.look()
        for confirmed in asked:
            self._asked.popleft()
            if not confirmed.done():
                confirmed.set_result(log.term)

    def _next_record(self) -> list[bytes]:
        """At least one command where any waits. They stay in the queue until they are durable."""
        commands: list[bytes] = []
        size = 0
        for command, _ in self._proposed:
            size += len(command)
            if commands and size > RECORD_BYTES_MAX:
                break
            commands.append(command)
        return commands

    def end(self) -> None:
        """This process writes no more: tell all who wait."""
        for _, answer in self._proposed:
            if not answer.done():
                answer.set_exception(Unknown("the log has no owner here any more: the command may be in it"))
        for asked in self._asked:
            if not asked.done():
                asked.set_exception(NotLeader(None))
        self._proposed.clear()
        self._asked.clear()
        self._waiting_bytes = 0

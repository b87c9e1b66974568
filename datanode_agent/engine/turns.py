"""Scans share their memory by turns, so that heavy questions do not stop others.

Who finds no room waits, and each question has one scan admitted before any has its next (start-time fair queueing). A
scan for which others wait leaves after a while, where it holds next to nothing, and queues again.
"""

import asyncio
from collections import OrderedDict
from typing import NamedTuple

from datanode_agent.engine.waiting import within
from groundwork.core.errors import MetasrvError
from groundwork.core.ports import Clock

TURN_MS = 1_000.0
QUESTIONS_MAX = 1_000  # that are remembered; one that is forgotten queues as a new one does


class NoRoom(MetasrvError):
    """Other scans held all there is until the deadline."""


class _Waiter(NamedTuple):
    round: int
    size: int
    admitted: "asyncio.Future[None]"


class Room:
    """Bytes that all scans share."""

    def __init__(self, clock: Clock, bytes_max: int) -> None:
        self.clock = clock
        self.held = 0
        self._bytes_max = bytes_max
        self._waiting: list[_Waiter] = []
        self._round = 0  # that of the last one admitted
        self._rounds: OrderedDict[int, int] = OrderedDict()  # of each question's newest scan; the oldest comes first

    @property
    def is_awaited(self) -> bool:
        """Whether somebody waits for room."""
        return bool(self._waiting)

    async def enter(self, size: int, question: int, ms: float) -> bool:
        """Whether there was room within so long. Then leave() has to follow. Question 0 is one that is not known."""
        mine = self._round
        if question:
            mine = self._rounds[question] = max(mine, self._rounds.pop(question, -1) + 1)
            if len(self._rounds) > QUESTIONS_MAX:
                self._rounds.popitem(last=False)
        waiter = _Waiter(mine, size, asyncio.get_running_loop().create_future())
        self._waiting.append(waiter)
        self._admit()
        try:
            await within(self.clock, waiter.admitted, ms)
        except asyncio.CancelledError:
            if waiter.admitted.done():
                self.leave(size)
            raise
        finally:
            if not waiter.admitted.done():
                self._waiting.remove(waiter)
                self._admit()
        return waiter.admitted.done()

    def leave(self, size: int) -> None:
        """Give it back."""
        self.held -= size
        self._admit()

    def _admit(self) -> None:
        while self._waiting:
            first = min(self._waiting, key=lambda waiter: waiter.round)
            if self.held + first.size > self._bytes_max:
                return
            self._waiting.remove(first)
            self.held += first.size
            self._round = first.round
            first.admitted.set_result(None)


class Turn:
    """One scan's time in the room."""

    def __init__(self, room: Room, size: int, question: int, until_ms: float) -> None:
        self.asked_ms = room.clock.now_ms()
        self.waited_ms = 0.0
        self._room = room
        self._size = size
        self._question = question
        self._until_ms = until_ms
        self._since_ms: float | None = None  # inside

    async def begin(self) -> None:
        """Wait for room. Raises NoRoom at the deadline."""
        began_ms = self._room.clock.now_ms()
        found = await self._room.enter(self._size, self._question, self._until_ms - began_ms)
        now_ms = self._room.clock.now_ms()
        self.waited_ms += now_ms - began_ms
        if not found:
            raise NoRoom(f"other scans hold {self._room.held:,} bytes (scan_budget_bytes): try again")
        self._since_ms = now_ms

    def end(self) -> None:
        """Leave, where it is inside."""
        if self._since_ms is not None:
            self._since_ms = None
            self._room.leave(self._size)

    @property
    def is_over(self) -> bool:
        """Whether others should have theirs now."""
        since_ms = self._since_ms
        return self._room.is_awaited and since_ms is not None and self._room.clock.now_ms() - since_ms >= TURN_MS

    async def again(self) -> None:
        """Let others in, and wait for the next one. Raises NoRoom."""
        self.end()
        await self.begin()

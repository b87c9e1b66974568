"""Calls of one method take turns where many come at once.

A leader that began thousands in one turn of the event loop would be silent until another was elected. Streams are
served one after the other, so that a caller with few calls does not wait behind all those of another.

A call waits only until it may begin, never until another one ends: replicas call each other while they answer.
"""

import asyncio
from collections import deque
from collections.abc import Callable

IN_A_TURN = 4  # the routes of a large table take many milliseconds
# It begins the next call of one stream, and returns whether that stream has more waiting calls.
BeginNext = Callable[[], bool]


class Crowd:
    """The queue of one method."""

    def __init__(self) -> None:
        self._waiting: deque[BeginNext] = deque()
        self._begun = 0  # in this turn

    def admits(self) -> bool:
        """Whether a call may begin at once. If so, it counts towards this turn."""
        if self._begun >= IN_A_TURN:
            return False
        if not self._begun:
            asyncio.get_running_loop().call_soon(self._next_turn)
        self._begun += 1
        return True

    def join(self, begin_next: BeginNext) -> None:
        """Queue a stream whose call was not admitted. It stays in the queue until it has no more waiting calls."""
        self._waiting.append(begin_next)

    def _next_turn(self) -> None:
        self._begun = 0
        while self._waiting and self.admits():
            begin_next = self._waiting.popleft()
            if begin_next():
                self._waiting.append(begin_next)

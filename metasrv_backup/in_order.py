"""A step of some work that only a few may take at a time, in the order in which they began that work."""

import asyncio
from itertools import islice


class InOrder:
    """Of those in the line, only the first few go on. It does not matter who is ready first."""

    def __init__(self, at_once: int) -> None:
        self._at_once = at_once
        self._line: dict[str, asyncio.Event] = {}

    def join(self, name: str) -> None:
        """At the end."""
        self._line[name] = asyncio.Event()
        self._let_in()

    async def turn(self, name: str) -> None:
        """Wait until it is among the first. Who has left does not wait again: those in the line may wait for it."""
        if name in self._line:
            await self._line[name].wait()

    def leave(self, name: str) -> None:
        """Also where it has left already."""
        self._line.pop(name, None)
        self._let_in()

    def _let_in(self) -> None:
        for may_go in islice(self._line.values(), self._at_once):
            may_go.set()

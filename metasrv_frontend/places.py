"""The places of queries that run at once, and the line of those that wait for one (docs/decisions/0039).

A place that becomes free goes straight to the first in line, so nobody who comes later can take it. A request that has
had a place stands before those that have had none: it may hold rows already, and such requests must not pile up.
"""

import asyncio
from weakref import WeakSet

from metasrv_frontend.core.results import Code, QueryFailed

WAIT_MS_MAX = 5_000  # a client that does not read may keep a place for minutes
WAITING_MAX = 128  # with those that run, well below the usual `flight_calls_max`: writes need calls, too
WAITING_CHARS_MAX = 1 << 20  # of their texts together: as words, a character may take 250 bytes
Line = dict[asyncio.Future[None], int]  # in the order of their coming, each with the characters of its text


class Busy(QueryFailed):
    """As many queries run as may, and this one can wait no longer."""

    def __init__(self, queries: int, why: str) -> None:
        said = f"{queries} queries are running (in_flight_queries_max), and {why}; ask again"
        super().__init__(Code.RESOURCES_EXHAUSTED, said)


class Places:
    """See the module docstring."""

    def __init__(self, places: int) -> None:
        self._places = self._free = places
        self._begun: Line = {}
        self._new: Line = {}
        self._had_one: WeakSet[asyncio.Future[None]] = WeakSet()  # requests, each by its `gone`

    @property
    def waiting(self) -> int:
        """How many wait now."""
        return len(self._begun) + len(self._new)

    async def take(self, chars: int, left_ms: float, gone: asyncio.Future[None]) -> bool:
        """Get a place, which is to be given back. False, and no place, where the request is `gone` first. Raises Busy.

        It waits at most half of the time that is left: a query that begins at its deadline takes a place for nothing.
        """
        if self._free:
            self._free -= 1
        elif not await self._wait(chars, max(0.0, min(WAIT_MS_MAX, left_ms / 2)), gone):
            return False
        self._had_one.add(gone)
        return True

    async def _wait(self, chars: int, wait_ms: float, gone: asyncio.Future[None]) -> bool:
        held = sum(self._begun.values()) + sum(self._new.values())
        if self.waiting >= WAITING_MAX or held + chars > WAITING_CHARS_MAX:
            raise Busy(self._places, f"there is no room for this one beside the {self.waiting} that wait")
        line = self._begun if gone in self._had_one else self._new
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        line[turn] = chars
        try:
            await asyncio.wait({turn, gone}, timeout=wait_ms / 1000, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            if turn.done():  # it got the place in the same moment
                self.give_back()
            raise
        finally:
            line.pop(turn, None)
        if not (turn.done() or gone.done()):
            raise Busy(self._places, f"this one got no turn within {wait_ms:.0f} ms")
        return turn.done()

    def give_back(self) -> None:
        """A query has ended."""
        if line := self._begun or self._new:
            turn = next(iter(line))
            del line[turn]
            turn.set_result(None)
        else:
            self._free += 1

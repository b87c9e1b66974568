"""Bytes under way: what requests hold together is bounded, and so is what one query holds."""

from collections.abc import Iterator
from contextlib import contextmanager

from groundwork.core.errors import MetasrvError


class Overloaded(MetasrvError):
    """All requests together hold as much as they may: ask again a little later."""


class TooMuchData(MetasrvError):
    """One query needs more than it may hold."""


SMALL = 1 / 1024  # of a budget: who holds no more than this
BEYOND = 1 / 16  # has so much more of it, so that large requests do not stop small ones


class ByteBudget:
    """The bytes that requests of one kind hold together. `setting` is the name of its limit, for messages."""

    def __init__(self, bytes_max: int, setting: str) -> None:
        self._bytes_max = bytes_max
        self._setting = setting
        self.held = 0

    @contextmanager
    def share(self, query_bytes_max: int | None = None, beside: "Share | None" = None) -> Iterator["Share"]:
        """The share of one request, given back at the end; of a query, with a limit of its own.

        `beside` is another share of the same request. A request is never told to wait for what it holds itself.
        """
        share = Share(self, query_bytes_max, beside)
        try:
            yield share
        finally:
            share.let_go()

    def take(self, size: int, own: int) -> None:
        """Count in, for a request that holds `own` already. Raises Overloaded.

        It is never turned away while the others hold little: one that is larger than the budget would never get in.
        """
        beyond = BEYOND * self._bytes_max if own + size <= SMALL * self._bytes_max else 0
        if self.held - own > BEYOND * self._bytes_max and self.held + size > self._bytes_max + beyond:
            wanted = f"{self.held} bytes are held and {size} more are needed"
            raise Overloaded(f"{wanted}, of at most {self._bytes_max} ({self._setting}); ask again")
        self.held += size


class Share:
    """What one request holds of a budget."""

    def __init__(self, whole: ByteBudget, query_bytes_max: int | None, beside: "Share | None" = None) -> None:
        self._whole = whole
        self._query_bytes_max = query_bytes_max
        self._beside = beside
        self._lists: list[list[bytes]] = []
        self.held = 0

    def _of_request(self) -> int:
        return self.held + (self._beside._of_request() if self._beside else 0)

    def take(self, size: int) -> None:
        """Count in. Raises TooMuchData, Overloaded; then nothing is counted."""
        if self._query_bytes_max is not None and self.held + size > self._query_bytes_max:
            raise TooMuchData(
                f"the query reads more than {self._query_bytes_max} bytes of rows (query_bytes_max): "
                "narrow its time range, its columns or its tags"
            )
        self._whole.take(size, self._of_request())
        self.held += size

    def hold(self, size: int) -> None:
        """Count in what is little, and is there already."""
        self.held += size
        self._whole.held += size

    def cover(self, size: int) -> None:
        """Hold at least this: what a body becomes may be bigger than it. Raises as take() does."""
        self.take(max(0, size - self.held))

    def new_list(self) -> list[bytes]:
        """A place for pieces that are counted here. It is emptied when the share ends.

        An error keeps the frames that it has passed, and all that they name, until the collector of garbage comes.
        """
        self._lists.append([])
        return self._lists[-1]

    def let_go(self) -> None:
        """Count all out, and empty the lists."""
        for pieces in self._lists:
            pieces.clear()
        self._lists.clear()
        self.give_back(self.held)

    def give_back(self, size: int) -> None:
        """Count out: it was thrown away."""
        self.held -= size
        self._whole.held -= size

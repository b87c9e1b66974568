"""What of a request is not written, and why: good rows do not wait for bad ones, unless the client asks for that."""

from collections.abc import Iterable
from typing import NamedTuple

from groundwork.core.errors import BadInput

LISTED_MAX = 100  # of the lines that are refused; the others are only counted
TEXT_BYTES_MAX = 500  # of one that is shown


class BadLine(BadInput):
    """A line that cannot be written. `line` counts from 1."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(f"line {line}", reason)
        self.line = line
        self.reason = reason


class TooCostly(BadInput):
    """A request whose rows would take far more than its own size; in smaller ones the same rows are taken."""

    def __init__(self, reason: str) -> None:
        super().__init__("request", f"it has {reason}: send smaller ones; nothing of it was applied")


class Refusal(NamedTuple):
    """One line that is not written."""

    line: int
    reason: str


def texts_of(body: bytes, lines: Iterable[int]) -> dict[int, str]:
    """The beginnings of some lines of a body, by their numbers."""
    wanted = sorted(set(lines), reverse=True)
    found: dict[int, str] = {}
    number, start = 1, 0
    while wanted:
        end = body.find(b"\n", start)
        if wanted[-1] == number:
            stop = len(body) if end < 0 else end
            found[wanted.pop()] = body[start : min(stop, start + TEXT_BYTES_MAX)].decode(errors="replace")
        if end < 0:
            break
        number, start = number + 1, end + 1
    return found


class Refusals:
    """The lines of one request that are not written. Without `partial` the first one refuses the request: BadLine."""

    def __init__(self, partial: bool = True) -> None:
        self.partial = partial
        self.count = 0
        self.listed: list[Refusal] = []

    def add(self, line: int, reason: str, following: int = 0) -> None:
        """Refuse one line, and so many behind it that a string of it reaches into. Or raise BadLine."""
        self.count += 1 + following
        if following:
            reason += f"; a string in it goes on to line {line + following}, so those lines are not written either"
        if len(self.listed) < LISTED_MAX:
            self.listed.append(Refusal(line, reason))
        if not self.partial:
            raise BadLine(line, reason)

    def keep_first(self, count: int) -> None:
        """Forget those that came after so many: their lines are read again."""
        self.count = count
        del self.listed[count:]

    def said(self, what: str) -> str:
        """In a sentence, where there are some. `what` is what is counted: `line`, `data point`."""
        first = min(self.listed)
        return f"not written: {self.count} ({what} {first.line}: {first.reason}); all others were"


class RefusalsOnce(Refusals):
    """Of what has many rows under one number, as a histogram or a series: it counts once, with its first reason."""

    def __init__(self) -> None:
        super().__init__()
        self._numbers: set[int] = set()

    def add(self, line: int, reason: str, following: int = 0) -> None:
        """Refuse it, unless it is already."""
        if line not in self._numbers:
            self._numbers.add(line)
            super().add(line, reason, following)

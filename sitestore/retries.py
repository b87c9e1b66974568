"""A body that could not be copied is tried ever more rarely.

The site that has it may be away for days. Meanwhile each attempt costs the line that writers share, and a disk that may
be the last one with data. When another site is back, all are tried again at once.
"""

import asyncio
from collections.abc import Mapping
from typing import NamedTuple

import structlog

from groundwork.core.consensus import DISK_FULL
from groundwork.runtime.disk import FULL
from sitestore.core.body import Body

log = structlog.get_logger()
RETRY_S, RETRY_S_MAX = 1.0, 60.0
UNWRITTEN_S, WARN_S = 10.0, 60.0


class _Failure(NamedTuple):
    body: Body
    until_s: float  # it is not tried before
    next_wait_s: float


class Retries:
    """When one site tries again to copy each body that it could not copy."""

    def __init__(self) -> None:
        self._unwritten = ""  # why the last file could not be written, unless that was for lack of room
        self.missing: dict[Body, int] = {}  # the piece at which the last attempt ended, since no site gave it
        self._failures: dict[str, _Failure] = {}
        self._unwritten_s = self._warn_at_s = 0.0

    @property
    def unwritten(self) -> str:
        """Why files cannot be written; "" where none was tried lately, as while no other site gives any."""
        is_news = self._unwritten and asyncio.get_running_loop().time() < self._unwritten_s + 2 * RETRY_S_MAX
        return self._unwritten if is_news else ""

    def due(self, wanted: Mapping[str, Body]) -> list[tuple[str, Body]]:
        """The wanted bodies whose wait is over, in the order in which to look for them."""
        now_s = asyncio.get_running_loop().time()
        self._failures = {key: one for key, one in self._failures.items() if wanted.get(key) == one.body}
        self.missing = {one.body: self.missing[one.body] for one in self._failures.values() if one.body in self.missing}
        waiting = {key for key, one in self._failures.items() if now_s < one.until_s}
        # Manifests and logs first: should the other sites be lost now, no region could be opened without its own.
        return sorted((one for one in wanted.items() if one[0] not in waiting), key=lambda one: bool(one[1].file))

    def is_in_vain(self, body: Body) -> bool:
        """Whether this body needs a file, and the disk has failed to write one a moment ago."""
        now_s = asyncio.get_running_loop().time()
        return bool(body.file and self.unwritten) and now_s < self._unwritten_s + UNWRITTEN_S

    def failed(self, key: str, body: Body) -> None:
        """Note that a body could not be copied. The first time, it is tried again in the next round."""
        wait_s = self._failures[key].next_wait_s if key in self._failures else 0.0
        until_s = asyncio.get_running_loop().time() + wait_s
        self._failures[key] = _Failure(body, until_s, min(2 * wait_s + RETRY_S, RETRY_S_MAX))

    def hurry(self) -> None:
        """Try all again in the next round, as when another site is back."""
        self._failures = {key: _Failure(one.body, 0.0, 0.0) for key, one in self._failures.items()}

    def written(self) -> None:
        """A file was written. If the last one was not, those that have failed are worth another attempt."""
        if self._unwritten:
            self._unwritten = ""
            self.hurry()

    def not_written(self, error: OSError) -> str:
        """Note that a file could not be written, and return why."""
        why = DISK_FULL if error.errno in FULL else error.strerror or repr(error)
        self._unwritten = "" if error.errno in FULL else why
        self._unwritten_s = now_s = asyncio.get_running_loop().time()
        if now_s >= self._warn_at_s:
            self._warn_at_s = now_s + WARN_S
            log.warning("body_not_written", reason=why, means="it is tried again: look at the disk")
        return why

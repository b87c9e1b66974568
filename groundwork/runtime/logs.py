"""Structured logs: one JSON line an event on stderr, or coloured text where a person is watching."""

import contextlib
import functools
import json
import logging
import os
import select
import socket
import stat
import sys
import threading
from collections.abc import Callable, MutableMapping
from typing import Any, TextIO, cast

import structlog

FIRST = ("timestamp", "level", "process", "event")
STDERR = 2
READER_S = 0.1  # a reader is waited for so long, once: less than an election takes


class _Stderr:
    """Where it is a file on a full disk, or its reader is stuck, lines are lost. What logs them goes on."""

    def __init__(self) -> None:
        self._lost = 0  # since the reader last took one
        self._is_cut = False  # it has only the beginning of a line
        self._turn = threading.RLock()  # structlog and logging each have a lock of their own
        self._put = _without_waiting()

    def write(self, text: str) -> None:
        with self._turn:
            if self._lost:
                said = json.dumps({"level": "warning", "event": "log_lines_lost", "lines": self._lost})
                if self._is_taken("\n" * self._is_cut + f"{said}\n", 0):
                    self._lost = 0
            if self._lost or not self._is_taken(text, READER_S):
                self._lost += 1

    def flush(self) -> None:
        """Each write has done it."""

    def _is_taken(self, text: str, within_s: float) -> bool:
        rest = text.encode(errors="backslashreplace")
        with contextlib.suppress(OSError):
            while rest:
                try:
                    rest = rest[self._put(rest) :]
                    self._is_cut = bool(rest)
                except BlockingIOError:
                    if not (within_s and _has_room(within_s)):
                        break
        return not rest


def _without_waiting() -> Callable[[bytes], int]:
    """What writes as much as there is room for. Not by O_NONBLOCK on stderr itself: others share that."""
    with contextlib.suppress(OSError):
        mode = os.fstat(STDERR).st_mode
        if stat.S_ISREG(mode):  # in one piece, or the lines of others get in between
            return functools.partial(os.write, STDERR)
        if stat.S_ISSOCK(mode):  # select() calls it full when a quarter is used
            journal = socket.socket(fileno=os.dup(STDERR))
            return lambda data: journal.send(data, socket.MSG_DONTWAIT)
        own = os.open(f"/proc/self/fd/{STDERR}", os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY)
        return functools.partial(os.write, own)
    return _put_piece


def _put_piece(data: bytes) -> int:
    if not _has_room(0):
        raise BlockingIOError
    return os.write(STDERR, data[: select.PIPE_BUF])  # so much fits into a pipe that has room


def _has_room(within_s: float) -> bool:
    return bool(select.select([], [STDERR], [], within_s)[1])


def _readable(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """When, how bad, who, what; then the figures in the order of the call."""
    return {key: event[key] for key in FIRST if key in event} | {k: v for k, v in event.items() if k not in FIRST}


def configure_logs(process: str, level: str = "info") -> None:
    """Set up structlog for one process. `process` (its node id) is on every line."""
    processors: list[Any] = [
        structlog.contextvars.merge_contextvars,
        lambda _logger, _method, line: {"process": process, **line},  # a new thread has no context
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.format_exc_info,
    ]
    tty = sys.stderr.isatty()
    if tty:
        processors.append(structlog.dev.ConsoleRenderer())
    else:
        processors += [_readable, structlog.processors.JSONRenderer()]
    stderr = cast(TextIO, _Stderr())
    logging.lastResort = logging.StreamHandler(stderr)  # what asyncio and other libraries say
    logging.lastResort.setLevel(logging.WARNING)
    structlog.configure(
        processors=processors,
        wrapper_class=structlog.make_filtering_bound_logger(getattr(logging, level.upper())),
        logger_factory=structlog.WriteLoggerFactory(file=stderr),
        cache_logger_on_first_use=True,
    )
    structlog.contextvars.bind_contextvars(process=process)

"""Structured logs: one JSON line an event on stderr, or coloured text where a person is watching."""

import contextlib
import json
import logging
import select
import sys
from collections.abc import MutableMapping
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

    def write(self, text: str) -> None:
        with contextlib.suppress(OSError):
            if self._lost and _has_room(0):
                said = json.dumps({"level": "warning", "event": "log_lines_lost", "lines": self._lost})
                text, self._lost = "\n" * self._is_cut + f"{said}\n{text}", 0
            for at in range(0, len(text), select.PIPE_BUF):  # so much fits into a pipe that has room
                if self._lost or not _has_room(READER_S):
                    self._lost += 1
                    return
                self._is_cut = at + select.PIPE_BUF < len(text)
                sys.stderr.write(text[at : at + select.PIPE_BUF])
                sys.stderr.flush()

    def flush(self) -> None:
        """Each write has done it."""


def _has_room(within_s: float) -> bool:
    return bool(select.select([], [STDERR], [], within_s)[1])


def _readable(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """When, how bad, who, what; then the figures in the order of the call."""
    return {key: event[key] for key in FIRST if key in event} | {k: v for k, v in event.items() if k not in FIRST}


def configure_logs(process: str, level: str = "info") -> None:
    """Set up structlog for one process. `process` (its node id) is on every line."""
    processors: list[Any] = [
        structlog.contextvars.merge_contextvars,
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

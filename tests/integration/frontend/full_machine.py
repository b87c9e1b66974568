"""The template of an engine on a machine that may have no more processes."""

import errno
import os
from typing import NoReturn

from metasrv_frontend.query_engine.answering import begin


def _no_room() -> NoReturn:
    raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))


def main() -> None:
    """As that of an engine."""
    os.fork = _no_room
    begin()

"""The line of progress, in a real terminal."""

import os
import termios
from contextlib import redirect_stderr

import pytest

from metactl.progress import Line


@pytest.mark.parametrize(("columns", "chars"), [(40, 39), (200, 199), (0, 79)])
def test_each_update_covers_the_one_before_in_one_row(columns: int, chars: int) -> None:
    """A line that was wider than the terminal took a new row each time. Some terminals tell a width of 0."""
    person, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (24, columns))
    with os.fdopen(person, "rb", 0) as screen, os.fdopen(terminal, "w") as stderr, redirect_stderr(stderr):
        line = Line()
        line.tell("long " * 50)
        line.tell("short")
        line.say("it stays")
        shown = b""
        while not shown.endswith(b"stays\r\n"):
            shown += screen.read(4_096)
    assert shown.decode().split("\r") == ["", ("long " * 50)[:chars], "short".ljust(chars), "\nit stays", "\n"]

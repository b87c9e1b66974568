"""How far a long command is, in one line of a terminal."""

import os
import sys
from typing import ClassVar

import click

COLUMNS = 80  # of a terminal that does not tell its width


class Line:
    """One line that tells how far it is, where a person looks; the last is left there."""

    _open: ClassVar[bool] = False

    def __init__(self) -> None:
        self._shown = sys.stderr.isatty()

    def tell(self, text: str) -> None:
        """Instead of what it said. It is cut to the terminal, since only the last row of a longer one is replaced."""
        if self._shown:
            chars = (_columns() or COLUMNS) - 1
            click.echo(f"\r{text[:chars]:<{chars}}", nl=False, err=True)
            Line._open = True

    def say(self, text: str) -> None:
        """On a line of its own, which stays. A program gets it, too."""
        self.end()
        click.echo(text, err=True)

    @classmethod
    def end(cls) -> None:
        """What comes next begins on a line of its own."""
        if cls._open:
            click.echo(err=True)
        cls._open = False


def _columns() -> int:
    try:
        return os.get_terminal_size(sys.stderr.fileno()).columns
    except OSError:  # it has hung up
        return 0

"""How far a long command is, in one line of a terminal."""

import sys
from typing import ClassVar

import click

LINE_CHARS = 150


class Line:
    """One line that tells how far it is, where a person looks; the last is left there."""

    _open: ClassVar[bool] = False

    def __init__(self) -> None:
        self._shown = sys.stderr.isatty()

    def tell(self, text: str) -> None:
        """Instead of what it said."""
        if self._shown:
            click.echo(f"\r{text[:LINE_CHARS]:<{LINE_CHARS}}", nl=False, err=True)
            Line._open = True

    @classmethod
    def end(cls) -> None:
        """What comes next begins on a line of its own."""
        if cls._open:
            click.echo(err=True)
        cls._open = False

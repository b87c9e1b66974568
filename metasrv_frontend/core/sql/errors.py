"""What is wrong with a statement."""

from groundwork.core.errors import BadInput


class SqlSyntax(BadInput):
    """Text that is not a statement we know."""

    def __init__(self, message: str) -> None:
        super().__init__("sql", message)


class Unsupported(SqlSyntax):
    """A statement, or a part of one, that is well known elsewhere, and not here."""


class Unchecked(Unsupported):
    """A query of which the frontend knows too little to say that the engine would answer it rightly."""


class NoColumn(SqlSyntax):
    """A statement names a column that is not there."""


class BadValue(SqlSyntax):
    """A value that the column, or the clause, cannot have."""


def in_one_line(error: Exception) -> str:
    """What the parser says, without the codes by which it underlines a word on a terminal."""
    return " ".join(str(error).replace("\x1b[4m", "").replace("\x1b[0m", "").split())

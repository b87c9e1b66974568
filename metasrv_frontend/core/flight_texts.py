"""What one text of Flight SQL may have. No session outlives it."""

from itertools import takewhile

from groundwork.core.errors import BadInput
from metasrv_frontend.core.flight_values import Prepared
from metasrv_frontend.core.postgres.parameters import parameters
from metasrv_frontend.core.sql.text import READS, Statement

SETTINGS = ("USE", "SET")


def checked(statements: list[Statement]) -> list[Statement]:
    """The same. Raises BadInput where the last is a setting: its client would believe that it holds."""
    if (verb := statements[-1].verb) in SETTINGS:
        cure = "put it before each statement, or send the header `database` or `x-greptime-timezone`"
        raise BadInput("statement", f"{verb} holds only for the statements behind it in the same text: {cure}")
    return statements


def first_settings(statements: list[Statement]) -> list[Statement]:
    """Those with which a text begins, but for any that waits for a value."""
    return [one for one in takewhile(lambda one: one.verb in SETTINGS, statements) if not parameters(one.text)]


def change_something(statements: list[Statement]) -> bool:
    return any(one.verb not in READS for one in statements)


def check_one_row(query: Prepared) -> None:
    if len(query.rows) > 1:
        raise BadInput("rows", f"{len(query.rows)} rows of values for one query: send one")

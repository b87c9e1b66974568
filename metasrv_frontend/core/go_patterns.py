"""The patterns of InfluxQL and of Prometheus are those of Go. The engine reads some of their escapes otherwise."""

import re

# To Go, digits, letters and blanks are those of ASCII, and `\<` is no beginning of a word.
# The engine takes a class within a class, so these may stand in brackets, too.
_ESCAPES = {
    "d": "[0-9]", "D": "[^0-9]", "w": "[0-9A-Za-z_]", "W": "[^0-9A-Za-z_]", "s": r"[\t\n\f\r ]", "S": r"[^\t\n\f\r ]",
    "b": r"(?-u:\b)", "<": "<", ">": ">",
}  # fmt: skip


def for_engine(pattern: str) -> str:
    """The pattern with which the engine finds what Go finds with this one."""
    return re.sub(r"\\(.)", lambda escape: _ESCAPES.get(escape[1], escape[0]), pattern)

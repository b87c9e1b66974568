"""The patterns of InfluxQL and of Prometheus are those of Go. The engine reads some of their parts otherwise."""

import re

# To Go, digits, letters and blanks are those of ASCII, and `\<` is no beginning of a word.
# The engine takes a class within a class, so these may stand in brackets, too.
_ESCAPES = {
    r"\d": "[0-9]", r"\D": "[^0-9]", r"\w": "[0-9A-Za-z_]", r"\W": "[^0-9A-Za-z_]", r"\s": r"[\t\n\f\r ]",
    r"\S": r"[^\t\n\f\r ]", r"\b": r"(?-u:\b)", r"\<": "<", r"\>": ">",
}  # fmt: skip
_SPECIAL = frozenset(r"\.+*?()|[]{}^$&-~")
_ESCAPE = r"\\[pPx]\{[^{}]*+\}|\\x[0-9A-Fa-f]{2}|\\."
_NAMED = r"\[:\^?[a-z]++:\]|\\[dDsSwW]|\\[pP](?:\{[^{}]*+\}|.)"
_ONE = rf"(?:{_ESCAPE}|[^\]])"  # a character in brackets
_UP_TO = rf"(?>-{_ONE})?+"  # the end of a range: a `[` there begins no class
_COUNT = "(?:0|[1-9][0-9]*+)"
_PART = re.compile(
    r"\\Q(?P<quoted>.*?)(?:\\E|\Z)"
    rf"|(?P<opening>\[\^?+)(?P<members>(?>\]{_UP_TO})?+(?>{_NAMED}|{_ONE}{_UP_TO})*+)(?P<closing>\]?)"
    rf"|(?P<repetition>\{{{_COUNT}(?:,{_COUNT}?)?\}})|{_ESCAPE}|\{{",
    re.DOTALL,
)
_MEMBER = re.compile(rf"({_NAMED})|({_ESCAPE}|.)(?:-({_ESCAPE}|.))?", re.DOTALL)


def for_engine(pattern: str) -> str:
    """The pattern with which the engine finds what Go finds with this one."""
    return _PART.sub(_part, pattern)


def _part(part: re.Match[str]) -> str:
    if part["quoted"] is not None:
        return "".join(map(_plain, part["quoted"]))
    if part["opening"]:
        return part["opening"] + _MEMBER.sub(_member, part["members"]) + part["closing"]
    return part["repetition"] or _plain(part[0])


def _member(member: re.Match[str]) -> str:
    """To the engine `[` in brackets begins a class, and `&&`, `--` and `~~` join two. To Go they are characters."""
    return "-".join(_plain(one) for one in member.groups() if one)


def _plain(one: str) -> str:
    """A character that stands for itself, or an escape."""
    return f"\\{one}" if one in _SPECIAL else _ESCAPES.get(one, one)

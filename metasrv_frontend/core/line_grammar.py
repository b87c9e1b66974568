r"""The grammar of line protocol, whole: what stands at a place of a body, and where it ends.

Escapes: `\` before `,` or space in a measurement, before `,`, `=` or space in a tag key, tag value or field key, and
before `"` or `\` in a string; any other `\` stands for itself.
"""

import re

from groundwork.core.table import ColumnType
from metasrv_frontend.core.line_values import bare_value, show, string_value
from metasrv_frontend.core.refusals import BadLine
from metasrv_frontend.core.table_rows import Value

_MEASUREMENT = re.compile(rb"(?>[^\\, \n]++|\\[, ]|\\)++")
_KEY = re.compile(rb"(?>[^\\,= \n]++|\\[,= ]|\\)++")
_STRING = re.compile(rb'"((?>[^"\\]++|\\.)*+)"', re.DOTALL)
_BARE = re.compile(rb"[^, \n\r\t\0]++")
# A field without escapes: most of those in lines that have a string.
_SIMPLE_FIELD = re.compile(rb'([^\\,= \n"]++)=(?:"([^"\\]*+)"|([^, \n\r\t\0"]++))(?=[, \n\r\t\0]|\Z)')
SPACES = re.compile(rb" +")
# One line, good or bad: up to the first line end that is not in a string. A string follows a = behind the first space.
_LINE = re.compile(rb'(?>[^\\ \n]++|\\[^\n]|\\)*+(?>[^\\=\n]++|\\=?|=(?!")|="(?>[^"\\]++|\\.)*+")*+', re.DOTALL)
END = re.compile(rb"[ \t\r\0]*(?:\n|\Z)")
_UNESCAPE_NAME = re.compile(rb"\\([,= ])")
_UNESCAPE_MEASUREMENT = re.compile(rb"\\([, ])")
_UNESCAPE_STRING = re.compile(rb'\\(["\\])')


def plain_name(raw: bytes) -> bytes:
    """A tag, its value, or the name of a field without its escapes."""
    return _UNESCAPE_NAME.sub(rb"\1", raw)


def head(body: bytes, position: int, number: int) -> tuple[bytes, list[tuple[bytes, bytes]], int]:
    """Measurement and tags, without escapes, and where they end."""
    found = _MEASUREMENT.match(body, position)
    if found is None:
        raise BadLine(number, "there is no measurement")
    position = found.end()
    pairs: list[tuple[bytes, bytes]] = []
    while body[position : position + 1] == b",":
        key, position = _key(body, position + 1, number, "tag")
        match = _KEY.match(body, position)
        if match is None:
            raise BadLine(number, f"the tag {show(key)} has no value")
        position = match.end()
        if body[position : position + 1] == b"=":
            raise BadLine(number, f"there is an unescaped = in the value of tag {show(key)}")
        pairs.append((plain_name(key), plain_name(match.group())))
    return _UNESCAPE_MEASUREMENT.sub(rb"\1", found.group()), pairs, position


def field(body: bytes, position: int, number: int) -> tuple[bytes, tuple[ColumnType, Value], int]:
    """The name as written, the value, and where it ends."""
    match = _SIMPLE_FIELD.match(body, position)
    if match is None:
        key, position = _key(body, position, number, "field")
        return key, *_value(body, position, number, key)
    key, text, bare = match.groups()
    typed = bare_value(bare, number, key) if text is None else string_value(text, number, key)
    return key, typed, match.end()


def stamp(body: bytes, position: int, number: int) -> tuple[bytes, int]:
    """The time as written, or nothing, and where the next line begins."""
    found = b""
    ended = END.match(body, position)
    if ended is None:
        position = spaces(body, position, number, f"unexpected {show(body[position : position + 20])}")
        match = _BARE.match(body, position)
        found = match.group() if match else b""
        position += len(found)
        ended = END.match(body, position)
    if ended is None:
        raise BadLine(number, f"unexpected {show(body[position : position + 20])} after the timestamp")
    return found, max(ended.end(), position + 1)


def behind_bad_line(body: bytes, start: int) -> int:
    """Where the next line begins. A string that does not end takes the rest, which may be its text."""
    end = whole.end() if (whole := _LINE.match(body, start)) else start
    return len(body) if body[end : end + 1] == b"=" else end + 1


def spaces(body: bytes, position: int, number: int, otherwise: str) -> int:
    """Where they end; without any the line is refused in the words of `otherwise`."""
    match = SPACES.match(body, position)
    if match is None:
        raise BadLine(number, otherwise)
    return match.end()


def _key(body: bytes, position: int, number: int, what: str) -> tuple[bytes, int]:
    """A key as written, escapes and all, and the position after its '='."""
    match = _KEY.match(body, position)
    if match is None or body[match.end() : match.end() + 1] != b"=":
        shown = show(body[position : position + 30].split(b"\n")[0])
        raise BadLine(number, f"the {what} {shown} is not of the form key=value")
    return match.group(), match.end() + 1


def _value(body: bytes, position: int, number: int, key: bytes) -> tuple[tuple[ColumnType, Value], int]:
    if body[position : position + 1] == b'"':
        match = _STRING.match(body, position)
        if match is None:
            raise BadLine(number, f"the string of field {show(key)} does not end")
        raw = _UNESCAPE_STRING.sub(rb"\1", match.group(1))
        return string_value(raw, number, key), match.end()
    match = _BARE.match(body, position)
    if match is None:
        raise BadLine(number, f"the field {show(key)} has no value")
    return bare_value(match.group(), number, key), match.end()

"""The fields of a URL and of a form. What would be left out without a word is refused."""

import re
from urllib.parse import parse_qsl

from groundwork.core.errors import BadInput

FIELDS_MAX = 64
_FIELD = re.compile(rb"[\w.-]+=")
# The part of a URL right behind a statement. It must be a field, or one of InfluxDB's two switches.
_BEHIND_STATEMENT = re.compile(rb"(?:^|&)(?:sql|q)=[^&]*+&++(?!(?:pretty|chunked)(?:&|$))([^&]*+)")
_CUT = "is no field: an & within a statement is written %26, as curl --data-urlencode does it; nothing was run"


def fields_of(query: bytes, body: bytes = b"") -> dict[str, str]:
    """By their names. Raises BadInput for two values of one, and for what is left of a statement behind an `&`."""
    found: dict[str, str] = {}
    for name, value in (*_pairs(query), *_pairs(body)):
        if value and found.get(name, "") not in ("", value):
            raise BadInput(name[:40], "it is there twice, with different values: send it once; nothing was run")
        found[name] = value or found.get(name, "")
    for part in (*_BEHIND_STATEMENT.findall(query), *body.split(b"&")):
        if part and not _FIELD.match(part):
            raise BadInput("form", f"{part[:40].decode(errors='replace')!r} {_CUT}")
    return found


def _pairs(text: bytes) -> list[tuple[str, str]]:
    try:
        return parse_qsl(text.decode(), keep_blank_values=True, max_num_fields=FIELDS_MAX)
    except ValueError as error:
        raise BadInput("body", f"not a form: {error}") from error

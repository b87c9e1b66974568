"""Times that people and programs write in the form of ISO 8601."""

import re
from datetime import datetime

_DAY = r"\d{4}-?\d\d-?\d\d"
_TIME_OF_DAY = r"\d\d(?::?\d\d(?::?\d\d(?:[.,]\d+)?)?)?"
_FORM = re.compile(rf"{_DAY}(?:[Tt _]{_TIME_OF_DAY}(?: ?(?:Z|[+-][\d:.]+))?)?", re.ASCII)


def iso_time(text: str) -> datetime:
    """A day, perhaps with a time of day and a zone. Raises ValueError.

    Python takes more forms, and misreads some. It reads `09.30` as 09:00:00.3, and `2026-12-17+01:00` as one o'clock.
    """
    if not _FORM.fullmatch(text):
        raise ValueError("not a time like 2026-12-17 09:30:00+01:00")
    return datetime.fromisoformat(text)

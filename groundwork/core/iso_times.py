"""Times that people and programs write in the form of ISO 8601."""

import re
from datetime import datetime

_DAY = r"\d{4}-?\d\d-?\d\d"
_TIME_OF_DAY = r"\d\d(?::?\d\d(?::?\d\d(?:[.,]\d+)?)?)?"
_FORM = re.compile(rf"{_DAY}(?:[Tt _]{_TIME_OF_DAY}(?: ?(?:Z|[+-][\d:.]+))?)?", re.ASCII)


def iso_time(text: str) -> datetime:
    """A day, perhaps with a time of day and a zone. Raises ValueError.

    Python alone takes more, and misreads it: `09.30` as a moment after nine, and the zone of a day as its time.
    """
    if not _FORM.fullmatch(text):
        raise ValueError("not a time like 2026-12-17 09:30:00+01:00")
    return datetime.fromisoformat(text)

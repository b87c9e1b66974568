"""The ORDER BY, LIMIT and OFFSET of InfluxQL, as SQL."""

from collections.abc import Sequence
from typing import NamedTuple

from groundwork.core.table import Table
from metasrv_frontend.core.influx_words import Words
from metasrv_frontend.core.sql.quoting import quoted


class Order(NamedTuple):
    """Whether the latest time comes first, and the rows that LIMIT and OFFSET leave."""

    down: bool
    rows: slice

    def ties(self, table: Table) -> dict[str, str]:
        """The tags that order the rows of one time, each under a name of its own. Empty where all rows are wanted.

        Without them the engine orders such rows anew for each LIMIT, and pages repeat some rows and lack others.
        """
        if self.rows == slice(0, None):
            return {}
        names = sorted(tag.name for tag in table.schema.tags)
        return {quoted(f"tie:{place}"): quoted(name) for place, name in enumerate(names)}

    def sorted(self, sql: str, keys: Sequence[str], names: Sequence[str], ties: Sequence[str]) -> str:
        """By series, then by time, then by `ties`, which are not in the result."""
        if ties:
            sql = f"SELECT {', '.join([*keys, '_time', *map(quoted, names)])} FROM ({sql})"  # noqa: S608 - all is quoted
        within = (f"{name} DESC" if self.down else name for name in ("_time", *ties))
        return f"{sql} ORDER BY {', '.join([*keys, *within])}"


def order_of(words: Words) -> Order:
    """The last words of a SELECT. Raises BadInput."""
    if words.took("ORDER", "BY"):
        words.expect("TIME")
    down = words.took("DESC")
    words.took("ASC")
    return Order(down, words.last_words())

"""A database: names of tables and views are unique in it."""

from typing import Annotated

import msgspec

from groundwork.core.ids import Count, Name
from groundwork.core.table import Column

VIEW_CHARS_MAX = 50_000
VIEWS_CHARS_MAX = 2_000_000  # of all databases: whoever watches routes is sent them together


class View(msgspec.Struct, frozen=True, forbid_unknown_fields=True, weakref=True):
    """A query with a name, which is run again each time that somebody reads it."""

    name: Name
    query: Annotated[str, msgspec.Meta(max_length=VIEW_CHARS_MAX)]
    columns: tuple[Column, ...] = ()  # of its result as it was made, where a table could have them: to be listed

    @property
    def chars(self) -> int:
        """What it takes, about."""
        return len(self.query) + sum(len(column.name) for column in self.columns)


class Database(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a database has beside its tables."""

    name: Name
    ttl_ms: Count = 0  # of its tables that have none of their own; 0: for ever
    views: tuple[View, ...] = ()

    def view(self, name: str) -> View | None:
        return next((view for view in self.views if view.name == name), None)

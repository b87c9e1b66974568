"""Queries that name each tag of a table: one that came meanwhile would put its rows into other series."""

from collections.abc import Awaitable, Callable
from typing import TypeVar

from groundwork.client.routes import RouteClient
from groundwork.core.table import Table

T = TypeVar("T")


async def with_all_tags(routes: RouteClient, table: Table, read: Callable[[Table], Awaitable[T]]) -> T:
    """What is read of the table; once more where it has other tags afterwards, or its name means another table."""
    while True:
        found = await read(table)
        now = routes.table(table.name, table.database)
        if now is None or (now.table_id, now.schema.tags) == (table.table_id, table.schema.tags):
            return found
        table = now

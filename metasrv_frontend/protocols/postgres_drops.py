"""A DROP TABLE within a block waits until the next statement runs (decision 0037).

Tools replace a table by DROP and CREATE, and count on a rollback where the CREATE is refused.
"""

import functools
import re
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from groundwork.core.errors import MetasrvError
from groundwork.core.table import Table
from metasrv_frontend.core.postgres.settings import Block
from metasrv_frontend.core.results import QueryFailed
from metasrv_frontend.core.sql.statements import DropTable
from metasrv_frontend.core.sql.text import Statement
from metasrv_frontend.query import Queries
from metasrv_frontend.selects import Asker

Within = Callable[[Callable[[Asker], Coroutine[Any, Any, None]]], Awaitable[None]]
# Between DROP and CREATE, psycopg sends the first of these, and ADBC the second.
_BETWEEN = re.compile(r"DEALLOCATE\s.*|SELECT\s+CURRENT_SCHEMA(?:\(\))?", re.IGNORECASE)


class WaitingDrop:
    """Of one connection. `within` runs something for its client."""

    def __init__(self, queries: Queries, block: Block, within: Within) -> None:
        self._queries, self._block, self._within = queries, block, within
        self._tables: list[Table] = []

    @property
    def waits(self) -> bool:
        """Whether a drop was answered, and is not carried out yet."""
        return bool(self._tables)

    async def takes(self, statement: Statement) -> bool:
        """Whether it is a drop that waits from now on. Raises as the drop would."""
        if self._block.status != "T" or statement.verb != "DROP":
            return False
        drop = await self._queries.parsed(statement)
        if isinstance(drop, DropTable):
            await self._within(functools.partial(self._find, drop))
        return isinstance(drop, DropTable)

    async def before(self, statement: Statement) -> None:
        """Carry the drop out, or forget it, as the next statement requires. Raises as either of them would."""
        if self._block.status != "T" or statement.verb in ("ROLLBACK", "ABORT"):
            self._tables = []
        if not self._tables or _BETWEEN.fullmatch(statement.text):
            return
        if statement.verb == "CREATE":
            await self._queries.parsed(statement)
        try:
            await self._within(self._drop)
        except MetasrvError:
            if statement.verb in ("COMMIT", "END"):  # to a client, one that fails ends the block, too
                self._block.status = "I"
            raise

    async def _find(self, drop: DropTable, asker: Asker) -> None:
        asker.user.check("w")
        catalog = await self._queries.may_begin(asker, is_destructive=True)
        found = []
        for name in dict.fromkeys(drop.tables):
            try:
                found.append(await catalog.present(name, asker.session, asker.until_ms))
            except QueryFailed:
                if not drop.if_exists:
                    raise
                # It may be a view, or a table whose drop is under way: that is answered as outside of a block.
                await catalog.drop([name], True, asker.session, asker.until_ms)
        self._tables = found

    async def _drop(self, asker: Asker) -> None:
        asker.user.check("w")
        catalog = await self._queries.may_begin(asker, is_destructive=True)
        self._block.changed = True
        while self._tables:
            await catalog.undo(self._tables.pop(), asker.until_ms)

"""What the copied log has for each table of a restore.

All tables share the lanes. So a pass over the log for one table also reads for those that come next, as far as there is
room. Else a restore would take as many passes as it has tables.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import aclosing
from itertools import dropwhile

from msgspec.structs import replace

from groundwork.core.ids import table_of
from groundwork.core.manifest import Manifest
from metasrv_backup.core.behind import goes_on
from metasrv_backup.core.documents import Record
from metasrv_backup.core.ports import Logged, LogsBehind
from metasrv_backup.core.returning import Return

AHEAD_BYTES_MAX = 16 << 20  # of files that one pass makes for later tables
Take = Callable[[Logged], Awaitable[None]]


class TableLogs:
    """Reads the copied log for the tables of one restore."""

    def __init__(self, log: LogsBehind, record: Record) -> None:
        self._log, self._record = log, record
        self._coming: dict[int, Return] = {}  # the tables that have not read yet, by their ids in the backup
        self._behind: dict[int, Sequence[Manifest]] = {}
        self._ahead: dict[int, Logged] = {}  # by region
        self._passing = asyncio.Lock()

    def expect(self, tables: Iterable[Return]) -> None:
        """These tables will ask for their log, in about this order."""
        self._coming = {one.table.table_id: one for one in tables}

    def forget(self, one: Return) -> None:
        """Nothing more is read ahead for this table."""
        self._coming.pop(one.table.table_id, None)
        for kept in one.regions:
            self._ahead.pop(kept.manifest.region, None)

    async def behind(self, one: Return) -> Sequence[Manifest]:
        """The regions of this table that have more rows in the log. They get its schema, which may be newer."""
        if one.table.table_id not in self._behind:
            table = one.table.as_stored()
            manifests = (replace(kept.manifest, table=table) for kept in one.regions if goes_on(kept))
            self._behind.setdefault(one.table.table_id, await self._log.behind(self._record, manifests))
        return self._behind[one.table.table_id]

    async def read(self, one: Return, take: Take) -> None:
        """Give `take` each region of this table that has a log. Raises StoreUnavailable, Damaged."""
        behind = await self.behind(one)
        async with self._passing:
            asked = [manifest for manifest in behind if manifest.region not in self._ahead]
            ready = [self._ahead.pop(manifest.region) for manifest in behind if manifest.region in self._ahead]
            if asked:
                await self._pass(asked, self._after(one), take)
            self.forget(one)
        for logged in ready:
            await take(logged)

    def _after(self, one: Return) -> list[Return]:
        """Only the later tables. An earlier one may copy files for hours, while its log would wait in memory."""
        return list(dropwhile(lambda other: other is not one, self._coming.values()))[1:]

    async def _pass(self, asked: Sequence[Manifest], later: Sequence[Return], take: Take) -> None:
        coming = [manifest for one in later for manifest in await self.behind(one)]
        room = AHEAD_BYTES_MAX - sum(_bytes(self._ahead[m.region]) for m in coming if m.region in self._ahead)
        unread = [manifest for manifest in coming if manifest.region not in self._ahead and room > 0]
        async with aclosing(self._log.flushed([*asked, *unread])) as regions:
            for _ in asked:
                await take(await anext(regions))
            while room > 0 and (logged := await anext(regions, None)):
                room -= _bytes(logged)
                if table_of(logged.manifest.region) in self._coming:
                    self._ahead[logged.manifest.region] = logged


def _bytes(logged: Logged) -> int:
    return sum(map(len, logged.bodies.values()))

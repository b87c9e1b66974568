"""Which acts wait for each other.

Acts are planned and committed one after the other, so that each plan knows of the act before it. A restore has two acts
for each table, and a commit to a far store takes long. So its acts share commits, as those that create tables do.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, contextmanager, nullcontext
from weakref import WeakValueDictionary

from groundwork.core.ids import Lane
from metasrv.core.commands import Command, Request, ReserveTableRequest, RestoreTable, RestoreTableRequest
from metasrv.core.replicated.state import ClusterState

SMALL_WORK_MAX = 100  # regions and columns of a table: what is committed together is applied in one turn of the loop


class Turns:
    """See the module docstring."""

    def __init__(self) -> None:
        self._one_act = asyncio.Lock()
        self._names = WeakValueDictionary[tuple[str, str], asyncio.Lock]()
        self._coming = list[RestoreTable]()

    def of(self, act: Request) -> AbstractAsyncContextManager[None]:
        """What is held from its plan to its commit. A small table that comes back waits only for one of its name."""
        if isinstance(act, ReserveTableRequest):
            return nullcontext()
        table = act.table if isinstance(act, RestoreTableRequest) else None
        if table is None or table.partitions + len(table.schema.columns) > SMALL_WORK_MAX:
            return self._one_act
        return self._names.setdefault((table.database, table.name), asyncio.Lock())

    @contextmanager
    def committing(self, command: Command) -> Iterator[None]:
        """Meanwhile planned() counts it."""
        if isinstance(command, RestoreTable):
            self._coming.append(command)
        try:
            yield
        finally:
            if isinstance(command, RestoreTable):
                self._coming.remove(command)

    def planned(self, state: ClusterState) -> Counter[Lane]:
        """The regions that lanes are about to get. A table is in the state a moment before its commit returns."""
        coming = (one for one in self._coming if one.table.table_id not in state.tables)
        return Counter(one.lanes[at] for one in coming for at in one.placement)

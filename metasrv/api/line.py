"""The line in front of the leader: changes of the catalog begin in the order of their arrival, while there is room.

What is committed together is applied and answered in one turn of the loop, and heartbeats wait for that. So the work of
the changes that are under way has a limit. Registrations, reports and failovers do not stand in this line.
"""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from groundwork.core.errors import Unknown
from groundwork.core.table import DATABASE, PARTITIONS_MAX
from groundwork.protos.metasrv.v1 import catalog_pb2 as pb
from metasrv.api.propose import Proposals
from metasrv.core.replicated.state import ClusterState

WORK_MAX = 2 * PARTITIONS_MAX  # in regions and columns: the largest table has room beside many small ones
CHANGE_WORK = 20  # the smallest change takes as long as so many regions
COPIED_COLUMNS = 10  # so many columns of views take as long as one region: they are encoded already
WAITING_MAX = 2_048
Change = pb.CreateTableRequest | pb.WidenTableRequest | pb.AlterTableRequest | pb.DropTableRequest | pb.DatabaseRequest


def work_of(state: ClusterState, request: Change) -> int:
    """What a change and its answer go through. An answer has the whole table, or all databases with their views."""
    if isinstance(request, pb.DatabaseRequest):
        views = [view for database in state.databases.values() for view in database.views]
        told = len(state.databases) + len(views) + sum(len(view.columns) for view in views) // COPIED_COLUMNS
        has_tables = request.WhichOneof("change") in ("set_options", "drop", "drop_empty")
        return CHANGE_WORK + told + (len(state.regions) if has_tables else 0)
    table = state.table_named(request.name, request.database or DATABASE)
    work = CHANGE_WORK + (table.partitions + len(table.schema.columns) if table else 0)
    if isinstance(request, pb.CreateTableRequest):
        work += request.partitions
    if isinstance(request, pb.CreateTableRequest | pb.WidenTableRequest):
        work += len(request.columns)
    return work


class Line:
    """See the module docstring."""

    def __init__(self) -> None:
        self._waiting: OrderedDict[asyncio.Future[int], Callable[[], int]] = OrderedDict()
        self._under_way = 0
        self._looks_soon = False  # once for all that end in this turn of the loop

    @asynccontextmanager
    async def room(self, work: Callable[[], int]) -> AsyncIterator[Proposals]:
        """Wait for room, and hold it. What is more than all room goes alone. Raises Unknown where the line is full.

        `work` is asked when its turn has come, since the changes before it may widen its table.
        The room is held until the proposals in the list are done: they stay in the log when their caller gives up.
        """
        if len(self._waiting) >= WAITING_MAX:
            raise Unknown(
                f"{WAITING_MAX:,} changes of tables and databases wait for the leader, and this one was not taken: "
                "ask again, and for fewer at once"
            )
        turn: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._waiting[turn] = work
        proposals: Proposals = []
        try:
            if len(self._waiting) == 1:
                self._let_in()
            await turn
            yield proposals
        finally:
            had_room = self._waiting.pop(turn, None) is None and not turn.cancelled()
            self._give_back(turn.result() if had_room else 0, proposals)

    def _give_back(self, own: int, proposals: Proposals) -> None:
        if pending := [proposal for proposal in proposals if not proposal.done()]:
            pending[0].add_done_callback(lambda _: self._give_back(own, pending))
            return
        self._under_way -= own
        if self._waiting and not self._looks_soon:
            self._looks_soon = True
            asyncio.get_running_loop().call_soon(self._let_in)

    def _let_in(self) -> None:
        """All that fit at once, so that they share a commit. Each is told the work that it holds."""
        self._looks_soon = False
        while self._waiting:
            turn, work = next(iter(self._waiting.items()))
            if not turn.cancelled():
                own = work()
                if self._under_way and self._under_way + own > WORK_MAX:
                    return
                self._under_way += own
                turn.set_result(own)
            del self._waiting[turn]

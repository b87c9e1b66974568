"""Large bodies that have no name, and can get none any more, are deleted."""

import asyncio

import structlog

from groundwork.core.consensus import Consensus
from groundwork.core.errors import StoreUnavailable
from groundwork.core.ports import Workers
from sitestore.agreement import Agreement
from sitestore.bodies import Bodies
from sitestore.core.commands import RaiseFloor
from sitestore.machine import Machine
from sitestore.set_back import SetBack

log = structlog.get_logger()
SWEEP_S = 600.0  # a put that takes longer than this may be refused: 256 MiB may take as long as that


class Sweeper:
    """Of one site."""

    def __init__(
        self, machine: Machine, bodies: Bodies, workers: Workers, agreement: Agreement, consensus: Consensus,
        set_back: SetBack,
    ) -> None:  # fmt: skip
        self._machine, self._bodies, self._workers = machine, bodies, workers
        self._agreement, self._consensus, self._set_back = agreement, consensus, set_back
        self._last_round = 0

    async def run(self) -> None:
        """For ever."""
        while True:
            await asyncio.sleep(SWEEP_S)
            await self.sweep_once()

    async def sweep_once(self) -> None:
        """One round. First it is agreed that what was begun before the last round will never get a name."""
        if self._set_back.refuses_all:
            return  # each round is a change, so older copies would reach the revision of the right ones in the end
        if self._consensus.leadership().is_leader:
            if self._last_round:
                try:
                    await self._agreement.commit(RaiseFloor(self._last_round))
                except StoreUnavailable as error:
                    log.info("floor_not_raised", reason=str(error))
            self._last_round = self._machine.names.revision
        try:
            files = await self._workers.run(self._bodies.files)
        except OSError as error:
            log.warning("space_not_given_back", reason=str(error), means="it is tried again at the next sweep")
            return
        for file in files:
            if self._machine.names.may_be_swept(file):
                self._bodies.drop_file(file)

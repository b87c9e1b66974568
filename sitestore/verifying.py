"""A site reads all that it has, slowly, so that damage is found while another site still has a good copy."""

import asyncio
import contextlib

from groundwork.core.errors import StoreUnavailable
from sitestore.copies import Copies
from sitestore.core.body import PIECE_BYTES, Body
from sitestore.machine import Machine
from sitestore.pace import Pace

VERIFIED_BYTES_A_SECOND = 4 << 20
VERIFY_S = 3600.0
NAMES_A_TURN = 1_000


class Verifier:
    """Of one site."""

    def __init__(self, machine: Machine, copies: Copies) -> None:
        self._machine, self._copies = machine, copies
        self._verifying = Pace(VERIFIED_BYTES_A_SECOND)

    async def look_for_lost(self) -> None:
        """A disk may be back that has them. This does not wait for verify(), whose round may take days. For ever."""
        while True:
            await asyncio.sleep(VERIFY_S)
            self._machine.look_for_lost()

    async def verify(self) -> None:
        """Read everything that is on this disk, slowly: what is damaged is copied anew. For ever."""
        while True:
            await asyncio.sleep(VERIFY_S)
            if not self._machine.is_witness:
                await self.verify_once()

    async def verify_once(self) -> None:
        """One round. It may take days, so it begins anywhere: a store that restarts often gets to all in time."""
        keys = self._machine.names.all_keys()
        first = self._machine.names.revision * 2_654_435_761 % max(1, len(keys))  # a prime, which scatters it
        for at in range(len(keys)):
            if at % NAMES_A_TURN == 0:
                await asyncio.sleep(0)  # a body that is kept with its name has nothing to wait for
            key = keys[at + first - len(keys)]
            if (body := self._machine.names.find(key)) is not None and not body.is_inline:
                await self._verify(key, body)

    async def _verify(self, key: str, body: Body) -> None:
        for number in range(body.pieces):
            await self._verifying.spend(min(PIECE_BYTES, body.size))
            if self._machine.names.find(key) == body and key not in self._machine.unseen:
                with contextlib.suppress(StoreUnavailable):  # it is looked for from now on
                    await self._copies.piece(key, body, number)

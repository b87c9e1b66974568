"""All three stores may start in empty folders at once, or on older copies. Only programs that kept running know that.

Each request of a datanode or of metasrv names the highest revision that it has seen. Stores that have less refuse it:
a log would go on behind a hole, here and again in the right folders. A datanode that restarts has seen nothing, and its
writes would bring these stores up to that revision. So everybody is refused for as long as a client that has seen more
keeps asking.
"""

import asyncio
import math
from collections.abc import Callable

import structlog

from groundwork.core.errors import SET_BACK, StoreUnavailable
from groundwork.objects.site import CUT_OFF_S_MAX
from sitestore.agreement import Agreement
from sitestore.machine import Machine

log = structlog.get_logger()
REMEMBERED_S = 2 * CUT_OFF_S_MAX  # a client that was refused asks again sooner
REFUSAL = (
    f"{SET_BACK}: a datanode or a metasrv that still runs has seen more in them. Stop the stores, and give each its"
    " newest data_dir. Where those are lost for good, read docs/troubleshooting.md before you restart anything else"
)


class SetBack:
    """What one site knows of that."""

    def __init__(self, machine: Machine, agreement: Agreement) -> None:
        self._machine, self._agreement = machine, agreement
        self._seen, self._until_s = 0, -math.inf
        self._told: set[str] = set()

    @property
    def refuses_all(self) -> bool:
        """Whether a client has lately seen more than the stores have."""
        return self._machine.names.revision < self._seen and asyncio.get_running_loop().time() < self._until_s

    async def check(self, seen: int, who: Callable[[], str]) -> None:
        """Raise StoreUnavailable where the stores have less than this client has seen, or than another has.

        `who` gives the names on the certificate of this client.
        """
        if self._machine.names.revision < seen:
            await self._agreement.caught_up()  # this site alone may be new, or behind
        if self._machine.names.revision < seen:
            if (name := who()) not in self._told:
                self._told.add(name)
                log.error("stores_were_set_back", seen_by=name, seen=seen, have=self._machine.names.revision)
            self._seen = max(seen, self._seen if self.refuses_all else 0)
            self._until_s = asyncio.get_running_loop().time() + REMEMBERED_S
        if self.refuses_all:
            raise StoreUnavailable(REFUSAL)

"""Somebody may delete bodies under a store that runs. Until it finds out, the others count on its copies.

To read everything takes hours. So it keeps an eye on one body of each kind, and looks for all when one of them is gone.
"""

import asyncio
from functools import partial
from itertools import islice

import structlog

from groundwork.core.ports import Workers
from sitestore.bodies import Bodies
from sitestore.core.body import Body
from sitestore.machine import Machine

log = structlog.get_logger()
LOOK_S = 5.0
OLDEST_MAX = 100_000  # names among which one is chosen


class SpotCheck:
    """Of a site with data: a witness gives up its bodies by itself."""

    def __init__(self, machine: Machine, bodies: Bodies, workers: Workers) -> None:
        self._machine, self._bodies, self._workers = machine, bodies, workers
        self._watched: dict[bool, tuple[str, Body]] = {}  # by whether it has a file of its own
        self._chosen_at = 0  # the revision

    async def run(self) -> None:
        """For ever."""
        while True:
            await asyncio.sleep(LOOK_S)
            if not self._machine.is_witness:
                await self.look()

    async def look(self) -> None:
        """Once."""
        self._choose()
        machine = self._machine
        for key, body in list(self._watched.values()):
            has_part = await self._workers.run(partial(self._bodies.has_part_of, body))
            if not has_part and machine.counts_as_here(key, body):
                log.warning("body_gone", key=key, means="all bodies are looked for, and copied where they are missing")
                self._bodies.sync()  # it lets go of segments that may be deleted
                machine.look_for({key: body for key, body in machine.names.bodies() if not body.is_inline})
                return

    def _choose(self) -> None:
        """The oldest: a newer one may have come after the others were deleted."""
        names, counts_as_here = self._machine.names, self._machine.counts_as_here
        self._watched = {kind: one for kind, one in self._watched.items() if counts_as_here(*one)}
        kinds = 2 if names.files else 1
        if len(self._watched) >= kinds or self._chosen_at == names.revision:
            return
        self._chosen_at = 0 if self._machine.unseen else names.revision
        for key, body in islice(names.bodies(), OLDEST_MAX):
            if not body.is_inline and bool(body.file) not in self._watched and counts_as_here(key, body):
                self._watched[bool(body.file)] = key, body
                if len(self._watched) == kinds:
                    return

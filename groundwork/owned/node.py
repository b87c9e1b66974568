"""StoreConsensus: the consensus port of a single replica, on a log that it owns in the object store."""

import asyncio
import os
from collections.abc import Callable
from typing import NoReturn

import structlog

from groundwork.core.consensus import Applied, Leadership
from groundwork.core.errors import BadInput, NotLeader
from groundwork.owned.log import OwnedLog
from groundwork.runtime.turns import COMMAND_BYTES_MAX, Replaced, Turns

log = structlog.get_logger()
EXIT_REPLACED = 3  # systemd must not start this one again: the two would replace each other for ever
INTACT_S = 5.0  # how often it looks whether the store still has its log
AGAIN_S = 0.2
WAITS_S = 3.0  # a wait that is longer is told to operators
SLOW = "the object store fails, or does not answer"
LOG_GONE = "the object store has lost its log: mount that store again, or put back what was deleted"


def exit_at_once(reason: str, status: int) -> NoReturn:
    """End the process: from now on nothing that it says can be trusted."""
    log.critical("metadata_lost", reason=reason)
    os._exit(status)


class StoreConsensus:
    """The port on an owned log: always the leader, from the end of start() on.

    `fatal` is called with a reason and an exit status when it is not any more; it must not return.
    """

    def __init__(
        self,
        owned: OwnedLog,
        node_id: str,
        *,
        command_bytes_max: int = COMMAND_BYTES_MAX,
        fatal: Callable[[str, int], None] = exit_at_once,
    ) -> None:
        self._log, self._node_id, self._fatal = owned, node_id, fatal
        self._leadership = Leadership(0, None, False)
        self._callbacks: list[Callable[[Leadership], None]] = []
        self._turns = Turns(command_bytes_max)
        self._loop: asyncio.Task[None] | None = None
        self._look_s, self._waits_for = 0.0, SLOW

    async def start(self) -> None:
        """Take the log over. Waits for the object store; raises Damaged, ForeignCluster, BadInput."""
        await self._log.take_over()
        self._loop = asyncio.create_task(self._run(), name="metadata-log")
        self._notify(Leadership(self._log.term, self._node_id, True))

    async def stop(self) -> None:
        """Whoever waits is told that the outcome is not known."""
        if self._loop is not None:
            self._loop.cancel()
            await asyncio.gather(self._loop, return_exceptions=True)
        self._end()

    # ---------------------------------------------------------------- the port

    async def propose(self, command: bytes, deadline_ms: float = 5_000) -> Applied:
        """Commit one command. Raises NotLeader, Unknown (also at the deadline), BadInput when it is too large."""
        self._turns.check(command)
        self._require()
        return await self._turns.propose(command, deadline_ms)

    def leadership(self) -> Leadership:
        """This replica, while it runs. It leads on while it waits for the store, and says that it does."""
        if (waited_s := self._turns.waited_s()) > WAITS_S:
            return self._leadership._replace(why_none=f"its metadata have waited {waited_s:.0f} s: {self._waits_for}")
        return self._leadership

    def counts(self) -> bool:
        """It lost nothing with its disk."""
        return True

    async def home(self) -> str:
        """An object store has room for only one such log."""
        return "in the object store"

    def misses_a_follower(self) -> bool:
        """It has none."""
        return False

    async def confirm(self) -> int:
        """The term, once the object store has shown that nobody took the log over before this call."""
        self._require()
        return await self._turns.confirm()

    def led_ago_ms(self) -> dict[str, float]:
        """There is no other replica."""
        return {}

    async def transfer(self, to: str) -> None:
        """There is no other replica: BadInput for any other than this one."""
        self._require()
        if to != self._node_id:
            raise BadInput("to", f"{to!r} is not a replica; replicas: {self._node_id}")

    def on_leadership(self, callback: Callable[[Leadership], None]) -> None:
        """Call back at every change of leadership()."""
        self._callbacks.append(callback)

    # ---------------------------------------------------------------- its end

    def _require(self) -> None:
        if not self._leadership.is_leader:
            raise NotLeader(None)

    async def _while_log_is_gone(self) -> None:
        """Wait until the store has the log again. Another process may own the real store, or nobody may have it.

        The process does not end: started again, it would begin a new database in the empty mount point.
        It also looks before each record: put into an older copy, that one would pass for the log at the next look.
        """
        loop = asyncio.get_running_loop()
        if loop.time() < self._look_s and not self._turns.has_commands:
            return
        while not await self._log.is_intact():
            await self._log.look()  # whoever has replaced this one deletes its records, too
            if self._waits_for != LOG_GONE and self._turns.waited_s() > AGAIN_S:  # a snapshot may just have come
                log.error("metadata_waits_for_store", reason=LOG_GONE)
                self._waits_for = LOG_GONE
            await asyncio.sleep(AGAIN_S)
        self._look_s, self._waits_for = loop.time() + INTACT_S, SLOW

    async def _run(self) -> None:
        try:
            await self._turns.run(self._log, self._while_log_is_gone)
        except Replaced as replaced:
            self._end()
            self._fatal(f"{replaced} took over the metadata: this process ends, and that one goes on", EXIT_REPLACED)
        except Exception as error:
            log.exception("metadata_log_failed")
            self._end()
            self._fatal(f"the metadata cannot be kept: {error!r}", 1)

    def _end(self) -> None:
        """Lead no more."""
        self._notify(Leadership(self._leadership.term, None, False))
        self._turns.end()

    def _notify(self, leadership: Leadership) -> None:
        if leadership != self._leadership:
            self._leadership = leadership
            for callback in self._callbacks:
                callback(leadership)

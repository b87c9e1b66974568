"""What a scan takes, and where: EXPLAIN ANALYZE shows it for each region."""

from datanode_agent.engine.reading import GetPart
from datanode_agent.engine.turns import Turn
from groundwork.core.ports import Clock
from groundwork.protos.datanode.v1 import datanode_pb2 as pb


class Cost:
    """Of one scan."""

    def __init__(self, clock: Clock, get_part: GetPart) -> None:
        self._clock = clock
        self._get_part = get_part
        self._files: set[str] = set()
        self.store_bytes = 0
        self._asking = 0  # parts that the store has not answered yet
        self._asking_ms = 0.0  # since then
        self._store_ms = 0.0

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        """A part of a file. Raises StoreError."""
        if not self._asking:
            self._asking_ms = self._clock.now_ms()
        self._asking += 1
        try:
            body = await self._get_part(key, start, end)
        finally:
            self._asking -= 1
            if not self._asking:
                self._store_ms += self._clock.now_ms() - self._asking_ms
        self._files.add(key)
        self.store_bytes += len(body)
        return body

    def told(self, turn: Turn) -> pb.ScanCost:
        """For the caller."""
        return pb.ScanCost(
            waited_ms=int(turn.waited_ms), store_ms=int(self._store_ms),
            took_ms=int(self._clock.now_ms() - turn.asked_ms), store_bytes=self.store_bytes, files=len(self._files),
        )  # fmt: skip

"""The client's connections, where a broker falls silent: one whose site has lost power ends none of them."""

import asyncio
from collections import defaultdict
from typing import Any

from aiokafka.client import AIOKafkaClient


class Client(AIOKafkaClient):  # type: ignore[misc]
    """A broker that is silent keeps nobody from the others."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._connecting: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def _get_conn(self, node_id: int, **how: Any) -> Any:
        # It has one lock for all brokers, and takes it before it waits for anything.
        self._get_conn_lock_value = self._connecting[node_id]
        return await super()._get_conn(node_id, **how)

    def hang_up(self) -> None:
        """Connect anew from now on, and ask which brokers there are.

        By itself it does so only for who waits as long as it does. Requests that are under way fail.
        """
        for connection in self._conns.values():
            connection.close()
        self.force_metadata_update()

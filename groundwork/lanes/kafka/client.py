"""The client's connections, where a broker falls silent: one whose site has lost power ends none of them.

Silence cannot be told from a slow link here, but Kafka can: it names a broker no more once it has missed it, and has
chosen other leaders by then. So who waits asks the others meanwhile.
"""

import asyncio
import contextlib
import random
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from functools import partial
from typing import Any, TypeVar

import structlog
from aiokafka.client import AIOKafkaClient
from aiokafka.conn import create_conn
from aiokafka.errors import KafkaError, NodeNotReadyError, RequestTimedOutError
from aiokafka.protocol.fetch import FetchRequest
from aiokafka.protocol.metadata import MetadataRequest
from aiokafka.protocol.produce import ProduceRequest

log = structlog.get_logger()
T = TypeVar("T")
THROTTLED_MS = 1_000  # a broker that holds back the next request for so long is worth a line
LOOK_S = 0.25  # after so long without an answer another broker is asked
PATIENCE_MAX, PATIENT_S = 8, 300.0  # times as long as usual, and for so long after the last time-out
_NOT_OF_CONNECTIONS = ("bootstrap_servers", "retry_backoff_ms")


class Client(AIOKafkaClient):  # type: ignore[misc]
    """A broker that is silent keeps nobody from the others, and is waited for only until Kafka has missed it."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._options = options
        self._connecting: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._patience, self._late_s = 1, float("-inf")

    @property
    def patience(self) -> int:
        """How many times as long as usual a request may take. On a thin line, each try would else be cut."""
        return self._patience if asyncio.get_running_loop().time() - self._late_s < PATIENT_S else 1

    def was_late(self, patience: int) -> None:
        """A request that had this patience ran out of time."""
        self._patience = max(self.patience, min(PATIENCE_MAX, 2 * patience))
        self._late_s = asyncio.get_running_loop().time()

    async def bootstrap(self) -> None:
        """By a broker that answers: by itself it waits for one after the other."""
        named = self._options["bootstrap_servers"]
        if len(named) > 1:
            self._bootstrap_servers = [await _first((partial(self._answers, one) for one in named), LOOK_S)]
        await super().bootstrap()

    async def _answers(self, address: str) -> str:
        (await connect(address, self._options)).close()
        return address

    async def ask_any(self, request: Any, apart_s: float = 0.0) -> Any:
        """The first answer of any broker. They are asked in any order, each so long after the one before."""
        brokers = list(self.cluster.brokers())
        random.shuffle(brokers)
        return await _first((partial(self.send, one.nodeId, request) for one in brokers), apart_s)

    async def _metadata_update(self, cluster_metadata: Any, topics: Collection[str]) -> bool:
        if not self.cluster.brokers():  # it has kept the first connection then
            return bool(await super()._metadata_update(cluster_metadata, topics))
        try:
            # Not all at once: the nearest would always be believed, also while it is cut off from the others.
            told = await self.ask_any(MetadataRequest(list(topics), False), LOOK_S)
        except KafkaError as error:
            cluster_metadata.failed_update(error)
            return False
        cluster_metadata.update_metadata(told)
        return bool(told.brokers)

    async def send(self, node_id: int, request: Any, **how: Any) -> Any:
        """Raises NodeNotReadyError, too, where Kafka has missed that broker meanwhile."""
        async with self._until_missed(node_id):
            patience = self.patience
            try:
                return _noting_quota(node_id, request, await super().send(node_id, request, **how))
            except RequestTimedOutError:
                if isinstance(request, FetchRequest | ProduceRequest):  # no other is late for its size
                    self.was_late(patience)
                raise
        raise NodeNotReadyError(f"Kafka has missed broker {node_id}")

    async def ready(self, node_id: int, **how: Any) -> bool:
        """Whether there is a connection to it now."""
        async with self._until_missed(node_id):
            return bool(await super().ready(node_id, **how))
        return False

    @contextlib.asynccontextmanager
    async def _until_missed(self, node_id: int) -> AsyncIterator[None]:
        """The block is left early where the others name that broker no more."""
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def look() -> None:
            nonlocal timer
            if self.cluster.broker_metadata(node_id) is None:
                limit.reschedule(loop.time())
            else:
                self.force_metadata_update()
                timer = loop.call_later(LOOK_S, look)

        limit, timer = asyncio.timeout(None), loop.call_later(LOOK_S, look)
        try:
            async with limit:
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            for (to, _), connection in self._conns.items():
                if to == node_id:
                    connection.close()  # it may stay silent when the broker is back
        finally:
            timer.cancel()

    async def _get_conn(self, node_id: int, **how: Any) -> Any:
        # It has one lock for all brokers, and takes it before it waits for anything.
        self._get_conn_lock_value = self._connecting[node_id]
        if connection := await super()._get_conn(node_id, **how):
            connection._request_timeout = self.patience * self._request_timeout_ms / 1000
        return connection

    async def close(self) -> None:
        """A connection whose broker does not answer that ends by itself later: with TLS after half a minute."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LOOK_S):
                await super().close()

    def hang_up(self) -> None:
        """Connect anew from now on, and ask which brokers there are.

        By itself it does so only for who waits as long as it does. Requests that are under way fail.
        """
        for connection in self._conns.values():
            connection.close()
        self.force_metadata_update()


def _noting_quota(node_id: int, request: Any, answer: T) -> T:
    """The same answer. Only this one tells of a quota: the request that is held back just runs out of time."""
    if (wait_ms := getattr(answer, "throttle_time_ms", 0)) >= THROTTLED_MS:
        log.warning(
            "kafka_throttles", broker=node_id, request=type(request).__name__, wait_ms=wait_ms,
            means="a quota of Kafka is used up, and writes or failovers wait: raise it for the datanodes",
        )  # fmt: skip
    return answer


async def connect(address: str, options: dict[str, Any]) -> Any:
    """A connection to HOST:PORT, by the options of a client."""
    host, _, port = address.rpartition(":")
    own = {name: value for name, value in options.items() if name not in _NOT_OF_CONNECTIONS}
    return await create_conn(host.strip("[]"), int(port), **own)


async def _first(calls: Iterable[Callable[[], Awaitable[T]]], apart_s: float) -> T:
    """What the first one returns that succeeds. Each begins so long after the one before. Raises NodeNotReadyError."""

    async def in_turn(turn: int, call: Callable[[], Awaitable[T]]) -> T:
        await asyncio.sleep(turn * apart_s)
        return await call()

    asked, reasons = [asyncio.create_task(in_turn(*one)) for one in enumerate(calls)], list[str]()
    try:
        for answer in asyncio.as_completed(asked):
            try:
                return await answer
            except (KafkaError, OSError) as error:
                reasons.append(repr(error))
        raise NodeNotReadyError(f"no broker answers: {', '.join(reasons)}")
    finally:
        for task in asked:
            task.cancel()
        await asyncio.gather(*asked, return_exceptions=True)

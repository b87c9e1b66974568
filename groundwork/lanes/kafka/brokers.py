"""Talking to Kafka: one set of clients, whose errors are told as those of a store."""

import asyncio
import contextlib
import functools
import logging
from collections.abc import AsyncIterator, Mapping
from typing import Any

import aiokafka.client
from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.errors import (
    AuthenticationFailedError,
    ClusterAuthorizationFailedError,
    InvalidTransactionTimeout,
    KafkaError,
    ProducerFenced,
    SaslAuthenticationFailed,
    TopicAuthorizationFailedError,
    TransactionalIdAuthorizationFailed,
    UnsupportedSaslMechanismError,
)
from aiokafka.protocol.fetch import FetchRequest
from aiokafka.protocol.metadata import MetadataRequest

from groundwork.core.entry import ENTRY_BYTES_MAX
from groundwork.core.errors import StoreRefused, StoreUnavailable
from groundwork.lanes.kafka.client import Client, connect
from groundwork.lanes.kafka.partition import TRANSACTION_MS, Partition
from groundwork.runtime.client_files import ClientFiles, renewed_context
from groundwork.runtime.config import KafkaConfig
from groundwork.runtime.outcomes import outcome_seen

# The largest record: one entry, with what lies around it.
RECORD_BYTES_MAX = ENTRY_BYTES_MAX + (64 << 10)
# A broker that is silent for so long is asked no more, though Kafka has not missed it.
REQUEST_MS = 10_000
RETRY_MS = 20
FETCH_OF_4 = 4  # the oldest form of a read that Kafka 4.0 answers; those before it answer older ones, too
_REFUSALS = (
    AuthenticationFailedError, SaslAuthenticationFailed, UnsupportedSaslMechanismError,
    ClusterAuthorizationFailedError, TopicAuthorizationFailedError, TransactionalIdAuthorizationFailed,
    InvalidTransactionTimeout,
)  # fmt: skip

# What the client tries again it also logs. What does not succeed it raises, and that is told here.
logging.getLogger("aiokafka").addHandler(logging.NullHandler())
# A producer that asks where its topic is would have the brokers make it again once it is deleted. No setting says no.
aiokafka.client.MetadataRequest = functools.partial(MetadataRequest, allow_auto_topic_creation=False)


def said(error: BaseException) -> str:
    """An error of the client, for people: Kafka's own name for it, and what it adds."""
    return f"Kafka: {type(error).__name__}{f': {error}' if str(error) else ''}"


@contextlib.asynccontextmanager
async def told_as_a_store() -> AsyncIterator[None]:
    """Raises StoreUnavailable, or StoreRefused, for what the client raises; a fenced producer stays what it is."""
    try:
        yield
    except ProducerFenced:
        raise
    except _REFUSALS as error:
        raise StoreRefused(said(error)) from error
    except (KafkaError, OSError, TimeoutError) as error:
        raise StoreUnavailable(said(error)) from error


class Shared:
    """Connections that all share who need them at the same time. They end with the last one."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._options = options
        self._client: Client | None = None
        self._users, self._connecting = 0, asyncio.Lock()

    @contextlib.asynccontextmanager
    async def client(self) -> AsyncIterator[Client]:
        """For the length of a block."""
        async with self._connecting:
            client = self._client or await self._connected()
            self._client = client
            self._users += 1
        try:
            yield client
        finally:
            self._users -= 1
            if not self._users:
                self._client = None
                await client.close()

    async def _connected(self) -> Client:
        client = Client(**self._options)
        try:
            await client.bootstrap()
        except BaseException:
            await client.close()
            raise
        return client


class Brokers:
    """One Kafka cluster, as the configuration names it."""

    def __init__(self, config: KafkaConfig) -> None:
        self.config = config
        self._options: dict[str, Any] = {
            "bootstrap_servers": list(config.bootstrap_servers),
            "security_protocol": config.security_protocol,
            "request_timeout_ms": REQUEST_MS,
            "retry_backoff_ms": RETRY_MS,
        }
        if "SSL" in config.security_protocol:
            files = config.ssl_ca_location, config.ssl_certificate_location, config.ssl_key_location
            self._options["ssl_context"] = renewed_context(ClientFiles("kafka", *files))
        if config.sasl_mechanism:
            self._options |= {
                "sasl_mechanism": config.sasl_mechanism,
                "sasl_plain_username": config.sasl_username,
                "sasl_plain_password": config.sasl_password,
            }

        self._asks, self._reads = Shared(self._options), Shared(self._options)
        self._leaders: dict[str, int] = {}  # by topic, as far as they are known

    @property
    def options(self) -> dict[str, Any]:
        """What every client of the cluster is made with."""
        return self._options

    @contextlib.asynccontextmanager
    async def held(self) -> AsyncIterator[None]:
        """Keep the connections for the length of a block: who has a lane needs them soon when another one is lost."""
        async with self._asks.client(), self._reads.client():
            yield

    @contextlib.asynccontextmanager
    async def admin(self) -> AsyncIterator[AIOKafkaAdminClient]:
        """For questions about topics."""
        async with self._asks.client() as client:
            admin = AIOKafkaAdminClient(**self._options)
            admin._client = client  # connected already
            admin._send_request_to_node = client.send  # its own goes on calling a broker that Kafka has missed
            yield admin

    @contextlib.asynccontextmanager
    async def partition(self, topic: str) -> AsyncIterator[Partition]:
        """That of a topic, to seal it."""
        async with self._asks.client() as client:
            yield Partition(client, topic, self._leaders)

    @contextlib.asynccontextmanager
    async def reader(self, topic: str) -> AsyncIterator[Partition]:
        """The same to read it, on another connection: else whoever seals a lane would wait for what this brings."""
        async with self._reads.client() as client:
            yield Partition(client, topic, self._leaders)

    async def reach(self) -> None:
        """Connect to the brokers that are named, until one lets us in. The clients themselves do not say why not.

        Raises StoreRefused, StoreUnavailable.
        """
        reasons = []
        for address in self.config.bootstrap_servers:
            try:
                async with told_as_a_store():
                    broker = await connect(address, self._options)
            except StoreRefused as error:
                raise StoreRefused(f"{address}: {error}") from error
            except StoreUnavailable as error:
                reasons.append(f"{address}: {error}")
            else:
                broker.close()
                if broker._versions[FetchRequest.API_KEY][0] < FETCH_OF_4:
                    raise StoreRefused(
                        f"{address}: this Kafka is older than 4.0, which is the oldest that is supported"
                    )
                return
        raise StoreUnavailable("; ".join(reasons))

    async def writer(self, transactional_id: str) -> AIOKafkaProducer:
        """The only writer of that id from now on: who had it before is fenced, and what it sent is there to be read.

        Raises StoreUnavailable.
        """
        producer = AIOKafkaProducer(
            **self._options, transactional_id=transactional_id, transaction_timeout_ms=TRANSACTION_MS,
            max_request_size=RECORD_BYTES_MAX,
        )  # fmt: skip
        producer.client = producer._sender.client = Client(**self._options)
        producer.client.cluster = producer._metadata
        try:
            async with told_as_a_store(), asyncio.timeout(REQUEST_MS / 1000):
                await producer.start()
                await begin(producer)
        except BaseException:
            await stop(producer)
            raise
        return producer


async def begin(producer: AIOKafkaProducer) -> None:
    """Begin a transaction. Where it ends by a fence the next send says so; asyncio need not print it as well."""
    await producer.begin_transaction()
    producer._txn_manager.wait_for_transaction_end().add_done_callback(outcome_seen)


def include(producer: AIOKafkaProducer, topic: str) -> None:
    """Make the topic a part of the open transaction, also without a record. The client commits no empty one."""
    if producer._txn_manager.is_in_transaction():  # else the commit says what has ended it
        producer._txn_manager.maybe_add_partition_to_txn(TopicPartition(topic, 0))


async def stop(producer: AIOKafkaProducer) -> None:
    """Let a producer go, fenced or not. What it has in its hands is given up.

    Its own stop() waits until that is sent, and it tries for ever, also when nobody waits any more.
    """
    producer._closed = True
    sender = producer._sender.sender_task
    try:
        while sender and sender.cancel():  # noqa: ASYNC110  cancelled once, it still waits for its request
            await asyncio.sleep(0)
    finally:
        await producer.client.close()

"""Lanes in Kafka where no answer comes. `make test-services` runs it."""

import asyncio
import secrets
import socket
from collections.abc import Callable, Coroutine
from typing import Any

import msgspec
import pytest
from aiokafka.conn import AIOKafkaConnection
from aiokafka.structs import BrokerMetadata

from groundwork.core.errors import Sealed, StoreUnavailable
from groundwork.lanes.kafka import partition
from groundwork.lanes.kafka.brokers import REQUEST_MS, Brokers, Shared, begin
from groundwork.lanes.kafka.log import KafkaLog
from groundwork.lanes.places import LaneLimits
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import KafkaConfig
from groundwork.runtime.retry import while_unavailable
from tests.contracts.test_kafka_lanes import LANE
from tests.services import ASKED_FOR
from tests.services.kafka import run_with_client

pytestmark = pytest.mark.skipif("kafka" not in ASKED_FOR, reason="make test-services runs this, with Kafka")
NOBODY = 99  # the id of no broker


@pytest.fixture
def run_async() -> Callable[[Coroutine[Any, Any, None]], None]:
    """As all tests here."""
    return run_with_client


def silence(client: Any) -> None:
    """Nothing that is sent on the connections which it has now arrives."""
    for connection in client._conns.values():
        connection._writer.write = lambda request: None


async def test_p3_a_connection_that_fell_silent_is_given_up(
    kafka: KafkaConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P3: a datanode keeps its connections, and each try of a seal or a replay would wait on the same one."""
    log = KafkaLog(kafka, secrets.token_hex(16), SystemClock())

    async def read() -> list[bytes]:
        return [bytes(chunk.body) async for chunk in log.read(LANE, 0, None)]

    writer = await log.open_writer(LANE, lambda position, entries: None)
    writer.admit()
    position = await writer.append(b"entry")
    await read()
    for shared in (log._brokers._asks, log._brokers._reads):
        silence(shared._client)
    with monkeypatch.context() as meanwhile:
        meanwhile.setattr(partition, "ANSWER_S", 0.2)
        for call in (read(), log.seal(LANE)):
            with pytest.raises(StoreUnavailable):
                await call
    assert await read() == [b"entry"]
    assert await log.seal(LANE) > position
    await writer.close()


async def test_p3_a_broker_that_is_silent_keeps_nobody_from_the_others(
    kafka: KafkaConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P3: neither while somebody connects to it, nor because it has led the lane."""
    log = KafkaLog(kafka, secrets.token_hex(16), SystemClock())
    end, topic, brokers = await log.seal(LANE), log._topics.name(LANE), Brokers(kafka)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with brokers.reader(topic) as reader:
            client = reader._client
            client.cluster._brokers[NOBODY] = BrokerMetadata(NOBODY, *silent.getsockname(), None)
            client.cluster.update_metadata = lambda told: None  # the others have not missed it
            brokers._leaders[topic] = NOBODY
            connecting = asyncio.create_task(client.ready(NOBODY))
            with monkeypatch.context() as meanwhile, pytest.raises(TimeoutError):
                meanwhile.setattr(partition, "ANSWER_S", 0.2)
                await reader.end()
            assert await reader.end() > end
            assert not connecting.done()
            connecting.cancel()


async def test_p3_a_broker_that_kafka_has_missed_is_not_waited_for(kafka: KafkaConfig) -> None:
    """P3: a writer and a sealer take it for the leader, and go on by the new one before their time is over."""
    log = KafkaLog(kafka, secrets.token_hex(16), SystemClock(), LaneLimits(append_ms=REQUEST_MS * 0.9))
    writer, topic = await log.open_writer(LANE, lambda position, entries: None), log._topics.name(LANE)
    writer.admit()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        known = writer._producer.client.cluster
        for cluster in (known, log._brokers._asks._client.cluster):
            cluster._brokers[NOBODY] = BrokerMetadata(NOBODY, *silent.getsockname(), None)
        known._partitions[topic][0] = known._partitions[topic][0]._replace(leader=NOBODY)
        position = await writer.append(b"entry")
        log._brokers._leaders[topic] = NOBODY
        assert await log.seal(LANE) > position
    await writer.close()


async def test_p3_a_lane_is_opened_while_brokers_that_are_named_are_silent(kafka: KafkaConfig) -> None:
    """P3: to wait for one of them takes all the time that there is for it."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        named = (*[f"127.0.0.1:{silent.getsockname()[1]}"] * 2, *kafka.bootstrap_servers)
        log = KafkaLog(msgspec.structs.replace(kafka, bootstrap_servers=named), secrets.token_hex(16), SystemClock())
        async with asyncio.timeout(REQUEST_MS * 0.9 / 1000):
            writer = await log.open_writer(LANE, lambda position, entries: None)
        await writer.close()


async def test_p3_a_silent_broker_is_not_waited_for_to_say_goodbye(kafka: KafkaConfig) -> None:
    """P3: TLS waits half a minute for that, and a datanode opens new lanes only when its old ones are closed."""
    log = KafkaLog(kafka, secrets.token_hex(16), SystemClock())
    writer = await log.open_writer(LANE, lambda position, entries: None)
    sockets = list(asyncio.get_running_loop()._transports.values())
    for one in sockets:
        one.pause_reading()
    try:
        async with asyncio.timeout(REQUEST_MS / 1000):
            await writer.close()
    finally:
        for one in sockets:
            one.abort()


async def test_a_writer_that_is_closed_leaves_nothing_behind(kafka: KafkaConfig) -> None:
    """Also where its topic was deleted between two transactions: the client would ask for it fifty times a second."""
    before = asyncio.all_tasks()
    log = KafkaLog(kafka, secrets.token_hex(16), SystemClock(), LaneLimits(append_ms=200))
    writer = await log.open_writer(LANE, lambda position, entries: None)
    writer.admit()
    await writer._producer.commit_transaction()
    await begin(writer._producer)
    await log.forget([LANE])
    with pytest.raises((StoreUnavailable, Sealed)):  # the latter, where the broker has not heard of the deletion yet
        await writer.append(b"entry")
    await writer.close()
    assert asyncio.all_tasks() == before


async def test_brokers_that_go_away_while_a_lane_is_opened_are_no_defect(kafka: KafkaConfig) -> None:
    """Its topic is made, and the next connection fails: the datanode tries again, and does not end."""
    log = KafkaLog(kafka, secrets.token_hex(16), SystemClock())
    log._brokers._reads = Shared(log._brokers.options | {"bootstrap_servers": ["127.0.0.1:9"]})
    with pytest.raises(StoreUnavailable, match="Kafka: "):
        await log.open_writer(LANE, lambda position, entries: None)


async def test_over_a_thin_line_the_next_try_has_more_time(kafka: KafkaConfig, monkeypatch: pytest.MonkeyPatch) -> None:
    """A record or a fetch of megabytes was cut each time: no write got through, and no replay ended."""
    monkeypatch.setattr("groundwork.lanes.kafka.brokers.REQUEST_MS", 3_000)
    monkeypatch.setattr(partition, "ANSWER_S", 1.0)
    clock = SystemClock()
    log = KafkaLog(kafka, secrets.token_hex(16), clock, LaneLimits(append_ms=60_000))
    writer = await log.open_writer(LANE, lambda position, entries: None)
    writer.admit()
    send, late_s = AIOKafkaConnection.send, {"ProduceRequest": 3.5, "FetchRequest": 1.5}

    def slowly(connection: Any, request: Any, **how: Any) -> Any:
        answer, seconds = send(connection, request, **how), late_s.get(type(request).__name__)
        if seconds:  # its answer is read so much later, and so are all behind it
            connection._writer.transport.pause_reading()
            asyncio.get_running_loop().call_later(seconds, connection._writer.transport.resume_reading)
        return answer

    async def read() -> list[bytes]:
        return [bytes(chunk.body) async for chunk in log.read(LANE, 0, None)]

    with monkeypatch.context() as meanwhile:
        meanwhile.setattr(AIOKafkaConnection, "send", slowly)
        await writer.append(b"entry")
        with pytest.raises(StoreUnavailable):
            await read()
        assert await while_unavailable(clock, 10, 10, read, print, clock.now_ms() + 60_000) == [b"entry"]
    await writer.close()

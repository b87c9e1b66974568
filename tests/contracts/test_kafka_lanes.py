"""Lanes in Kafka, sealed while their writer goes on: P2 on a real broker. `make test-services` runs it."""

import asyncio
import contextlib
import os
import secrets
import signal
import sys
from collections.abc import Callable, Coroutine
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec
import pytest
from aiokafka.admin import NewTopic
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

from groundwork.core.errors import BadInput, Damaged, LaneError, StoreRefused, StoreUnavailable, Trimmed
from groundwork.core.ids import Lane, first_token
from groundwork.lanes.format import ObjectKind, encode_object
from groundwork.lanes.kafka import writer as writing
from groundwork.lanes.kafka.brokers import Brokers, stop
from groundwork.lanes.kafka.log import KafkaLog
from groundwork.lanes.kafka.topics import Topics, settings_of
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import KafkaConfig
from groundwork.runtime.logs import configure_logs
from tests.authority import Authority
from tests.ports import free_ports
from tests.services import ASKED_FOR
from tests.services.kafka import PASSWORD, SCRAM, USER, kafka_broker, run_with_client

pytestmark = pytest.mark.skipif("kafka" not in ASKED_FOR, reason="make test-services runs this, with Kafka")
LANE = Lane("dn-1", first_token(1) + 4, 0)
SEALERS = 3
Acks = dict[int, bytes]


@pytest.fixture
def run_async() -> Callable[[Coroutine[Any, Any, None]], None]:
    """As all tests here."""
    return run_with_client


def log_of(config: KafkaConfig, cluster_id: str) -> KafkaLog:
    """Another process's view of the same lanes."""
    return KafkaLog(config, cluster_id, SystemClock())


async def write_until_out(log: KafkaLog, acked: Callable[[int, bytes], None]) -> None:
    """Append as fast as it goes, until the lane is over for this writer."""
    writer = await log.open_writer(LANE, lambda position, entries: None)
    writer.admit()
    number = 0
    try:
        while True:
            number += 1
            entry = f"{number};".encode()
            acked(await writer.append(entry), entry)
    except LaneError:
        pass
    finally:
        await writer.close()


async def hold_to_the_seal(reader: KafkaLog, end: int, acks: Acks) -> None:
    """Everything acknowledged lies below the end, and is read back from there, also by who does not know the end."""
    found = {chunk.position: bytes(chunk.body) async for chunk in reader.read(LANE, 0, end)}
    assert found == {chunk.position: bytes(chunk.body) async for chunk in reader.read(LANE, 0, None)}
    assert acks
    assert max(acks) < end
    assert {position: found.get(position) for position in acks} == acks


@pytest.mark.parametrize("commit_ms", [30_000.0, 2.0], ids=["inside a transaction", "between transactions"])
def test_a_writer_in_a_tight_loop_is_out(kafka: KafkaConfig, monkeypatch: pytest.MonkeyPatch, commit_ms: float) -> None:
    """P2: whatever it acknowledged lies below the end that every sealer is told."""
    monkeypatch.setattr(writing, "COMMIT_MS", commit_ms)

    async def main() -> None:
        cluster_id, acks, warm = secrets.token_hex(16), Acks(), asyncio.Event()

        def acked(position: int, entry: bytes) -> None:
            acks[position] = entry
            if len(acks) > 100:
                warm.set()

        writing_on = asyncio.create_task(write_until_out(log_of(kafka, cluster_id), acked))
        await warm.wait()
        ends = await asyncio.gather(*(log_of(kafka, cluster_id).seal(LANE) for _ in range(SEALERS)))
        told = len(acks)
        await writing_on
        assert len(set(ends)) == 1
        assert len(acks) - told <= 1  # one answer may have been on its way
        await hold_to_the_seal(log_of(kafka, cluster_id), ends[0], acks)

    run_with_client(main())


def test_a_lane_that_was_long_unused_takes_its_first_write(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Brokers end a transaction that takes long, and its writer with it. The first one has only the OPEN mark.

    They also forget a writer that commits nothing for long.
    """
    monkeypatch.setattr(writing, "IDLE_MS", 1_000.0)
    monkeypatch.setattr("groundwork.lanes.kafka.brokers.TRANSACTION_MS", 5_000)
    monkeypatch.setattr(writing, "COMMIT_MS", 200.0)

    async def main(address: str) -> None:
        log = log_of(KafkaConfig((address,), replication_factor=1, min_insync_replicas=1), secrets.token_hex(16))
        writer = await log.open_writer(LANE, lambda *_: None)
        writer.admit()
        try:
            await asyncio.sleep(8)  # the time is what is tried
            assert await writer.append(b"row") > 0
        finally:
            await writer.close()

    more = (
        "transaction.abort.timed.out.transaction.cleanup.interval.ms=500\ntransactional.id.expiration.ms=5000\n"
        "transaction.remove.expired.transaction.cleanup.interval.ms=500"
    )
    with kafka_broker(tmp_path, more=more) as address:
        run_with_client(main(address))


async def test_a_topic_that_was_made_again_is_not_the_log(kafka: KafkaConfig) -> None:
    """P1: it has only the record that the writer sent next. Its end is 0, with which no region opens."""
    log = log_of(kafka, secrets.token_hex(16))
    async with log._brokers.partition(await log._topics.ensure(LANE)) as partition:
        await partition.fence()
        await partition.put(encode_object(ObjectKind.DATA, LANE, 152, log._nonce, [b"row"]))
    assert [await log.seal(LANE), await log.seal(LANE)] == [0, 0]


@pytest.mark.parametrize("forgotten", [False, True], ids=["sealed", "its topic deleted"])
def test_a_writer_that_was_asleep_is_out(kafka: KafkaConfig, forgotten: bool) -> None:
    """P2: stopped by SIGSTOP in the middle of its appends, sealed, and woken again."""

    async def main() -> None:
        cluster_id, acks = secrets.token_hex(16), Acks()
        zombie = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "tests.contracts.test_kafka_lanes", msgspec.json.encode(kafka).decode(), cluster_id,
            "deleted" if forgotten else "sealed", stdout=asyncio.subprocess.PIPE, cwd=Path(__file__).parents[2],
        )  # fmt: skip
        assert zombie.stdout is not None
        while len(acks) < 100:
            line = await zombie.stdout.readline()
            assert line, "it ended before it was stopped"
            position, entry = line.split()
            acks[int(position)] = entry
        os.kill(zombie.pid, signal.SIGSTOP)
        log = log_of(kafka, cluster_id)
        end = await log.seal(LANE)
        if forgotten:
            await log.forget([LANE])
        os.kill(zombie.pid, signal.SIGCONT)
        async for line in zombie.stdout:
            position, entry = line.split()
            acks[int(position)] = entry
        assert await zombie.wait() == 0
        assert max(acks) < end
        if forgotten:
            assert not await log._topics.left([LANE]), "its topic has come back"
        else:
            await hold_to_the_seal(log, end, acks)

    run_with_client(main())


def test_topics_are_made_as_they_must_be_and_deleted(kafka: KafkaConfig) -> None:
    """Also where brokers make a topic for whoever asks for one, as Kafka does by default."""

    async def main() -> None:
        cluster_id = secrets.token_hex(16)
        log, topics = log_of(kafka, cluster_id), Topics(Brokers(kafka), cluster_id)
        other = Lane("dn-1", first_token(1) + 5, 0)
        for lane in (LANE, other):
            await (await log.open_writer(lane, lambda position, entries: None)).close()
        async with Brokers(kafka).admin() as admin:
            asked = ConfigResource(ConfigResourceType.TOPIC, topics.name(LANE), settings_of(kafka))
            (answer,) = await admin.describe_configs([asked])
            assert {name: value for name, value, *_ in answer.resources[0][4]} == settings_of(kafka)
        late = log_of(kafka, cluster_id)
        await late.trim(LANE, 0)
        await log.forget([LANE])
        await log.forget([LANE])
        await log.trim(LANE, 1)
        await late.trim(LANE, 1)  # it has seen the topic, and nobody told it that it is gone
        assert await topics.left([LANE, other]) == [other]

    run_with_client(main())


def test_a_topic_that_cannot_be_sealed_keeps_no_others(kafka: KafkaConfig) -> None:
    """Each attempt ended at the oldest lane, so no later topic was ever deleted."""

    async def main() -> None:
        cluster_id = secrets.token_hex(16)
        log, topics = log_of(kafka, cluster_id), Topics(Brokers(kafka), cluster_id)
        other = Lane("dn-1", first_token(1) + 5, 0)
        async with Brokers(kafka).admin() as admin:
            await admin.create_topics([NewTopic(topics.name(LANE), 1, 1, topic_configs={"max.message.bytes": "1"})])
        await (await log.open_writer(other, lambda position, entries: None)).close()
        with pytest.raises(StoreUnavailable):
            await log.forget([LANE, other])
        assert await topics.left([LANE, other]) == [LANE]

    run_with_client(main())


def test_refused_before_anything_is_written(kafka_with_tls: KafkaConfig) -> None:
    """A certificate that brokers do not know, or none; and more copies than there are brokers."""

    def check(config: KafkaConfig) -> None:
        run_with_client(log_of(config, secrets.token_hex(16)).check("dn-1"))

    check(kafka_with_tls)
    with TemporaryDirectory() as folder:
        stranger = Authority(Path(folder)).issue("dn-1")
        files = {"ssl_certificate_location": stranger.certificate, "ssl_key_location": stranger.key}
        with pytest.raises(StoreUnavailable, match="Kafka: "):
            check(msgspec.structs.replace(kafka_with_tls, **files))
    with pytest.raises(StoreUnavailable, match="Kafka: "):
        check(msgspec.structs.replace(kafka_with_tls, security_protocol="PLAINTEXT"))
    with pytest.raises(BadInput, match=r"kafka\.replication_factor"):
        check(msgspec.structs.replace(kafka_with_tls, replication_factor=3))


def test_p1_a_topic_that_is_there_already_is_looked_at(kafka: KafkaConfig) -> None:
    """P1: one that its brokers would empty after a week, as they make them by themselves, takes no writes."""

    async def main() -> None:
        log, topics = log_of(kafka, cluster_id := secrets.token_hex(16)), Topics(Brokers(kafka), cluster_id)
        async with Brokers(kafka).admin() as admin:
            await admin.create_topics([NewTopic(topics.name(LANE), 1, 1)])
        with pytest.raises(Damaged, match=r"retention\.ms=604800000 in place of -1.*[Dd]elete"):
            await log.open_writer(LANE, lambda position, entries: None)
        assert await log.seal(LANE) == 0  # whoever only seals and reads takes it as it is

    run_with_client(main())


def test_brokers_that_end_transactions_early(tmp_path: Path) -> None:
    """They would refuse every lane. It is found out before a topic is made, and the message names their setting."""
    with kafka_broker(tmp_path, more="transaction.max.timeout.ms=60000") as address:
        config = KafkaConfig((address,), replication_factor=1, min_insync_replicas=1)
        with pytest.raises(BadInput, match=r"transaction\.max\.timeout\.ms=900000"):
            run_with_client(log_of(config, secrets.token_hex(16)).check("dn-1"))


async def test_p1_brokers_that_compress_leave_a_lane_as_it_was_sent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: a datanode has no library to unpack it, so what was acknowledged could be neither sealed nor read."""
    monkeypatch.setattr("aiokafka.codec._has_cramjam", False)  # only frontends bring it
    with kafka_broker(tmp_path, more="compression.type=lz4") as address:
        assert await _written(KafkaConfig((address,), replication_factor=1, min_insync_replicas=1)) == [b"entry"]


async def test_a_name_and_a_password(tmp_path: Path) -> None:
    """SASL over TLS, by each mechanism; a wrong password is refused before anything is written."""
    authority, port = Authority(tmp_path), free_ports(1)[0]
    own = authority.issue("broker")
    with kafka_broker(tmp_path, own, password_port=port):
        for mechanism in ("PLAIN", *SCRAM):
            known = KafkaConfig(
                (f"127.0.0.1:{port}",), replication_factor=1, min_insync_replicas=1, security_protocol="SASL_SSL",
                ssl_ca_location=own.authority, sasl_mechanism=mechanism, sasl_username=USER, sasl_password=PASSWORD,
            )  # fmt: skip
            with pytest.raises(StoreRefused, match="Kafka: "):
                await _written(msgspec.structs.replace(known, sasl_password="wrong"))
            assert await _written(known) == [b"entry"]


async def _written(config: KafkaConfig) -> list[bytes]:
    log = log_of(config, secrets.token_hex(16))
    await log.check("dn-1")
    writer = await log.open_writer(LANE, lambda position, entries: None)
    writer.admit()
    await writer.append(b"entry")
    await writer.close()
    return [bytes(chunk.body) async for chunk in log.read(LANE, 0, None)]


def test_p1_a_record_that_is_missing_is_never_skipped(kafka: KafkaConfig) -> None:
    """P1: records are numbered, and whoever reads past a hole says so."""

    async def main() -> None:
        cluster_id = secrets.token_hex(16)
        log = log_of(kafka, cluster_id)
        writer = await log.open_writer(LANE, lambda position, entries: None)
        writer.admit()
        await writer.append(b"first")
        await writer.close()
        brokers = Brokers(kafka)
        topic = f"metasrv-{cluster_id}-{str(LANE).replace('/', '-')}"
        other = await brokers.writer(topic)
        await other.send_and_wait(topic, encode_object(ObjectKind.DATA, LANE, 3, bytes(16), [b"third"]), partition=0)
        await stop(other)
        with pytest.raises(Trimmed, match="record 2 of lane"):
            _ = [chunk async for chunk in log.read(LANE, 0, None)]

    run_with_client(main())


if __name__ == "__main__":
    configure_logs("zombie")
    # Where its topic is gone, no broker may ever tell it of the fence. Where it is only sealed, one must.
    with contextlib.suppress(StoreUnavailable) if sys.argv[3] == "deleted" else contextlib.nullcontext():
        asyncio.run(
            write_until_out(
                log_of(msgspec.json.decode(sys.argv[1], type=KafkaConfig), sys.argv[2]),
                lambda position, entry: print(position, entry.decode(), flush=True),
            )
        )

"""An administrator of Kafka changes the topic of a lane. `make test-services` runs it."""

import asyncio
import secrets
from pathlib import Path

import pytest
from aiokafka.admin import NewPartitions
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

from groundwork.core.errors import Trimmed
from groundwork.lanes.kafka import writer as writing
from groundwork.lanes.kafka.log import KafkaLog
from groundwork.lanes.kafka.topics import settings_of
from groundwork.runtime.config import KafkaConfig
from tests.contracts.test_kafka_lanes import LANE, log_of
from tests.integration.metasrv.world import eventually
from tests.services import ASKED_FOR
from tests.services.kafka import kafka_broker, kafka_brokers, run_with_client

pytestmark = pytest.mark.skipif("kafka" not in ASKED_FOR, reason="make test-services runs this, with Kafka")


async def _set(log: KafkaLog, config: KafkaConfig, other: dict[str, str]) -> None:
    async with log._brokers.admin() as admin:
        topic = ConfigResource(ConfigResourceType.TOPIC, log._topics.name(LANE), settings_of(config) | other)
        await admin.alter_configs([topic])


def test_p1_a_replay_that_begins_where_kafka_has_compacted_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: the first offset stays as it was, and the first record that is left follows no other."""
    monkeypatch.setattr(writing, "COMMIT_MS", 50.0)

    async def main(config: KafkaConfig) -> None:
        log = log_of(config, secrets.token_hex(16))
        writer = await log.open_writer(LANE, lambda *_: None)
        writer.admit()
        first = last = await writer.append(b"row")
        for segments in ({"segment.ms": "1"}, {}):  # the last one is never compacted
            await _set(log, config, segments)
            for _ in range(10):
                await asyncio.sleep(0.1)
                last = await writer.append(b"row")
        await writer.close()
        await _set(log, config, {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"})

        async def is_told() -> bool:
            try:
                assert first in [chunk.position async for chunk in log.read(LANE, first, last + 1)], "it was skipped"
            except Trimmed as error:
                return first in (error.gone or ())  # else Kafka compacted it while it was read
            return False

        await eventually(is_told, 60)

    with kafka_broker(tmp_path, more="log.cleaner.backoff.ms=100") as address:
        run_with_client(main(KafkaConfig((address,), replication_factor=1, min_insync_replicas=1)))


async def _add_partitions(log: KafkaLog) -> None:
    async with log._brokers.admin() as admin:

        async def are_there() -> bool:
            return len((await admin.describe_topics([log._topics.name(LANE)]))[0]["partitions"]) == 3

        await admin.create_partitions({log._topics.name(LANE): NewPartitions(3)})
        await eventually(are_there)


@pytest.mark.timeout(400)  # three brokers on two busy processors
def test_a_lane_whose_topic_got_more_partitions_is_sealed(tmp_path: Path) -> None:
    """Brokers list them in any order. The leader of another one was asked, and the failover never ended."""

    async def main(config: KafkaConfig) -> None:
        for cluster_id in (secrets.token_hex(16) for _ in range(3)):
            log = log_of(config, cluster_id)
            writer = await log.open_writer(LANE, lambda *_: None)
            writer.admit()
            position = await writer.append(b"row")
            await writer.close()
            await _add_partitions(log)
            assert await log_of(config, cluster_id).seal(LANE) == position + 1

    with kafka_brokers(tmp_path) as brokers:
        run_with_client(main(KafkaConfig(tuple(brokers))))

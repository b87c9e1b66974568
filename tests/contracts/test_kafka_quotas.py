"""Brokers that limit how fast a client reads. `make test-services` runs it."""

import secrets
import subprocess
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from groundwork.core.ids import Lane
from groundwork.lanes.kafka.log import KafkaLog
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import KafkaConfig
from tests.services import ASKED_FOR
from tests.services.kafka import kafka_broker, run_with_client
from tests.services.kafka_settings import kafka_java
from tests.services.provision import program

pytestmark = pytest.mark.skipif("kafka" not in ASKED_FOR, reason="make test-services runs this, with kafka")
RATE = 200_000  # bytes a second, of which a broker gives ten seconds at once


async def _replay(address: str, sizes: list[int]) -> int:
    config, lane = KafkaConfig((address,), replication_factor=1, min_insync_replicas=1), Lane("dn-1", 1, 0)
    log = KafkaLog(config, secrets.token_hex(16), SystemClock())
    writer = await log.open_writer(lane, lambda position, entries: None)
    writer.admit()
    for size in sizes:
        await writer.append(bytes(size))
    await writer.close()
    return sum([len(chunk.body) async for chunk in log.read(lane, 0, None)])


@pytest.mark.timeout(200)
@pytest.mark.heavy
def test_a_replay_waits_for_a_quota_and_names_it(tmp_path: Path) -> None:
    """The broker then answers a read without any topic in it."""

    async def main(address: str) -> None:
        with capture_logs() as said:
            assert await _replay(address, [RATE] * 12) == 12 * RATE
        assert "kafka_throttles" in {line["event"] for line in said}

    with kafka_broker(tmp_path) as address:
        tool = (*kafka_java(program("kafka")), "kafka.admin.ConfigCommand", "--bootstrap-server", address, "--alter")
        quota = ("--client-defaults", "--add-config", f"consumer_byte_rate={RATE}")
        subprocess.run([*tool, *quota], check=True, capture_output=True)
        run_with_client(main(address))

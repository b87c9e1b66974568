"""A password that is changed while a lane is written. `make test-services` runs it."""

import asyncio
import secrets
import subprocess
from pathlib import Path

import pytest

from groundwork.core.errors import StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.lanes.kafka.log import KafkaLog
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import KafkaConfig
from tests.authority import Authority
from tests.ports import free_ports
from tests.services import ASKED_FOR
from tests.services.kafka import PASSWORD, USER, kafka_broker, run_with_client
from tests.services.kafka_settings import kafka_java
from tests.services.provision import program

pytestmark = pytest.mark.skipif("kafka" not in ASKED_FOR, reason="make test-services runs this, with kafka")
LOGIN_MS = 2_000  # then the broker asks for the password again


def _change_password(folder: Path) -> None:
    address = (folder / "server.properties").read_text().partition("PLAINTEXT://")[2].partition(",")[0]
    tool = (*kafka_java(program("kafka")), "kafka.admin.ConfigCommand", "--bootstrap-server", address)
    change = ("--alter", "--user", USER, "--add-config", "SCRAM-SHA-512=[password=another]")
    subprocess.run([*tool, *change], check=True, capture_output=True)


async def _writes_until_it_is_told(config: KafkaConfig, folder: Path) -> None:
    log = KafkaLog(config, secrets.token_hex(16), SystemClock())
    writer = await log.open_writer(Lane("dn-1", 1, 0), lambda position, entries: None)
    writer.admit()
    await asyncio.to_thread(_change_password, folder)
    await asyncio.sleep(2 * LOGIN_MS / 1000)
    try:
        with pytest.raises(StoreUnavailable, match="Authentication"):
            await writer.append(b"entry")
    finally:
        await writer.close()


@pytest.mark.timeout(200)
@pytest.mark.heavy
def test_a_write_that_waits_for_a_changed_password_says_so(tmp_path: Path) -> None:
    """Else the operator looks for a slow broker."""
    own, port = Authority(tmp_path).issue("broker"), free_ports(1)[0]
    with kafka_broker(tmp_path, own, port, f"connections.max.reauth.ms={LOGIN_MS}"):
        config = KafkaConfig(
            (f"127.0.0.1:{port}",), replication_factor=1, min_insync_replicas=1, security_protocol="SASL_SSL",
            ssl_ca_location=own.authority, sasl_mechanism="SCRAM-SHA-512", sasl_username=USER, sasl_password=PASSWORD,
        )  # fmt: skip
        run_with_client(_writes_until_it_is_told(config, tmp_path))

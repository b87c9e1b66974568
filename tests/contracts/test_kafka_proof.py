"""The proof of the night, where the log is in Kafka."""

import os
from pathlib import Path

import pytest

from tests.integration.cluster.metactl_runner import in_process, metactl
from tests.integration.cluster.test_dev_cluster import ask_json, frontend_of, http
from tests.services import ASKED_FOR
from tests.services.kafka import kafka_broker

pytestmark = pytest.mark.skipif("kafka" not in ASKED_FOR, reason="make test-services runs this")


@pytest.mark.timeout(300)
@pytest.mark.heavy
def test_a_log_that_it_cannot_read_fails_no_proof(tmp_path: Path) -> None:
    """Its alert would never end."""
    (tmp_path / "broker").mkdir()
    with kafka_broker(tmp_path / "broker") as broker:
        options = ("--dir=here", "--log=kafka", f"--log-brokers={broker}", f"--pid={os.getpid()}")
        done = metactl(tmp_path, "dev", "up", "--detach", *options)
        assert done.returncode == 0, done.stderr
        try:
            http(frontend_of(tmp_path), "/write", "cpu v=1 1")
            ask_json(tmp_path, "backup", "create", "kept")
            http(frontend_of(tmp_path), "/write", "cpu v=2 2")
            assert in_process(tmp_path, "proof", "kept", "--all", "--config=gone.toml").returncode == 2
            proven = in_process(tmp_path, "proof", "kept", "--all")
            assert (proven.returncode, "is not tried" in proven.stderr) == (0, True), proven.stderr
            assert "the loss of each site" not in in_process(tmp_path, "doctor").stdout
            assert in_process(tmp_path, "proof", "kept", "--sites").returncode == 1
        finally:
            metactl(tmp_path, "dev", "down", "--dir=here")

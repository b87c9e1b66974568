"""`metactl standalone --log kafka`: rows are in Kafka before they are acknowledged, and none on the local disk."""

import os
import shutil
import signal
from pathlib import Path

import pytest

from groundwork.runtime.config import KafkaConfig, ObjectStoreConfig
from metactl.drill.waiting import until
from tests.contracts.elsewhere import goes_on_elsewhere
from tests.integration.cluster.metactl_runner import in_process
from tests.integration.cluster.standalones import prepared
from tests.integration.cluster.test_standalone import hosts, http
from tests.services import ASKED_FOR

pytestmark = pytest.mark.skipif("kafka" not in ASKED_FOR, reason="make test-services runs this")


@pytest.mark.timeout(300)
def test_it_goes_on_elsewhere(tmp_path: Path, kafka: KafkaConfig) -> None:
    """P1: the log is in Kafka, and the files are on a shared disk."""
    goes_on_elsewhere(tmp_path, ObjectStoreConfig(directory=str(tmp_path / "shared")), kafka)
    assert not list((tmp_path / "shared").glob("lanes/*")), "the log is beside the objects"


@pytest.mark.timeout(300)
def test_p1_it_serves_after_its_disk_was_set_back(tmp_path: Path, kafka: KafkaConfig) -> None:
    """P1: Kafka has a write with a column that the older disk does not know. That kept the table closed."""
    data, context = tmp_path / "data", tmp_path / "context.json"
    address, start = prepared(data, kafka=kafka)
    with start() as process:
        until("it listens", lambda: context.exists() or process.poll() is not None)
        http(address, "/v1/influxdb/write?db=public", "cpu,host=a v=1")
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        older = shutil.copytree(data, tmp_path / "older")
        process.send_signal(signal.SIGCONT)
        http(address, "/v1/influxdb/write?db=public", "cpu,host=b v=2,lost=3")
        process.kill()
    data.rename(tmp_path / "newer")
    older.rename(data)
    context.unlink()
    with start() as process:
        until("it listens", lambda: context.exists() or process.poll() is not None)
        http(address, "/v1/influxdb/write?db=public", "cpu,host=c v=4")
        assert hosts(address) == ["a", "c"]


def test_a_log_stays_where_it_is(tmp_path: Path) -> None:
    """A standalone that has its log beside the objects says so."""
    prepared(tmp_path / "data")
    done = in_process(tmp_path, "standalone", "--data", "data", "--log", "kafka")
    assert (done.returncode, "--log: data has its settings already" in done.stderr) == (2, True), done.stderr

"""A host with many processors: threads for each must use up neither what a query may hold, nor the limit of tasks."""

from pathlib import Path

import pytest

from metactl.drill.sql import run_sql
from metactl.drill.waiting import until
from tests.disasters import processes
from tests.integration.cluster.metactl_runner import METACTL, environment
from tests.integration.cluster.standalones import prepared
from tests.integration.cluster.test_standalone import hosts, http
from tests.programs import running


def children(pid: int) -> list[int]:
    """Those of all its threads."""
    return [int(one) for path in Path(f"/proc/{pid}/task").glob("*/children") for one in path.read_text().split()]


@pytest.mark.long
def test_an_engine_is_used_again_on_a_host_with_many_processors(tmp_path: Path) -> None:
    """The variable has the same effect on the engine as so many processors."""
    data = tmp_path / "data"
    address, _ = prepared(data)
    settings = [f"{key}={value}" for key, value in {**environment(tmp_path), "TOKIO_WORKER_THREADS": "512"}.items()]
    with running("/usr/bin/env", "-i", *settings, str(METACTL), "standalone", "--data", str(data)) as process:
        until("it listens", (tmp_path / "context.json").exists)
        http(address, "/v1/influxdb/write?db=public", "cpu,host=a v=1")
        engines = []
        for _ in range(2):
            assert hosts(address) == ["a"]
            engines.append([engine for template in children(process.pid) for engine in children(template)])
        assert engines[0] == engines[1] != []


@pytest.mark.long
def test_threads_are_fewer_than_a_small_container_allows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Libraries began threads for each processor. Under a limit a datanode crashed, or had none for its work."""
    monkeypatch.setenv("LD_PRELOAD", processes.built(Path(processes.__file__).with_name("processors.c"), tmp_path))
    for inherited in ("OPENBLAS_NUM_THREADS", "TOKIO_WORKER_THREADS"):
        monkeypatch.delenv(inherited, raising=False)
    address, started = prepared(tmp_path / "data")
    with started() as process:
        until("it listens", (tmp_path / "context.json").exists)
        http(address, "/v1/influxdb/write?db=public", "cpu,host=a v=1")
        assert run_sql(address, "SELECT host, max(v + 1) FROM cpu WHERE v * v > 0 GROUP BY host") == [["a", 2.0]]
        threads = [path.read_text() for path in Path(f"/proc/{process.pid}/task").glob("*/comm")]
        assert any(name.startswith("tokio") for name in threads), "the datanode has computed nothing"
        assert len(threads) < 64

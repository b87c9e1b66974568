"""A host with many processors: the stacks of their threads must not use up what a query may hold."""

from pathlib import Path

import pytest

from metactl.drill.waiting import until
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

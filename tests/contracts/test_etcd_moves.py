"""A cluster's metadata move into etcd and back, on real processes with writers. `make test-services` runs it."""

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
import pytest

from groundwork.core.errors import BadInput
from groundwork.etcd.client import Client, delete
from groundwork.owned.log import BEGUN
from groundwork.runtime.config import EtcdConfig
from metactl.drill.waiting import until
from metasrv.moving_in import move_in
from tests.contracts.loaded import Loaded, loaded
from tests.integration.cluster.metactl_runner import in_process
from tests.integration.metasrv.test_moving_in import configured, export
from tests.services import ASKED_FOR
from tests.services.etcd import etcd_server

pytestmark = [
    pytest.mark.skipif("etcd" not in ASKED_FOR, reason="make test-services runs this, with etcd"),
    pytest.mark.timeout(400),  # metasrv starts eight times, and processors may be busy
]


class Moving:
    """A cluster whose metadata move."""

    def __init__(self, running: Loaded) -> None:
        self._running, self._cluster = running, running.cluster
        self._replicas = [member.name for member in running.cluster.layout.of("metasrv")]
        self._generation, self._home = 1, dict[str, Any]()

    def bring_in(self, name: str) -> str:
        """`metactl meta import` on the host of a replica: what it refuses, or ""."""
        file = self._cluster.layout.config_path(name)
        return in_process(self._cluster.layout.folder, "meta", "import", "--config", str(file), "--yes").stderr

    def move(self, home: Mapping[str, Any]) -> None:
        """As docs/etcd.md says; then every region takes writes again."""
        layout = self._cluster.layout
        cluster = ("--metasrv", ",".join(layout.metasrv_addresses), "--cluster-id", layout.cluster_id)
        done = in_process(layout.folder, *cluster, "meta", "export", "--yes")
        assert done.returncode == 0, done.stderr
        for name in self._replicas:
            self._running.configure(name, {"generation": self._generation + 1, **home})
        assert "locked by a live process" in self.bring_in(self._replicas[0])
        self._cluster.kill(self._replicas)
        for name in self._replicas[: 1 if home else None]:
            assert self.bring_in(name) == ""
        assert "already: start metasrv" in self.bring_in(self._replicas[0])
        self._start(self._replicas)
        self._former(self._replicas[0], home)
        self._generation, self._home = self._generation + 1, dict(home)

    def _start(self, names: list[str]) -> None:
        for name in names:
            self._cluster.spawn(name)
        self._cluster.wait_ready()
        self._running.takes_writes()

    def _former(self, name: str, home: Mapping[str, Any]) -> None:
        """Somebody starts a replica as it was before the move: it is told that this is over."""
        self._cluster.kill([name])
        self._running.configure(name, {"generation": self._generation, **self._home})
        self._cluster.spawn(name)
        until("it ends", lambda: not self._cluster.running(name), self._running.load.check)
        assert f"{self._generation + 1} has begun" in self._cluster.tail(name)
        self._running.configure(name, {"generation": self._generation + 1, **home})
        self._start([name])


def test_p1_metadata_move_into_etcd_and_back(tmp_path: Path) -> None:
    """P1, P2: what was acknowledged before, between and after is there, with the last value that it had."""
    with etcd_server(tmp_path) as address, loaded(tmp_path) as running:
        moving = Moving(running)
        moving.move({"state": "etcd", "etcd": msgspec.structs.asdict(EtcdConfig((address,)))})
        moving.move({})


async def test_p1_what_etcd_lost_does_not_come_back_from_the_export(tmp_path: Path) -> None:
    """It would be without all that came later, and its tokens would be those of living datanodes."""
    with etcd_server(tmp_path) as address:
        config = configured(tmp_path, "metasrv-1", 2, EtcdConfig((address,)))
        await asyncio.to_thread(export, tmp_path)
        await asyncio.to_thread(move_in, config)
        (tmp_path / "objects" / BEGUN / f"{3:020d}" / "etcd").unlink()  # as where it is killed before its last step
        with pytest.raises(BadInput, match="has metadata of this cluster and generation already"):
            await asyncio.to_thread(move_in, config)
        async with Client(EtcdConfig((address,)), address) as etcd:
            await etcd.do(delete("metasrv/", "metasrv0"))
        with pytest.raises(BadInput, match="lost them with what came later"):
            await asyncio.to_thread(move_in, config)

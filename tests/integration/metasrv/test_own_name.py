"""A machine was cloned, so two processes have the name of one replica."""

import asyncio
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from groundwork.runtime.config import ObjectStoreConfig
from metasrv.config import MetasrvConfig
from tests.integration.metasrv.world import embedded, replica, trio
from tests.ports import free_ports


def _elsewhere(original: MetasrvConfig, folder: Path) -> MetasrvConfig:
    listen, http = (f"127.0.0.1:{port}" for port in free_ports(2))
    return replace(original, data_dir=str(folder), listen=listen, http_listen=http)


@pytest.mark.slow
async def test_the_clone_ends_and_the_original_goes_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each cut the streams of the other, ten times a second and for ever, and the doctor found nothing."""
    monkeypatch.setattr("metasrv.api.status.LEARN_MS", 100)
    monkeypatch.setattr("metasrv.api.status.START_S", 0)  # as for one that was cloned with its memory
    async with trio(tmp_path) as (services, _):
        shutil.copytree(services[0].config.data_dir, tmp_path / "clone")
        config = _elsewhere(services[0].config, tmp_path / "clone")
        async with replica(config, embedded(config)) as clone:
            with pytest.raises(BadInput, match="another process answers as metasrv-1"):
                async with asyncio.timeout(15):
                    await clone.failed()
        assert not any(task.done() for service in services for task in service._tasks)


@pytest.mark.slow
async def test_the_clone_does_not_start_again(tmp_path: Path) -> None:
    """systemd started it after a second, and each time it cut the streams of the original for five more."""
    async with trio(tmp_path) as (services, _):
        shutil.copytree(services[0].config.data_dir, tmp_path / "clone")
        config = _elsewhere(services[0].config, tmp_path / "clone")
        with pytest.raises(BadInput, match="another process answers as metasrv-1"):
            async with replica(config, embedded(config)):
                pass


@pytest.mark.slow
async def test_a_generation_that_was_given_up_ends_nobody(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Lost sites came back after `begin-again`. The new replica was taken for a clone of the old one."""
    monkeypatch.setattr("metasrv.api.status.LEARN_MS", 100)
    async with trio(tmp_path) as (services, _):
        config = _elsewhere(services[1].config, tmp_path / "new")
        config = replace(
            config, generation=2, peers={**config.peers, config.node_id: config.listen},
            object_store=ObjectStoreConfig(directory=str(tmp_path / "new-objects")),
        )  # fmt: skip
        async with replica(config, embedded(config)) as new:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(2):
                    await new.failed()

"""A machine was cloned, so two processes have the name of one replica."""

import asyncio
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from tests.integration.metasrv.world import embedded, replica, trio
from tests.ports import free_ports


@pytest.mark.slow
async def test_the_clone_ends_and_the_original_goes_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each cut the streams of the other, ten times a second and for ever, and the doctor found nothing."""
    monkeypatch.setattr("metasrv.api.status.LEARN_MS", 100)
    async with trio(tmp_path) as (services, _):
        original, (listen, http) = services[0].config, (f"127.0.0.1:{port}" for port in free_ports(2))
        shutil.copytree(original.data_dir, tmp_path / "clone")
        config = replace(original, data_dir=str(tmp_path / "clone"), listen=listen, http_listen=http)
        async with replica(config, embedded(config)) as clone:
            with pytest.raises(BadInput, match="another process answers as metasrv-1"):
                async with asyncio.timeout(15):
                    await clone.failed()
        assert not any(task.done() for service in services for task in service._tasks)

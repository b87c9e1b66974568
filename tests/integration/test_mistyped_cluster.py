"""One of three starts for the first time, with a mistyped `cluster_id`, and both others run."""

import asyncio
import shutil
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from groundwork.core.errors import ForeignCluster
from metactl.local.layout import to_toml
from metasrv.main import Replica
from sitestore.config import SitestoreConfig
from tests.integration.metasrv.world import configs, embedded, replica
from tests.integration.raft.cluster import until
from tests.programs import running
from tests.stores import Stores

pytestmark = pytest.mark.slow
MISTYPED = "f" * 32


def _files(folder: str) -> list[str]:
    return [path.name for path in Path(folder).rglob("*") if path.is_file()]


def _command(config: SitestoreConfig, file: Path) -> list[str]:
    needed = ("cluster_id", "node_id", "data_dir", "listen", "http_listen", "peers")
    file.write_text(to_toml({name: msgspec.to_builtins(config)[name] for name in needed}))
    return [sys.executable, "-m", "sitestore.main", "--config", str(file)]


async def test_a_store_ends_and_joins_once_the_id_is_corrected(tmp_path: Path) -> None:
    """It ran for ever, and its folder was refused after the correction. Alone it cannot know, and leaves a journal."""
    stores = Stores(tmp_path)
    config, file = stores.configs["store-3"], tmp_path / "sitestore.toml"
    journal = Path(config.data_dir) / "raft" / "journal"
    with running(*_command(replace(config, cluster_id="e" * 32), file)):
        await until(journal.exists, "it has begun alone")
    async with AsyncExitStack() as stack:
        stack.push_async_callback(stores.stop)
        starting = asyncio.create_task(stores.start("store-1", "store-2"))
        stack.callback(starting.cancel)
        with running(*_command(replace(config, cluster_id=MISTYPED), file)) as process:
            _, said = await asyncio.to_thread(process.communicate, timeout=60)
        [line] = (line for line in said.splitlines() if not line.startswith("{"))
        assert line.startswith(f"error: cluster_id: both others in `peers` are of cluster {config.cluster_id}")
        assert (process.returncode, _files(config.data_dir)) == (2, ["lock"])
        with running(*_command(config, file)):
            await starting


async def test_a_replica_ends_and_joins_once_the_id_is_corrected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The object store of a new cluster does not say yet whose it is. A replica that has taken part never ends so."""
    monkeypatch.setattr("metasrv.api.status.LEARN_MS", 50)
    *others, config = configs(tmp_path, 3)
    async with AsyncExitStack() as stack:
        for one in others:
            await stack.enter_async_context(replica(one, embedded(one)))
        with pytest.raises(ForeignCluster, match=f'both others in `peers` answer "this is cluster {config.cluster_id}'):
            async with asyncio.timeout(30):
                await Replica(replace(config, cluster_id=MISTYPED)).run()
        assert _files(config.data_dir) == ["lock"]
        running_on = asyncio.create_task((corrected := Replica(config)).run())
        await until(lambda: not corrected.waits_for(), "it is ready")
        corrected.stop()
        await running_on
    shutil.rmtree(config.object_store.directory)
    async with AsyncExitStack() as stack:
        for one in others:
            stranger = replace(one, cluster_id=MISTYPED, data_dir=f"{one.data_dir}-new")
            await stack.enter_async_context(replica(stranger, embedded(stranger)))
        member = await stack.enter_async_context(replica(config, embedded(config)))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1):
                await member.failed()

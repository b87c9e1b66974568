"""Root has a standalone grow whose service was taken over. That has put links into its folder, to what is root's."""

import asyncio
import os
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest
from msgspec.structs import replace
from rich.console import Console

from groundwork.core.errors import BadInput
from groundwork.runtime.accounts import Owner, as_owner_of
from groundwork.runtime.disk import Disk
from groundwork.runtime.workers import ThreadWorkers
from metactl.local.growing import grow, may_grow, settings_of
from metactl.local.moving import name_store
from metactl.local.standalone import start
from metasrv.api.folder import DataFolder
from sitestore.core.body import LOGGED_BYTES
from sitestore.linking import Linking
from tests.integration.cluster.standalones import prepared
from tests.integration.raft.cluster import until
from tests.stores import Stores

SERVICE, STORE = 61_001, 61_002
SECRET = b"only root may read this"


def give(folder: Path, account: int) -> None:
    """With all that is in it."""
    for path in (folder, *folder.rglob("*")):
        os.chown(path, account, account, follow_symlinks=False)


@pytest.fixture
def host() -> Iterator[Path]:
    """A folder that all may enter. The standalone is in `data`, and `etc/secret` is of root and its group."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        prepared(folder / "data")
        (folder / "data/metasrv").mkdir()
        try:
            give(folder / "data", SERVICE)
        except OSError:
            pytest.skip("only root can give files to another account")
        (folder / "etc").mkdir()
        (folder / "etc/secret").write_bytes(SECRET)
        (folder / "etc/secret").chmod(0o640)
        yield folder


@asynccontextmanager
async def stores_for(host: Path) -> AsyncIterator[Stores]:
    """Those of the cluster that the standalone becomes. The folder of the first is of an account of its own."""
    stores, cluster_id = Stores(host / "sites"), settings_of(host / "data").cluster_id
    stores.configs = {name: replace(config, cluster_id=cluster_id) for name, config in stores.configs.items()}
    await stores.start()
    give(host / "sites/store-1", STORE)
    try:
        yield stores
    finally:
        await stores.hang_up()
        await stores.stop()


class Said(Exception):
    """It waits for something, or has copied all."""


def end(said: str = "") -> None:
    raise Said(said)


@pytest.mark.long
async def test_root_gives_the_cluster_only_what_the_service_may_read(host: Path) -> None:
    """A small file would be copied into the stores, and a large one be made readable for everybody."""
    secret, objects = host / "etc/secret", host / "data/objects"
    (objects / "link").symlink_to(secret)
    async with stores_for(host) as stores:
        with pytest.raises(Said, match="get link: Permission denied"):
            await asyncio.to_thread(grow, host / "data", stores.configs["store-1"], end, end)
        secret.write_bytes(bytes(LOGGED_BYTES + 1))
        with pytest.raises(BadInput, match="link may not be linked"):
            await asyncio.to_thread(grow, host / "data", stores.configs["store-1"], end, end)
        assert secret.stat().st_mode & 0o777 == 0o640
        assert "link" not in await stores.client().list("")


@pytest.mark.long
async def test_root_links_only_the_files_of_the_service_and_only_into_the_store(host: Path) -> None:
    """Another file is copied, and keeps its mode. The store may have been taken over as well."""
    own, program, large = host / "data/own", host / "etc/program", host / "sites/store-1/bodies/large"
    for file in (own, program):
        file.write_bytes(bytes(LOGGED_BYTES + 1))
        file.chmod(0o755)
    give(own, SERVICE)
    async with stores_for(host) as stores:
        with closing(ThreadWorkers("files", 1)) as workers:
            linking = Linking(stores.configs["store-1"], workers, Owner(host / "data"))
            for file in (own, program):
                await linking.create(file.name, file)
                assert await stores.client().get(file.name) == file.read_bytes()
            assert (own.stat().st_nlink, program.stat().st_nlink, program.stat().st_mode & 0o777) == (2, 1, 0o755)
            sites = stores.running.values()  # else the store itself, which is root here, would mend its folder
            await until(lambda: all((s.status().objects, s.status().lacking) == (2, 0) for s in sites), "copies")
            large.rename(large.with_name("aside"))
            large.symlink_to(host / "etc")
            with pytest.raises(BadInput, match="may not be linked"):
                await linking.create("again", own)
            await linking.close()
    assert sorted(path.name for path in (host / "etc").iterdir()) == ["program", "secret"]


def test_root_deletes_nothing_elsewhere(host: Path) -> None:
    """Who opens a store in a directory deletes the old files in its folder for temporary ones."""
    os.utime(host / "etc/secret", (0, 0))
    (host / "data/objects/.tmp").rmdir()
    (host / "data/objects/.tmp").symlink_to(host / "etc")
    with pytest.raises(BadInput, match="Permission denied"):
        may_grow(host / "data")
    assert (host / "etc/secret").exists()


def test_root_copies_nothing_into_the_settings(host: Path) -> None:
    """They are written anew, from what their name leads to."""
    objects, file = may_grow(host / "data").object_store, host / "data/frontend.toml"
    file.unlink()
    file.symlink_to(host / "etc/secret")
    with pytest.raises(BadInput, match="Permission denied"):
        name_store([file], objects)
    assert file.is_symlink()


def test_a_lock_is_not_made_through_a_link(tmp_path: Path) -> None:
    """Root would make a file of any name, such as the one that keeps everybody from logging in."""
    (tmp_path / "lock").symlink_to(tmp_path / "nologin")
    with pytest.raises(OSError, match="symbolic links"):
        Disk().lock(tmp_path / "lock")
    assert not (tmp_path / "nologin").exists()


def test_root_does_not_serve_from_the_folder_of_a_service(host: Path) -> None:
    """One start by hand left files of root, and the service could not open its regions any more."""
    folder = DataFolder(host / "data/metasrv", "cluster", "metasrv-1")
    with as_owner_of(folder.path):
        folder.open()
    folder.close()
    with pytest.raises(BadInput, match=f"behind `sudo -u '#{SERVICE}'`"):
        folder.open()
    with pytest.raises(BadInput, match=f"behind `sudo -u '#{SERVICE}'`"):
        start(host / "data", None, None, None, None, Console(), yes=True)
    assert {path.stat().st_uid for path in (host / "data").rglob("*")} == {SERVICE}

"""Two stores with one name: somebody copied all files of site 1 to a second host, or cloned the machine."""

import asyncio
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from sitestore import api, own_name
from sitestore.environment import of_this_machine
from sitestore.service import Service
from tests.ports import free_ports
from tests.stores import Stores


@pytest.mark.long
async def test_a_clone_of_a_store_ends_and_says_why(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: it would vote for site 1, too. The one that is where `peers` says goes on, whichever came first."""
    monkeypatch.setattr(own_name, "ANSWER_S", 30.0)  # this machine may be busy
    stores = Stores(tmp_path)
    await stores.start()
    await stores.stop("store-1")
    shutil.copytree(tmp_path / "store-1", tmp_path / "clone")
    config, ports = stores.configs["store-1"], free_ports(2)
    cloned = replace(
        config, data_dir=str(tmp_path / "clone"), listen=f"127.0.0.1:{ports[0]}", http_listen=f"127.0.0.1:{ports[1]}",
        advertise=config.listen,
    )  # fmt: skip
    clone = Service(cloned, False, of_this_machine())
    await clone.start()
    await stores.start("store-1")
    with pytest.raises(BadInput, match=f"^node_id: another process answers as store-1 at {config.listen}, where"):
        async with asyncio.timeout(30):
            await clone.failed()
    await clone.stop()
    again = Service(cloned, False, of_this_machine())
    with pytest.raises(BadInput, match="Two stores with one name would push each other out, so this one ends"):
        await again.start()
    await again.stop()
    await stores.client("store-1").create("k", b"x")
    assert not any(store.waits_for() for store in stores.running.values())
    await stores.stop()


@pytest.mark.slow
async def test_a_clone_with_its_own_address_in_peers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: the other sites know where the store of that name is. It ends before it has touched its log."""
    monkeypatch.setattr(own_name, "ANSWER_S", 30.0)  # this machine may be busy
    monkeypatch.setattr(api, "LOOK_S", 30.0)
    stores = Stores(tmp_path)
    await stores.start()
    config = stores.configs["store-1"]
    listen, http_listen = (f"127.0.0.1:{port}" for port in free_ports(2))
    peers = {**config.peers, "store-1": listen}
    cloned = replace(config, data_dir=str(tmp_path / "clone"), listen=listen, http_listen=http_listen, peers=peers)
    clone = Service(cloned, False, of_this_machine())
    try:
        with pytest.raises(BadInput, match=r"^node_id: another process answers as store-1 where the other sites look"):
            await clone.start()
        assert not (tmp_path / "clone" / "raft").exists()
    finally:
        await clone.stop()
        await stores.stop()

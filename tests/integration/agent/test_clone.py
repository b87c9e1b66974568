"""A machine was cloned, so two datanodes have one name, one folder and one address."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from datanode_agent.agent.folder import DataFolder
from datanode_agent.callers import Callers
from datanode_agent.config import load
from datanode_agent.own_address import check_no_clone
from groundwork.core.errors import BadInput
from groundwork.protos.datanode.v1.datanode_pb2_grpc import DatanodeServicer, add_DatanodeServicer_to_server
from groundwork.runtime.rpc import aio_server, listen
from tests.authority import Authority
from tests.integration.agent.cluster import cluster
from tests.integration.agent.harness import write_config
from tests.ports import free_ports


@pytest.mark.slow
async def test_the_clone_ends_and_the_original_notices_nothing(tmp_path: Path) -> None:
    """The two replaced each other for ever. Nor may the service manager of the clone release the original."""
    async with cluster(tmp_path) as one:
        await (original := one.start_datanode(path := one.configure("dn-1"))).ready()
        address = load(path).address
        shutil.copytree(tmp_path / "dn-1" / "data", tmp_path / "clone" / "data")
        clone = one.start_datanode(one.configure("dn-1", folder="clone", advertise=address))
        assert await clone.ended() == 2
        [line] = clone.log.read_text().splitlines()
        assert line.startswith(f"error: node_id: another process answers as dn-1 at {address}")
        assert not (tmp_path / "clone" / "data" / "incarnation.json").exists()
        assert "has registered again" not in original.log.read_text()
        await one.start_datanode(one.configure("dn-2", advertise=address)).ready()  # a stranger there ends nobody


@pytest.mark.parametrize("there", ["dn-1", "dn-2"])
async def test_under_tls_the_certificate_says_who_answers(
    tmp_path: Path, there: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No datanode may ask another one. A refusal of one with another name, or `--takeover`, ends nobody."""
    monkeypatch.setattr("datanode_agent.own_address.ANSWER_S", 30.0)  # this machine may be busy
    authority, address = Authority(tmp_path), f"127.0.0.1:{free_ports(1)[0]}"
    config = replace(load(write_config(tmp_path, ["127.0.0.1:1"], advertise=address)), tls=authority.issue("dn-1"))
    add_DatanodeServicer_to_server(DatanodeServicer(), server := aio_server([Callers(config.access)]))
    listen(server, address, authority.issue(there))
    await server.start()
    try:
        with closing(DataFolder(tmp_path / "data", config.cluster_id, "dn-1")) as folder:
            folder.open()
            await check_no_clone(config, folder, takeover=there == "dn-1")
            if there == "dn-1":
                with pytest.raises(BadInput, match="another process answers as dn-1"):
                    await check_no_clone(config, folder, takeover=False)
    finally:
        await server.stop(None)

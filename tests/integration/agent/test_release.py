"""A witnessed death: by the process beside the datanode, and by `datanode-agent release` as systemd runs it."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from datanode_agent.agent.folder import DataFolder
from datanode_agent.config import load
from datanode_agent.release import release
from metasrv.core.replicated.records import NodeStatus
from tests.integration.agent.harness import CLUSTER_ID, write_config
from tests.integration.agent.replica import replica

MODULES_MAX = 400  # 290 by now; the datanode has 690, and takes four times as long to load


def _died(folder: Path, incarnation: int) -> None:
    """What a process of this incarnation leaves behind."""
    left = DataFolder(folder / "data", CLUSTER_ID, "dn-1")
    left.open()
    left.registered(incarnation)
    left.close()


async def _release(folder: Path) -> set[str]:
    """Run the command; all modules that it loaded, from first to last."""
    command = ("-X", "importtime", "-m", "datanode_agent", "release", "--config", str(folder / "datanode.toml"))
    done = await asyncio.to_thread(
        subprocess.run, [sys.executable, *command], capture_output=True, text=True, check=True
    )
    assert done.stdout.startswith("released incarnation"), done.stdout
    return {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}


BESIDE = """
import os, signal, sys
from pathlib import Path
from datanode_agent.agent.folder import DataFolder
from datanode_agent.config import load
from datanode_agent.release import begin_witness

config = load(Path(sys.argv[1]))
folder = DataFolder(Path(config.data_dir), config.cluster_id, config.node_id)
begin_witness(config, folder)
folder.open()
print("begun", flush=True)
for line in sys.stdin:
    folder.registered(int(line)) if line.strip() else folder.released()
    print("done", flush=True)
"""


@pytest.mark.slow
async def test_p3_a_witness_releases_what_is_in_force_once_the_datanode_is_dead(tmp_path: Path) -> None:
    """P3: not before, not what was given back, and whatever is asked of the whole process group meanwhile."""
    async with replica() as one:
        write_config(tmp_path, [one.address])
        nodes, command = one.machine.state.nodes, [sys.executable, "-c", BESIDE, str(tmp_path / "datanode.toml")]

        async def dies(*told: str) -> str:
            """A datanode that keeps so much in its folder, one line after the other; what its witness says."""
            process = await asyncio.create_subprocess_exec(
                *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
            )
            assert process.stdin is not None and process.stdout is not None
            await process.stdout.readline()
            for line in told:
                process.stdin.write(f"{line}\n".encode())
                await process.stdout.readline()
            os.killpg(process.pid, signal.SIGINT)  # its witness must not die of it
            process.stdin.close()  # Python reads on where the signal came just before it began to
            return (await process.stdout.read()).decode()

        first, second = await one.register("dn-1"), await one.register("dn-1")
        assert await dies() == ""
        assert await dies(str(second), "") == ""
        assert "released" in await dies(str(first))
        assert nodes["dn-1"].status is NodeStatus.UP
        assert f"released incarnation {second}" in await dies(str(first), str(second))
        assert nodes["dn-1"].status is NodeStatus.RELEASED


@pytest.mark.slow
async def test_p3_a_release_loads_no_datanode_and_ends_no_successor(tmp_path: Path) -> None:
    """P3: it loads what one call needs; what it names is over, and a registration since then is not."""
    async with replica() as one:
        write_config(tmp_path, [one.address])
        nodes = one.machine.state.nodes
        _died(tmp_path, await one.register("dn-1"))
        successor = await one.register("dn-1")
        loaded = await _release(tmp_path)
        assert (nodes["dn-1"].incarnation, nodes["dn-1"].status) == (successor, NodeStatus.UP)
        _died(tmp_path, successor)
        await _release(tmp_path)
        assert nodes["dn-1"].status is NodeStatus.RELEASED
        assert "groundwork.protos.metasrv.v1.nodes_pb2" in loaded
        assert len(loaded) < MODULES_MAX, sorted(loaded)


@pytest.mark.parametrize("copied", ["folder", "machine"])
async def test_a_copy_does_not_release_its_original(
    tmp_path: Path, copied: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Systemd runs the command after each end of a clone, also where that could not listen, or was stopped."""
    async with replica() as one:
        config = load(write_config(tmp_path, [one.address]))
        _died(tmp_path, await one.register("dn-1"))
        if copied == "folder":
            shutil.copytree((tmp_path / "data").rename(tmp_path / "original"), tmp_path / "data")
        else:
            (other := tmp_path / "boot_id").write_text("of another machine\n")
            monkeypatch.setattr("datanode_agent.agent.folder.BOOT_ID", other)
        assert "has nothing to release" in await release(config)
        assert one.machine.state.nodes["dn-1"].status is NodeStatus.UP


def test_folders_on_two_disks_are_two_places() -> None:
    """The snapshot of a volume has the inodes of its original. So do the roots of these two file systems."""
    assert len({DataFolder(Path(root), CLUSTER_ID, "dn-1")._place() for root in ("/proc", "/sys")}) == 2


def test_a_folder_that_cannot_be_changed_does_not_spoil_a_stop(tmp_path: Path) -> None:
    """On a disk that had turned read-only, the datanode ended with a traceback, and its witness said that it died."""
    with closing(DataFolder(tmp_path, CLUSTER_ID, "dn-1")) as folder:
        folder.open()
        folder.registered(7)
        record = tmp_path / "incarnation.json"
        record.unlink()
        record.mkdir()  # so that not even root can unlink it
        folder.released()
        assert folder.in_force == 0

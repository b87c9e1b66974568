"""`metactl begin-again` on the host that is left: what it makes of its files, and what it refuses before that.

`tests/integration/cluster/test_begin_again.py` goes on from there with processes.
"""

import asyncio
import getpass
import io
import os
import resource
import shutil
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import click
import grpc
import msgspec
import pytest

from groundwork.core.errors import BadInput, StoreUnavailable
from groundwork.core.ids import first_token
from groundwork.objects import generations
from groundwork.objects.directory import DirectoryStore
from groundwork.owned.format import Kind, Record, encode
from groundwork.owned.log import FIRST
from groundwork.raft import RaftConfig, again
from groundwork.runtime.folder import LockedFolder
from groundwork.runtime.workers import ThreadWorkers
from metactl.local.layout import LocalTiming, plan_layout, ports_needed
from metasrv.again import take_generation
from metasrv.api.folder import DataFolder
from metasrv.config import load as load_metasrv
from metasrv.core import commands
from metasrv.core.machine import Machine
from metasrv.main import Replica, cli
from sitestore.again import LastStore
from sitestore.config import data_folder
from sitestore.config import load as load_store
from sitestore.core.commands import Create
from sitestore.core.names import Names
from sitestore.environment import of_this_machine
from sitestore.main import cli as store_cli
from sitestore.service import Service
from tests.integration.cluster.metactl_runner import in_process
from tests.ports import free_ports

CLUSTER = "a" * 32
BEGIN = ("begin-again", "new", "--config", "files")


def marker(generation: int, by: str) -> Create:
    """What the store says of a generation of metasrv."""
    said = generations.Marker(generations.FORMAT, generations.VERSION, CLUSTER, generation, by)
    return Create(generations.key_of(generation), msgspec.json.encode(said))


class Left:
    """The files of the third of three sites, whose processes have ended. It has a backup of generation `restored`."""

    def __init__(self, folder: Path, *markers: Create, restored: int = 1) -> None:
        self.layout = plan_layout(
            folder, free_ports(ports_needed(stores="sites")), LocalTiming(), CLUSTER, stores="sites"
        )
        self.layout.write()
        (folder / "files").mkdir()
        for kind, program in (("store", "sitestore"), ("metasrv", "metasrv")):
            self.layout.config_path(f"{kind}-3").rename(folder / "files" / f"{program}.toml")
        self.store = load_store(folder / "files/sitestore.toml")
        self.metasrv = load_metasrv(folder / "files/metasrv.toml")
        self.folders: dict[str, LockedFolder] = {
            "store-3": data_folder(self.store),
            "metasrv-3": DataFolder(Path(self.metasrv.data_dir), CLUSTER, "metasrv-3"),
        }
        names, machine = Names(), Machine()
        for revision, one in enumerate((marker(1, ""), *markers), start=2):
            names.apply(revision, one)
        machine.apply(2, commands.encode(commands.Bootstrap(cluster_id=CLUSTER, generation=1)))
        machine.apply(3, commands.encode(commands.ReserveTable(newest_token=first_token(restored))))
        for config, state in ((self.store, names.snapshot()), (self.metasrv, machine.snapshot())):
            raft = RaftConfig(CLUSTER, config.node_id, dict(config.peers), Path(config.data_dir) / "raft")
            again.begin_with(raft, 9, state)

    @contextmanager
    def running(self, name: str) -> Iterator[None]:
        """As far as others notice: it has locked its folder here, or it answers elsewhere."""
        with ExitStack() as ends:
            if folder := self.folders.get(name):
                folder.open()
                ends.callback(folder.close)
            else:
                server = grpc.server(ends.enter_context(ThreadPoolExecutor(1)))
                assert server.add_insecure_port(self.layout.member(name).listen)
                server.start()
                ends.callback(lambda: server.stop(None).wait())
            yield

    def logs(self) -> list[object]:
        """What the store and metasrv would start with."""
        configs = (self.store, self.metasrv)
        there = [sorted(path.name for path in Path(config.data_dir).glob("raft*")) for config in configs]
        return [*there, *(again.NextGeneration(config).state() for config in configs)]


@pytest.mark.parametrize("number", [2, 4])
def test_both_begin_again_together(tmp_path: Path, number: int) -> None:
    """One command begins both, metasrv's marker in the store, and writes what the new hosts begin with.

    P2: no token is given again, also where they went on from those of a backup of a higher generation.
    """
    left = Left(tmp_path, restored=number - 1)
    for _ in range(2):  # once more says the same, and changes nothing
        done = in_process(tmp_path, *BEGIN, "--yes")
        assert (done.returncode, done.stderr) == (0, ""), done
        assert "Lost is what only the two other sites had" in done.stdout
        assert f"`generation = 2` into every sitestore.toml, `generation = {number}` into every metasrv" in done.stdout
    given = sorted(path.name for path in (tmp_path / "new/127.0.0.1").iterdir())
    assert given == ["metasrv-1", "metasrv-2", "store-1", "store-2"]

    store = LastStore(again.NextGeneration(msgspec.structs.replace(left.store, generation=2)))
    for taken in range(2, number + 1):
        assert b'"by":"metasrv-3"' in asyncio.run(store.get(generations.key_of(taken)))
    slices, behind = again.NextGeneration(msgspec.structs.replace(left.metasrv, generation=number)).state()
    machine = Machine()
    machine.restore(slices)
    machine.apply(10, behind[-1])
    assert (machine.state.cluster_id, machine.state.generation) == (CLUSTER, number)
    assert machine.state.next_token == first_token(number)
    (act,) = machine.state.acts
    assert (act.kind, "from metasrv-3" in act.sentence) == ("begin-again", True)
    assert act.fields == {"who": getpass.getuser(), "arguments": f'{{"generation":{number}}}', "outcome": "committed"}


@pytest.mark.parametrize(
    ("runs", "said"),
    [
        ("store-1", "store-1 answers: two of three are enough, so start this one instead"),
        ("metasrv-2", "metasrv-2 answers: two of three are enough, so start this one instead"),
        ("store-3", "store-3 is locked by a live process: stop that one first"),
        ("metasrv-3", "metasrv-3 is locked by a live process: stop that one first"),
    ],
)
def test_neither_changes_anything_where_one_refuses(tmp_path: Path, runs: str, said: str) -> None:
    """Whichever of the two speaks against it: the other one is as it was."""
    left = Left(tmp_path)
    before = left.logs()
    with left.running(runs):
        done = in_process(tmp_path, *BEGIN, "--yes")
    assert (done.returncode, done.stderr.count("\n")) == (2, 1), done
    assert said in done.stderr
    assert left.logs() == before and not (tmp_path / "new").exists()


def test_neither_begins_where_there_is_no_room(tmp_path: Path) -> None:
    """In a data_dir, or in the folder for the new hosts. One line says so, and the same command does it later."""
    left = Left(tmp_path)
    for folder in left.folders.values():
        folder.open()
        folder.close()
    before, limits = left.logs(), resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (10, limits[1]))
    try:
        refused = [in_process(tmp_path, *BEGIN, "--yes")]
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    full = tmp_path / "new/127.0.0.1/store-2/raft/journal"
    full.parent.mkdir(parents=True)
    full.symlink_to("/dev/full")
    refused.append(in_process(tmp_path, *BEGIN, "--yes"))
    for done in refused:
        assert (done.returncode, done.stderr.count("\n"), "type the same again" in done.stderr) == (2, 1, True), done
    assert left.logs() == before
    full.unlink()
    assert in_process(tmp_path, *BEGIN, "--yes").returncode == 0


@pytest.mark.parametrize("generation", [1, 2])
def test_p1_neither_starts_empty_between_the_two_renames(tmp_path: Path, generation: int) -> None:
    """P1: the command was killed there. A log that a start makes would later be taken for the one that was prepared."""
    left = Left(tmp_path)
    assert in_process(tmp_path, *BEGIN, "--yes").returncode == 0
    for name in left.folders:
        (tmp_path / name / "raft").rename(tmp_path / name / "generation-2" / name / "raft")
    store, metasrv = (msgspec.structs.replace(config, generation=generation) for config in (left.store, left.metasrv))

    async def start(program: Callable[[], object]) -> None:
        program()

    for program in (lambda: Service(store, False, of_this_machine()), lambda: Replica(metasrv)):
        with pytest.raises(BadInput, match="`begin-again` was interrupted here"):
            asyncio.run(start(program))
    assert in_process(tmp_path, *BEGIN, "--yes").returncode == 0
    for config in (left.store, left.metasrv):
        assert again.NextGeneration(msgspec.structs.replace(config, generation=2)).state()[0]


def test_p1_what_has_begun_outlasts_a_power_loss(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: the copies for the new hosts are durable before anything begins, and each rename before the next step."""
    Left(tmp_path)
    calls, rename = list[str](), os.rename

    def renamed(source: Path, target: Path) -> None:
        rename(source, target)
        calls.append(f"rename {target}")

    monkeypatch.setattr(os, "rename", renamed)
    for sync in ("fsync", "fdatasync"):
        monkeypatch.setattr(
            os, sync, lambda descriptor: calls.append(str(Path(f"/proc/self/fd/{descriptor}").resolve()))
        )
    assert in_process(tmp_path, *BEGIN, "--yes").returncode == 0
    for name in ("metasrv-3", "store-3"):
        folder = tmp_path / name
        at = calls.index(f"rename {folder}/raft.1")
        assert calls[at + 1 : at + 5] == [
            f"{folder}",
            f"rename {folder}/raft",
            f"{folder}",
            f"{folder}/generation-2/{name}",
        ]
        assert {str(path) for path in (tmp_path / "new").rglob("*")} <= set(calls[:at])


def test_p2_a_store_that_hangs_is_not_lost(tmp_path: Path) -> None:
    """P2: it takes connections, and says nothing for now. Later two generations would go on side by side."""
    left = Left(tmp_path)
    host, _, port = left.layout.member("store-1").listen.rpartition(":")
    with socket.create_server((host, int(port))):
        done = in_process(tmp_path, *BEGIN, "--yes")
    assert "store-1 answers: two of three are enough" in done.stderr


@pytest.mark.parametrize(
    ("markers", "options", "said"),
    [
        ([marker(2, "metasrv-1")], ["--yes"], "metasrv-1 has begun generation 2: go on there"),
        ([marker(2, "metasrv-1"), marker(3, "metasrv-1")], ["--yes"], "generation: 3 has begun"),
        ([], [], "--yes: there is nobody to ask"),
    ],
)
def test_an_old_replica_and_an_accident(tmp_path: Path, markers: list[Create], options: list[str], said: str) -> None:
    """P2: the cluster has gone on without this metasrv, so its tokens were given out again; or nobody said yes."""
    left = Left(tmp_path, *markers)
    before = left.logs()
    done = in_process(tmp_path, *BEGIN, *options)
    assert done.returncode != 0 and said in done.stderr, done
    assert left.logs() == before


@pytest.mark.parametrize(("program", "file"), [(cli, "metasrv.toml"), (store_cli, "sitestore.toml")])
def test_neither_begins_again_unasked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: click.Group, file: str, host_acts: list[Any]
) -> None:
    """With nobody at a terminal, the command of each program says what would be lost, and wants --yes."""
    left = Left(tmp_path)
    before = left.logs()
    monkeypatch.setattr("sys.stdin", io.StringIO())
    with pytest.raises(BadInput, match=r"--yes: there is nobody to ask.* Lost "):
        program(["begin-again", "--config", str(tmp_path / "files" / file), "--generation", "2"], standalone_mode=False)
    assert left.logs() == before
    assert not host_acts


def test_a_store_that_begins_again_records_it(tmp_path: Path, host_acts: list[Any]) -> None:
    """No cluster is there to be told, so the system log has the plan and the outcome."""
    Left(tmp_path)
    config = f"{tmp_path}/files/sitestore.toml"
    store_cli(["begin-again", "--config", config, "--generation", "2", "--yes"], standalone_mode=False)
    assert [act["outcome"] for act in host_acts] == ["begun", "done"]
    for act in host_acts:
        assert act["what"].endswith(" begin-again") and act["plan"].startswith("give up the two other sites")
        assert act["arguments"] == {"path": config, "generation": 2, "incomplete": False, "yes": True}


@pytest.mark.parametrize("metasrv", [1, 2, "standalone"])
def test_p1_no_datanode_serves_where_only_the_stores_have_begun_again(tmp_path: Path, metasrv: int | str) -> None:
    """P1: metasrv knew of a flush that they lacked, and had the log trimmed. A standalone's metadata go back, too.

    The last store may have missed that metasrv is of generation 2.
    """
    left = Left(tmp_path, *[Create(FIRST, encode(Record(Kind.BEGIN, CLUSTER)))] * (metasrv == "standalone"))
    config = f"{tmp_path}/files/sitestore.toml"
    store_cli(["begin-again", "--config", config, "--generation", "2", "--yes"], standalone_mode=False)
    objects = LastStore(again.NextGeneration(msgspec.structs.replace(left.store, generation=2)))
    if isinstance(metasrv, int):
        with pytest.raises(BadInput, match="type `metasrv begin-again`"):
            asyncio.run(generations.check_begun(objects, CLUSTER, to_serve=True))
        asyncio.run(take_generation(objects, msgspec.structs.replace(left.metasrv, generation=metasrv), metasrv + 1))
    asyncio.run(generations.check_begun(objects, CLUSTER, to_serve=True))


def test_a_last_store_that_missed_a_generation_of_metasrv(tmp_path: Path) -> None:
    """It was away at the disaster before. The command refused to go on, though this site had all rows."""
    left = Left(tmp_path)
    again.begin_again(left.metasrv, 2)
    settings = tmp_path / "files/metasrv.toml"
    settings.write_text(f"generation = 2\n{settings.read_text()}")
    done = in_process(tmp_path, *BEGIN, "--yes")
    assert "`generation = 3` into every metasrv.toml" in " ".join(done.stdout.split()), done


def test_metasrv_names_the_generation_above_its_tokens(tmp_path: Path) -> None:
    """P2: those of a backup of generation 2 came back, so the lost replicas gave tokens of that one."""
    Left(tmp_path, restored=2)
    with pytest.raises(BadInput, match="this one is 1, so the next is 3"):
        cli(["begin-again", "--config", f"{tmp_path}/files/metasrv.toml", "--generation", "2"], standalone_mode=False)


def test_metasrv_alone(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Where objects outlive the sites, it begins again by itself, and their store says who did.

    P1: started as of the old generation, it is not told to empty its folder, which alone has the metadata.
    """
    layout = plan_layout(tmp_path, free_ports(ports_needed()), LocalTiming(), CLUSTER)
    layout.write()
    config = load_metasrv(layout.config_path("metasrv-3"))
    raft = RaftConfig(CLUSTER, config.node_id, dict(config.peers), Path(config.data_dir) / "raft")
    again.begin_with(raft, 9, Machine().snapshot())
    with closing(ThreadWorkers("store", 1)) as workers:
        asyncio.run(generations.begin(DirectoryStore(tmp_path / "objects", workers), CLUSTER, 1))
    arguments = ["begin-again", "--config", str(layout.config_path("metasrv-3")), "--generation", "2", "--yes"]
    cli(arguments, standalone_mode=False)
    assert f"Copy {tmp_path}/metasrv-3/generation-2/metasrv-1 to" in capsys.readouterr().out
    assert '"by":"metasrv-3"' in (tmp_path / "objects" / generations.key_of(2)).read_text()

    shutil.copytree(config.data_dir, tmp_path / "same")  # the command keeps its lock until its process ends

    async def start() -> None:
        await Replica(msgspec.structs.replace(config, data_dir=str(tmp_path / "same"))).run()

    with pytest.raises(BadInput, match="keep its data_dir, and type that again"):
        asyncio.run(start())


@pytest.mark.slow
def test_with_etcd_each_refusal_names_the_next_command(tmp_path: Path) -> None:
    """The advice was to start metasrv, and `metasrv begin-again` had named only a key that it could not read."""
    left, file = Left(tmp_path), tmp_path / "files/metasrv.toml"
    before = left.logs()
    file.write_text(f'state = "etcd"\n{file.read_text()}\n[etcd]\nendpoints = ["127.0.0.1:1"]\n')
    refused = in_process(tmp_path, *BEGIN, "--yes")
    assert (refused.returncode, "type `sitestore begin-again`" in refused.stderr) == (2, True), refused
    with pytest.raises(StoreUnavailable, match="type `sitestore begin-again` first"):
        cli(["begin-again", f"--config={file}", "--generation=2", "--yes"], standalone_mode=False)
    assert left.logs() == before

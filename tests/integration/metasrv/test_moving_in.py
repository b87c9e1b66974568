"""Metadata that were exported begin on the disks of replicas: once each, and with higher tokens (docs/etcd.md)."""

import asyncio
import io
import resource
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest
from grpc.aio import AioRpcError
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from groundwork.core.consensus import StateMachine
from groundwork.core.errors import BadInput, ForeignCluster, StoreUnavailable
from groundwork.core.ids import TEXT_CHARS_MAX, first_token
from groundwork.core.ports import ObjectStore
from groundwork.objects import generations, open_object_store
from groundwork.owned import OwnedLog, StoreConsensus
from groundwork.owned.log import MOVER
from groundwork.owned.waiting import MOVING
from groundwork.protos.metasrv.v1.admin_pb2 import OperateRequest
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from groundwork.protos.metasrv.v1.types_pb2 import Sender
from groundwork.raft.snapshot import slices
from groundwork.raft.storage import BEGINS, open_storage
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import EtcdConfig, ObjectStoreConfig
from groundwork.runtime.disk import Disk
from groundwork.runtime.rpc import aio_channel
from groundwork.runtime.workers import ThreadWorkers
from metasrv.config import MetasrvConfig
from metasrv.core import commands as c
from metasrv.core.machine import Machine
from metasrv.growth import GrownRaft
from metasrv.main import Replica, raft_config
from metasrv.moving_in import Import, move_in
from tests.integration.cluster.metactl_runner import in_process
from tests.integration.metasrv.world import configs, eventually, replica
from tests.sim.clock import SimClock, run_sim
from tests.sim.objects import Bucket, Gate, SimObjectStore

CLUSTER = "c" * 32


def configured(folder: Path, name: str, generation: int, etcd: EtcdConfig | None = None) -> MetasrvConfig:
    """A replica, whose object store all others share."""
    return MetasrvConfig(
        CLUSTER, name, "site-1/zone-a", str(folder / name), "127.0.0.1:1", "127.0.0.1:2", {name: "127.0.0.1:1"},
        ObjectStoreConfig(directory=str(folder / "objects")), "etcd" if etcd else "replicas", generation, etcd=etcd,
    )  # fmt: skip


def export(folder: Path, *history: c.Command) -> None:
    """What `metactl meta export` leaves in the object store, of generation 1."""
    machine = Machine()
    did = (c.Bootstrap(cluster_id=CLUSTER, generation=1), *history, c.Close(closed=True))
    for revision, command in enumerate(did, 1):
        machine.apply(revision, c.encode(command))
    state = machine.state
    with closing(ThreadWorkers("store", 2)) as workers:
        store = open_object_store(ObjectStoreConfig(directory=str(folder / "objects")), workers)
        log = OwnedLog(store, SystemClock(), Machine(), CLUSTER, "the former leader")
        asyncio.run(generations.begin(store, CLUSTER, 1))
        asyncio.run(log.go_on(state.closed, state.revision, list(machine.snapshot())))


@contextmanager
def _log(folder: Path, owner: str) -> Iterator[OwnedLog]:
    with closing(ThreadWorkers("store", 2)) as workers:
        store = open_object_store(ObjectStoreConfig(directory=str(folder / "objects")), workers)
        yield OwnedLog(store, SystemClock(), Machine(), CLUSTER, owner)


async def _start(config: MetasrvConfig) -> None:
    """A replica that is expected to refuse."""
    with closing(ThreadWorkers("store", 1)) as workers:
        store, raft = open_object_store(config.object_store, workers), raft_config(config, rejoin=False)
        await GrownRaft(raft, Machine(), store, SystemClock(), CollectorRegistry(), CLUSTER, config.generation).start()


def test_each_replica_begins_once(tmp_path: Path) -> None:
    """P2: all have the same state, and tokens above all former ones. Who lost his disk forgot his votes."""
    with pytest.raises(BadInput, match="no metadata were exported"):
        move_in(configured(tmp_path, "metasrv-1", 2))
    export(tmp_path)
    with pytest.raises(BadInput, match="so 2 comes next, and not 3"):
        move_in(configured(tmp_path, "metasrv-1", 3))
    begun = []
    peers = {f"metasrv-{n}": f"127.0.0.1:{n}" for n in (1, 2, 3)}
    for name in ("metasrv-1", "metasrv-2"):
        move_in(msgspec.structs.replace(configured(tmp_path, name, 2), peers=peers, listen=peers[name]))
    with pytest.raises(BadInput, match="replicas of other names"):  # a second cluster would give out the same ids
        move_in(configured(tmp_path, "other", 2))
    for name in ("metasrv-1", "metasrv-2"):
        begun.append(list(slices(tmp_path / name / "raft" / "snapshot")))
    assert begun[0] == begun[1]
    machine = Machine()
    machine.restore(begun[0])
    assert machine.state.next_token >= first_token(2)
    assert not machine.state.closed
    with pytest.raises(BadInput, match="has metadata of generation 2 already"):
        move_in(configured(tmp_path, "metasrv-1", 2))
    shutil.rmtree(tmp_path / "metasrv-1")
    with pytest.raises(BadInput, match="and lost them"):
        move_in(configured(tmp_path, "metasrv-1", 2))


def test_no_import_begins_unasked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, host_acts: list[Any]) -> None:
    """It closes the way to a standalone for good."""
    monkeypatch.setattr("sys.stdin", io.StringIO())
    export(tmp_path)
    objects, file = tmp_path / "objects", tmp_path / "metasrv.toml"
    file.write_text(f"""
        cluster_id = "{CLUSTER}"
        node_id = "metasrv-1"
        locality = "site-1/zone-a"
        data_dir = "{tmp_path}/metasrv-1"
        listen = "127.0.0.1:1"
        http_listen = "127.0.0.1:2"
        generation = 2
        peers.metasrv-1 = "127.0.0.1:1"
        object_store.directory = "{objects}"
    """)
    before = sorted(objects.rglob("*"))
    done = in_process(tmp_path, "meta", "import", "--config", str(file))
    assert (done.returncode, "nobody to ask. This would begin generation 2" in done.stderr) == (2, True), done
    assert sorted(objects.rglob("*")) == before and not (tmp_path / "metasrv-1").exists()
    assert in_process(tmp_path, "meta", "import", "--config", str(file), "--yes").returncode == 0
    assert (tmp_path / "metasrv-1" / "raft" / "snapshot").exists()
    assert (host_acts[-1]["what"], host_acts[-1]["outcome"]) == ("metactl meta import", "done")


def test_p2_who_was_killed_when_he_had_begun_does_not_begin_again(tmp_path: Path) -> None:
    """He lived on, and lost his log later, with all that he had promised: what he began with was still beside it."""
    export(tmp_path)
    config = configured(tmp_path, "metasrv-1", 2)
    move_in(config)
    raft = raft_config(config, rejoin=False)
    [begun] = (tmp_path / "objects" / "metadata" / "begun").glob("*/metasrv-1")
    (raft.data_dir / BEGINS).write_bytes(begun.read_bytes())
    open_storage(raft, Disk()).close()
    for name in ("journal", "snapshot"):
        (raft.data_dir / name).unlink()
    with pytest.raises(BadInput, match="and lost them"):
        move_in(config)


def test_a_standalone_goes_on_with_what_any_generation_exported(tmp_path: Path) -> None:
    """As where two of three replicas were lost for good, and one machine is to be enough from now on."""
    node = c.Register(node_id="dn-1", folder_id="f", locality="a/b", address="127.0.0.1:1", lanes=1, capacity_regions=9)
    pause = c.Pause(scope="cluster", for_ms=3_600_000, wall_ms=SystemClock().wall_ms())
    export(tmp_path, c.Bootstrap(cluster_id=CLUSTER, generation=2), node, c.Drain(node_id="dn-1"), pause)
    config = replace(configs(tmp_path, 1)[0], cluster_id=CLUSTER, state="store")

    async def main(store: ObjectStore) -> None:
        def consensus(machine: StateMachine, *_: object) -> StoreConsensus:
            return StoreConsensus(OwnedLog(store, SystemClock(), machine, CLUSTER, "a standalone"), config.node_id)

        async def opened() -> bool:
            state = service.machine.state
            return "dn-1" in state.nodes and not (state.closed or state.drains or state.pauses)

        await generations.begin(store, CLUSTER, 2, "metasrv-1")
        async with replica(config, consensus) as service:
            await eventually(opened)
            assert service.machine.state.generation == 2

    with closing(ThreadWorkers("store", 2)) as workers:
        asyncio.run(main(open_object_store(config.object_store, workers)))


@pytest.mark.parametrize("generation", [2, 3])
async def test_a_standalone_of_a_later_generation_becomes_a_cluster(tmp_path: Path, generation: int) -> None:
    """P2: only replicas of that generation begin with its state. To those of a later one it is an old state."""
    await asyncio.to_thread(export, tmp_path, c.Bootstrap(cluster_id=CLUSTER, generation=2))
    with _log(tmp_path, "a standalone") as standalone:
        await standalone.take_over()
        await standalone.append([c.encode(c.Close(closed=False))])
    one = Replica(replace(configs(tmp_path, 1)[0], cluster_id=CLUSTER, generation=generation))
    running, raft = asyncio.create_task(one.run()), tmp_path / "metasrv-1" / "raft"

    async def has_started() -> bool:
        return (raft / "journal").exists() and not (raft / BEGINS).exists()

    await eventually(has_started)
    one.stop()
    await running
    assert (raft / "snapshot").exists() == (generation == 2)


async def test_p1_an_export_says_that_the_store_has_not_taken_it(tmp_path: Path) -> None:
    """P1: the cluster is given up all the same. Who takes that for the end deletes the only metadata."""
    config = configs(tmp_path, 3)[0]
    asked = OperateRequest(sender=Sender(cluster_id=config.cluster_id), name="meta-export", body="{}")

    async def has_begun() -> bool:
        return bool(service.machine.state.cluster_id)

    async with replica(config) as service, aio_channel(config.listen, None) as channel:
        await eventually(has_begun)
        (tmp_path / "objects" / "metadata").touch()  # nothing can be created below it
        await service.consensus.propose(c.encode(c.Close(closed=True)))
        with pytest.raises(AioRpcError, match="not in the object store yet"):
            await AdminStub(channel).Operate(asked, timeout=10)
        assert "keep this replica until" in service.waits_for()


def test_a_replica_that_was_started_too_early_is_in_nobodys_way(tmp_path: Path) -> None:
    """It has made a log, found no state to begin with, and told its operator to import it."""
    export(tmp_path)
    config = configured(tmp_path, "metasrv-1", 2)
    open_storage(raft_config(config, rejoin=False), Disk()).close()
    move_in(config)
    assert (tmp_path / "metasrv-1" / "raft" / "snapshot").exists()


async def test_p1_no_empty_cluster_begins_where_a_standalone_is_moving_in(tmp_path: Path) -> None:
    """P1: its replicas were started too early, and so do not wait. The move would delete the rows that it takes."""
    (tmp_path / "objects" / MOVING).mkdir(parents=True)
    (tmp_path / "objects" / MOVING / CLUSTER).touch()
    async with replica(configs(tmp_path, 1)[0]) as service, asyncio.timeout(20):
        with pytest.raises(ForeignCluster, match="a standalone is on its way"):
            await service.failed()
    assert not (tmp_path / "objects" / generations.PREFIX).exists()


def test_an_import_that_finds_no_room_can_be_repeated(tmp_path: Path) -> None:
    """Nothing counts as begun before it is whole on the disk, also where the replica is started in between."""
    export(tmp_path, *[c.Note(kind="test", sentence="x" * TEXT_CHARS_MAX)] * 100)
    config, before = configured(tmp_path, "metasrv-1", 2), resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (50 * TEXT_CHARS_MAX, before[1]))
    try:
        with pytest.raises(BadInput, match="no room"):
            move_in(config)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)

    with pytest.raises(BadInput, match="was interrupted here"):
        asyncio.run(_start(config))
    move_in(config)
    assert (tmp_path / "metasrv-1" / "raft" / "snapshot").exists()


def test_an_import_that_does_not_reach_etcd_changes_nothing(tmp_path: Path) -> None:
    """Else no standalone could go on with what was exported, and was told to export it."""
    export(tmp_path)
    before = sorted((tmp_path / "objects").rglob("*"))
    with pytest.raises(StoreUnavailable, match="etcd at"):
        move_in(configured(tmp_path, "metasrv-1", 2, EtcdConfig(("127.0.0.1:1",))))
    assert sorted((tmp_path / "objects").rglob("*")) == before


@pytest.mark.parametrize("full_at", ["metadata/log/", generations.PREFIX, "metadata/begun/"])
def test_an_import_ends_where_the_store_is_full(tmp_path: Path, full_at: str) -> None:
    """At each of its creates. It says what it has left, and the same goes on when there is room."""
    export(tmp_path)
    config, objects, bucket = configured(tmp_path, "metasrv-1", 2), tmp_path / "objects", Bucket()
    bucket.objects = {str(file.relative_to(objects)): file.read_bytes() for file in objects.rglob("0*")}

    async def full(operation: str, key: str, moment: str) -> None:
        if operation == "create" and key.startswith(full_at):
            raise StoreUnavailable("No space left on device")

    async def typed(gate: Gate | None) -> None:
        async with asyncio.timeout(3_600):
            await Import(config, SimObjectStore(bucket, gate=gate), SimClock()).run()

    with pytest.raises(StoreUnavailable, match=r"No space left.* whole in the object store.* type the same again"):
        run_sim(typed(full))
    run_sim(typed(None))
    assert (tmp_path / "metasrv-1" / "raft" / "snapshot").exists()


def test_empty_replicas_leave_what_was_exported_alone(tmp_path: Path) -> None:
    """They began with it, could change nothing, and neither a standalone nor an import got past them."""
    export(tmp_path)
    with pytest.raises(BadInput, match="generation = 2"):
        asyncio.run(_start(configured(tmp_path, "metasrv-1", 1)))
    assert "has the metadata" in move_in(configured(tmp_path, "metasrv-1", 2))


async def test_p1_no_cluster_begins_in_a_store_that_a_standalone_has_left(tmp_path: Path) -> None:
    """P1: it would lack all that was acknowledged in the new store."""
    with _log(tmp_path, "a standalone") as standalone, _log(tmp_path, MOVER) as mover:
        await standalone.take_over()
        await mover.finish()
    with pytest.raises(BadInput, match="all of it is in another store"):
        await _start(configured(tmp_path, "metasrv-1", 1))


def test_p1_nobody_of_another_cluster_ends_the_log(tmp_path: Path) -> None:
    """P1: by a wrong cluster_id an import, or three replicas, were refused only then, and nobody could go on."""
    export(tmp_path)
    before = sorted(tmp_path.glob("objects/**/*"))
    stranger = replace(configured(tmp_path, "metasrv-1", 2), cluster_id="f" * 32)
    with pytest.raises(ForeignCluster, match="correct cluster_id"):
        move_in(stranger)
    with closing(ThreadWorkers("store", 1)) as workers, pytest.raises(ForeignCluster, match="correct cluster_id"):
        store = open_object_store(stranger.object_store, workers)
        log = OwnedLog(store, SystemClock(), Machine(), stranger.cluster_id, "a replica")
        asyncio.run(log.end("metasrv-1", ["metasrv-1"]))
    assert before and sorted(tmp_path.glob("objects/**/*")) == before


def test_p2_two_replicas_that_are_added_to_one_do_not_begin_with_its_old_state(tmp_path: Path) -> None:
    """P2: they are a majority, and know nothing of the tables that it has made since."""
    export(tmp_path)
    move_in(configured(tmp_path, "metasrv-1", 2))
    peers = {f"metasrv-{n}": f"127.0.0.1:{n}" for n in (1, 2, 3)}
    with pytest.raises(BadInput, match="another number of them"):
        move_in(msgspec.structs.replace(configured(tmp_path, "metasrv-2", 2), peers=peers, listen=peers["metasrv-2"]))

"""Where `metactl standalone` does not start, or grow, since the rows that it took or has would be lost."""

import asyncio
import shutil
import socket
from pathlib import Path
from typing import Any

import httpx
import msgspec
import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from groundwork.core.ids import Lane
from groundwork.core.manifest import Manifest, Stay, encode_manifest, manifest_key
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.lanes.format import NONCE_BYTES, ObjectKind, encode_object
from groundwork.lanes.places import LaneStore
from groundwork.objects import generations
from groundwork.owned.waiting import MOVING
from groundwork.runtime.config import KafkaConfig, ObjectStoreConfig, load_config
from metactl.drill.waiting import until
from metactl.local.growing import _kept_out, grow, settings_of
from metactl.local.layout import LocalTiming, plan_layout, ports_needed
from metactl.local.shared import users_in
from metactl.local.standalone import with_users
from metasrv_frontend.config import FrontendConfig
from sitestore.config import SitestoreConfig
from sitestore.core.body import LOGGED_BYTES
from tests.integration.agent.harness import hung_server
from tests.integration.cluster.metactl_runner import in_process, metactl
from tests.integration.cluster.standalones import prepared
from tests.ports import free_ports
from tests.services.serving import listens
from tests.stores import Stores

pytestmark = pytest.mark.slow


def test_its_metadata_do_not_leave_the_store_by_an_edit(tmp_path: Path) -> None:
    """Without that line it became a cluster of one without a word, and no other machine could take over."""
    prepared(tmp_path / "data")
    file = tmp_path / "data" / "metasrv.toml"
    file.write_text(file.read_text().replace('state = "store"', ""))
    done = metactl(tmp_path, "standalone", "--data", "data", timeout_s=20)
    assert (done.returncode, 'state = "store"' in done.stderr) == (2, True), done.stderr


def test_p1_not_on_a_store_that_is_not_mounted(tmp_path: Path) -> None:
    """It would begin without any table, and what it took there would be hidden by the next mount."""
    store = tmp_path / "shared"
    prepared(tmp_path / "data", ObjectStoreConfig(directory=str(store)))
    store.rename(tmp_path / "away")
    store.mkdir()
    done = metactl(tmp_path, "standalone", "--data", "data", timeout_s=20)
    assert (done.returncode, f"{store} has no metadata/log/" in done.stderr) == (2, True), done.stderr
    assert not (store / "metadata").exists()


def test_other_brokers_are_not_passed_over(tmp_path: Path) -> None:
    """Who corrected a wrong --log-brokers still had the wrong ones, and was told to accept a loss."""
    before, now = (f"127.0.0.1:{port}" for port in free_ports(2))
    prepared(tmp_path / "data", kafka=KafkaConfig((before,)))
    done = metactl(tmp_path, "standalone", "--data", "data", "--log=kafka", f"--log-brokers={now}", timeout_s=60)
    assert (done.returncode, "has its settings already" in done.stderr) == (2, True), done.stderr


def test_a_log_beside_the_objects_is_not_passed_over(tmp_path: Path) -> None:
    """Who took that for a move went on in Kafka, and might have shut his brokers down."""
    prepared(tmp_path / "data", kafka=KafkaConfig((f"127.0.0.1:{free_ports(1)[0]}",)))
    done = metactl(tmp_path, "standalone", "--data", "data", "--log=objects", timeout_s=60)
    assert (done.returncode, "its log in Kafka" in done.stderr) == (2, True), done.stderr


@pytest.mark.parametrize("lacks", ["its brokers", "a port"])
def test_who_cannot_serve_does_not_take_over(tmp_path: Path, lacks: str) -> None:
    """It ended the standalone that ran elsewhere, and then itself: nobody served."""
    store = tmp_path / "shared"
    kafka = KafkaConfig((f"127.0.0.1:{free_ports(1)[0]}",)) if lacks == "its brokers" else None
    address, _ = prepared(tmp_path / "data", ObjectStoreConfig(directory=str(store)), kafka)
    before = sorted(store.glob("metadata/log/*"))
    with socket.create_server(("127.0.0.1", 0 if kafka else int(address.rpartition(":")[2]))):
        done = metactl(tmp_path, "standalone", "--data", "data", timeout_s=60)
    assert (done.returncode, ("kafka" if kafka else address) in done.stderr) == (2, True), done.stderr
    assert before and sorted(store.glob("metadata/log/*")) == before


def test_p1_not_in_a_copy_whose_settings_name_the_original(tmp_path: Path) -> None:
    """It would write into the original, which is deleted once the copy seems to work."""
    prepared(tmp_path / "data")
    (tmp_path / "data" / "metasrv").mkdir()  # as its first start does
    shutil.copytree(tmp_path / "data", tmp_path / "copy")
    done = metactl(tmp_path, "standalone", "--data", "copy", timeout_s=20)
    assert done.returncode == 2
    assert f"write {tmp_path / 'copy'} instead of {tmp_path / 'data'} into its *.toml files" in done.stderr


def test_p1_not_in_a_store_that_another_is_moving_into(tmp_path: Path) -> None:
    """Its new log would take the place of the one that is copied last: then neither store would let anybody start."""
    store = tmp_path / "shared"
    (store / MOVING).mkdir(parents=True)
    (store / MOVING / ("c" * 32)).touch()
    with pytest.raises(BadInput, match="a standalone is on its way into it"):
        prepared(tmp_path / "data", ObjectStoreConfig(directory=str(store)))
    assert not (store / "metadata").exists()


def test_p1_a_shared_store_is_not_moved_for_its_name(tmp_path: Path) -> None:
    """A move waits only for who runs on the same folder, and another machine may be writing into a shared store."""
    prepared(tmp_path / "data", ObjectStoreConfig(directory=str(tmp_path / "data-shared")))
    done = metactl(tmp_path, "standalone", "--data", "data", "--store", str(tmp_path / "other"), timeout_s=20)
    assert (done.returncode, "of another store" in done.stderr) == (2, True), done.stderr


def test_p1_neither_a_copy_grows_nor_one_whose_objects_are_gone(tmp_path: Path) -> None:
    """The first would end the original. The second would empty the stores, and begin a cluster without any table."""
    prepared(tmp_path / "data")
    (tmp_path / "data" / "metasrv").mkdir()
    shutil.copytree(tmp_path / "data", tmp_path / "copy")
    site = SitestoreConfig(cluster_id="c" * 32, node_id="store-1", data_dir="", listen="", http_listen="", peers={})
    with pytest.raises(BadInput, match="it was copied or moved"):
        grow(tmp_path / "copy", site, print, print)
    shutil.rmtree(tmp_path / "data" / "objects")
    with pytest.raises(BadInput, match="objects has no metadata/log/"):
        grow(tmp_path / "data", site, print, print)


def test_it_grows_only_where_the_cluster_finds_its_log(tmp_path: Path, host_acts: list[Any]) -> None:
    """Else the standalone is ended for good, and no region of the cluster opens."""
    kafka = KafkaConfig(("127.0.0.1:1",), replication_factor=1, min_insync_replicas=1)
    prepared(tmp_path / "data", kafka=kafka)
    refused = in_process(tmp_path, "dev", "up", "--layout=sites", "--dir", "here", "--from", "data")
    assert "--log: the standalone has its log in Kafka, at 127.0.0.1:1" in refused.stderr
    assert not list((tmp_path / "here").iterdir()), "the folder would keep its log beside it"
    ports, cluster_id = free_ports(ports_needed(stores="sites")), settings_of(tmp_path / "data").cluster_id
    for its, said in ((None, "log_store: the standalone has its log in Kafka"), (kafka, "or start the brokers")):
        layout = plan_layout(tmp_path / "etc", ports, LocalTiming(), cluster_id, stores="sites", kafka=its)
        layout.write()
        layout.config_path("dn-1").rename(tmp_path / "etc" / "datanode.toml")
        assert said in in_process(tmp_path, "grow", "data", "--yes", "--config", "etc/store-1.toml").stderr
        assert said in host_acts[-1]["outcome"]


def test_it_grows_only_where_the_replicas_go_on_with_its_metadata(tmp_path: Path) -> None:
    """Else the standalone is ended for good, and no replica starts. The files of the cluster are no standalone."""
    prepared(tmp_path / "data")
    cluster_id, here = settings_of(tmp_path / "data").cluster_id, ("dev", "up", "--layout=sites", "--from", "data")
    assert "move into etcd afterwards" in in_process(tmp_path, *here, "--meta=etcd").stderr
    marker = tmp_path / "data/objects" / generations.key_of(2)
    marker.parent.mkdir(parents=True)
    marker.write_bytes(msgspec.json.encode(generations.Marker(generations.FORMAT, generations.VERSION, cluster_id, 2)))
    ports = free_ports(ports_needed(stores="sites"))
    layout = plan_layout(tmp_path / "etc", ports, LocalTiming(), cluster_id, stores="sites")
    layout.write()
    layout.config_path("metasrv-1").rename(tmp_path / "etc" / "metasrv.toml")
    for command in (here, ("grow", "data", "--yes", "--config", "etc/store-1.toml")):
        assert "write `generation = 2` into every metasrv.toml" in in_process(tmp_path, *command).stderr
    assert "name the --data of the" in in_process(tmp_path, "grow", "etc", "--config", "etc/store-1.toml").stderr


def test_only_a_replica_with_the_port_of_the_standalone_is_not_waited_for(tmp_path: Path) -> None:
    """One with another port may hold it itself, since it was started too early. The cluster then never got a leader."""
    prepared(tmp_path / "data")
    its = settings_of(tmp_path / "data")
    with hung_server() as taken:
        here = replace(its, node_id="metasrv-1", listen=taken)
        assert _kept_out(here, its) == set()
        assert _kept_out(here, replace(its, listen=taken)) == {"metasrv-1"}


def test_who_has_users_is_told_that_they_stay_behind(tmp_path: Path) -> None:
    """The frontends of the cluster would let everybody in."""
    prepared(tmp_path / "data")
    site = SitestoreConfig(cluster_id="c" * 32, node_id="store-1", data_dir="", listen="", http_listen="", peers={})
    for users in ("", "ann=secret"):
        said = list[str]()
        users_in(settings_of(tmp_path / "data").object_store, users)
        with pytest.raises(BadInput, match="cluster_id"):
            grow(tmp_path / "data", site, said.append, print)
        assert (f"give each a copy of {tmp_path}/data/users" in "".join(said)) == bool(users)


def test_a_store_that_has_lost_its_users_lets_nobody_in(tmp_path: Path) -> None:
    """The copy of them in the folder shows that there were some."""
    prepared(tmp_path / "data")
    frontend = load_config(tmp_path / "data" / "frontend.toml", FrontendConfig)
    objects = settings_of(tmp_path / "data").object_store
    assert with_users(frontend, objects, tmp_path / "users", None) == frontend
    (tmp_path / "users").write_text("ann=secret")
    with pytest.raises(BadInput, match="names users"):
        with_users(frontend, objects, tmp_path / "users", None)


@pytest.mark.long
async def test_it_grows_only_where_its_own_site_has_room(tmp_path: Path) -> None:
    """What is small is copied there, too. A large file stays where it is, and needs none."""
    await asyncio.to_thread(prepared, tmp_path / "data")
    stores, cluster_id = Stores(tmp_path / "sites"), settings_of(tmp_path / "data").cluster_id
    stores.configs = {name: replace(config, cluster_id=cluster_id) for name, config in stores.configs.items()}
    site = stores.configs["store-1"] = replace(stores.configs["store-1"], reserve_bytes=1 << 60)
    for name, size in (("large", 4 * LOGGED_BYTES), ("small", LOGGED_BYTES)):
        (tmp_path / "data/objects" / name).write_bytes(bytes(size))
    await stores.start()
    try:
        with pytest.raises(BadInput, match=r"256(\.\d)? KiB of it must be copied to store-1, which has room for 0"):
            await asyncio.to_thread(grow, tmp_path / "data", site, print, lambda: pytest.fail("it has begun"))
    finally:
        await stores.stop()


@pytest.mark.parametrize(
    ("first", "options", "said"),
    [
        (None, [], "--log: the log of what lives in this store is in Kafka"),
        (ObjectKind.SEAL, [], "--log: the log of what lives in this store is in Kafka"),
        (ObjectKind.OPEN, ["--log=kafka"], "--log: the log of what lives in this store is beside its objects"),
    ],
)
def test_nobody_goes_on_in_a_store_without_its_log(
    tmp_path: Path, first: ObjectKind | None, options: list[str], said: str
) -> None:
    """Who runs there would be put out, and no region would open. A seal is of one who looked in the wrong place."""
    store, lane = tmp_path / "shared", Lane("dn-1", 7, 0)
    prepared(tmp_path / "data", ObjectStoreConfig(directory=str(store)))
    table = Table(1, "t", Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),)), (), 1)
    region, stays = table.region_ids[0], (Stay(lane, 8, 1, None, 1),)
    manifest = Manifest(region=region, version=1, epoch=8, owner="dn-1", nonce="n", table=table, stays=stays)
    objects = {manifest_key(region, 1): encode_manifest(manifest)}
    if first is not None:
        objects[LaneStore.key(lane, 0)] = encode_object(first, lane, 0, bytes(NONCE_BYTES), [])
    for key, body in objects.items():
        (store / key).parent.mkdir(parents=True)
        (store / key).write_bytes(body)
    for command in (("dev", "up", "--dir", "here"), ("standalone", "--data", "other")):
        assert said in in_process(tmp_path, *command, "--store", str(store), *options).stderr
    assert not [*tmp_path.glob("here/*"), *tmp_path.glob("other/*")], "the folder would keep the wrong log"


@pytest.mark.parametrize("lacking", ["metasrv.toml", "datanode.toml"])
def test_dev_up_names_an_option_that_it_has(tmp_path: Path, lacking: str) -> None:
    """FOLDER and --config are those of `metactl grow`, which does the same work."""
    prepared(tmp_path / "data")
    (tmp_path / "data" / lacking).unlink()
    refused = in_process(tmp_path, "dev", "up", "--layout=sites", "--dir", "here", "--from", "data")
    assert refused.stderr.startswith("error: --from: ") and lacking in refused.stderr


@pytest.mark.parametrize(
    "typed",
    [
        "grow data --config etc/store-1.toml",
        "dev up --layout=sites --from data",
        "standalone --data data --store ./new",
    ],
)
def test_no_data_move_unasked(tmp_path: Path, typed: str) -> None:
    """A standalone that is stopped would be moved at once, be it into a mistyped place."""
    prepared(tmp_path / "data")
    ports, cluster_id = free_ports(ports_needed(stores="sites")), settings_of(tmp_path / "data").cluster_id
    plan_layout(tmp_path / "etc", ports, LocalTiming(), cluster_id, stores="sites").write()

    def files() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}

    before, refused = files(), metactl(tmp_path, *typed.split(), timeout_s=30)
    assert refused.stderr.startswith("error: --yes: there is nobody to ask. This would move the data of the standalone")
    assert (refused.returncode, files()) == (2, before)


def test_a_move_into_a_store_is_in_the_audit_of_the_host(tmp_path: Path, host_acts: list[Any]) -> None:
    """The record has the plan and the outcome."""
    prepared(tmp_path / "data")
    for folder in ("data/metasrv", "new"):
        (tmp_path / folder).mkdir()
    (tmp_path / "new" / "other").touch()
    assert in_process(tmp_path, "standalone", "--data", "data", "--store", "./new", "--yes").returncode == 2
    begun, ended = host_acts
    assert f"to {tmp_path / 'new'}" in begun["plan"]
    assert ended["outcome"].startswith("failed: --store: it is not empty")


def test_its_users_count_without_a_store_for_copy(tmp_path: Path) -> None:
    """Who took [object_store] out of frontend.toml, so that nobody uses COPY, let everybody in."""
    address, start = prepared(tmp_path / "data")
    users_in(settings_of(tmp_path / "data").object_store, in_process(tmp_path, "user", "ann", "--password=x").stdout)
    file = tmp_path / "data" / "frontend.toml"
    file.write_text(file.read_text().partition("[object_store]")[0])
    with start():
        until("it listens", lambda: listens("127.0.0.1", int(address.rpartition(":")[2])), deadline_s=60)
        assert httpx.post(f"http://{address}/v1/sql", data={"sql": "SELECT 1"}, timeout=60).status_code == 401


def test_other_brokers_are_refused_before_a_move(tmp_path: Path) -> None:
    """They were refused after it, when the standalone had been stopped: nobody served."""
    prepared(tmp_path / "data", kafka=KafkaConfig((f"127.0.0.1:{free_ports(1)[0]}",)))
    (tmp_path / "data" / "metasrv").mkdir()
    before = settings_of(tmp_path / "data").object_store
    move = ("--data", "data", "--store", str(tmp_path / "new"), "--yes")
    done = metactl(tmp_path, "standalone", *move, "--log=kafka", "--log-brokers=other:9092", timeout_s=60)
    assert (done.returncode, "--log-brokers" in done.stderr) == (2, True), done.stderr
    assert settings_of(tmp_path / "data").object_store == before


def test_a_locale_that_cannot_name_the_folder_is_the_reason(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Under Latin-1 the folder was called a copy, and under ASCII the start ended with a traceback."""
    prepared(tmp_path / "dätä")
    (tmp_path / "dätä" / "metasrv").mkdir(exist_ok=True)
    monkeypatch.setenv("LC_ALL", "C")
    monkeypatch.setenv("PYTHONUTF8", "0")
    done = metactl(tmp_path, "standalone", "--data", "dätä", timeout_s=60)
    assert (done.returncode, "LC_ALL=C.UTF-8" in done.stderr) == (2, True), done.stderr

"""The folders that `metactl standalone` and `metactl dev` are told: those that cannot be used, and what is deleted."""

import asyncio
import errno
import os
import shutil
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import psutil
import pytest
from rich.console import Console

from datanode_agent.config import load as load_datanode
from groundwork.core.errors import BadInput
from groundwork.objects import generations, open_object_store
from groundwork.owned import OwnedLog
from groundwork.owned.log import MOVER
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import ObjectStoreConfig
from groundwork.runtime.workers import ThreadWorkers
from metactl.context import SavedContext
from metactl.local.dev import LocalCluster, _layout, _since_boot_s, down, may_wipe
from metactl.local.growing import settings_of
from metactl.local.layout import LocalTiming
from metactl.local.moving import SETTINGS, name_store
from metactl.local.ports import PortHolder
from metactl.local.standalone import write_settings
from metasrv.core.machine import Machine
from tests.integration.cluster.metactl_runner import in_process


def test_the_only_copy_of_what_a_standalone_had_is_not_wiped(tmp_path: Path) -> None:
    """It became a cluster to play with. Once it has its data elsewhere, or is gone itself, nothing is lost."""
    here, data = tmp_path / "here", tmp_path / "data"
    write_settings(data, 4000)
    sites = ObjectStoreConfig(sites=("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"))
    name_store([data / name for name in SETTINGS], sites)
    here.mkdir()
    state = LocalCluster(1, "c" * 32, [], LocalTiming(), stores="sites", standalone=str(data))
    (here / "cluster.json").write_bytes(msgspec.json.encode(state))
    context = SavedContext("c" * 32, ["127.0.0.1:4001"], str(data))
    (tmp_path / "context.json").write_bytes(msgspec.json.encode(context))
    refused = in_process(tmp_path, "dev", "down", "--wipe", "--yes", "--dir", "here")
    assert refused.returncode == 2
    assert "nothing else has them" in refused.stderr
    assert here.exists()
    shutil.rmtree(data)
    write_settings(data, 4000)
    assert in_process(tmp_path, "dev", "down", "--wipe", "--yes", "--dir", "here").returncode == 0
    assert not here.exists()
    assert (tmp_path / "context.json").exists(), "metactl talks to the standalone, which goes on"


def _grown(here: Path, data: Path) -> None:
    """What `metactl dev up --from` has written when it begins to copy."""
    write_settings(data, 4000)
    here.mkdir()
    state = LocalCluster(
        1, settings_of(data).cluster_id, [], LocalTiming(), stores="sites", standalone=str(data), grows=True
    )
    (here / "cluster.json").write_bytes(msgspec.json.encode(state))


def test_p1_nothing_is_wiped_once_the_standalone_cannot_start(tmp_path: Path) -> None:
    """Its move ended while the question waited, and was killed before its settings said where everything is."""
    here, data = tmp_path / "here", tmp_path / "data"
    _grown(here, data)
    assert may_wipe(here)
    told = settings_of(data)
    with closing(ThreadWorkers("store", 1)) as workers:
        store = open_object_store(told.object_store, workers)
        asyncio.run(OwnedLog(store, SystemClock(), Machine(), told.cluster_id, MOVER).finish())
    with pytest.raises(BadInput, match="has all data of the standalone"):
        down(here, True, Console(quiet=True))
    assert here.exists()


@pytest.mark.parametrize("other", ["another", "copy"])
def test_p1_a_cluster_does_not_forget_whose_data_it_has(tmp_path: Path, other: str) -> None:
    """Who named a wrong standalone was refused, but from then on `--wipe` looked at that one, and deleted."""
    here, data = tmp_path / "here", tmp_path / "data"
    _grown(here, data)
    write_settings(tmp_path / "another", 4000)
    shutil.copytree(data, tmp_path / "copy")
    before = (here / "cluster.json").read_bytes()
    refused = in_process(tmp_path, "dev", "up", "--layout=sites", "--dir", "here", "--from", other)
    assert (refused.returncode, "name another --dir" in refused.stderr) == (2, True), refused
    assert (here / "cluster.json").read_bytes() == before


def test_p1_the_only_metadata_of_a_store_are_not_wiped(tmp_path: Path) -> None:
    """A standalone lived in that store, and the cluster has its metadata on disks of its own until an export."""
    here, objects = tmp_path / "here", ObjectStoreConfig(directory=str(tmp_path / "shared"))
    here.mkdir()
    state = LocalCluster(1, "c" * 32, [], LocalTiming(), objects=objects)
    (here / "cluster.json").write_bytes(msgspec.json.encode(state))

    async def with_log(work: Callable[[OwnedLog], Awaitable[None]]) -> None:
        with closing(ThreadWorkers("store", 1)) as workers:
            await work(OwnedLog(open_object_store(objects, workers), SystemClock(), Machine(), "c" * 32, "a test"))

    asyncio.run(with_log(lambda standalone: standalone.take_over()))
    asyncio.run(with_log(lambda replica: replica.finish()))
    refused = in_process(tmp_path, "dev", "down", "--wipe", "--yes", "--dir", "here")
    assert (refused.returncode, here.exists()) == (2, True)
    assert "metactl meta export" in refused.stderr
    asyncio.run(with_log(lambda leader: leader.go_on(1, 1, list(Machine().snapshot()))))
    assert in_process(tmp_path, "dev", "down", "--wipe", "--yes", "--dir", "here").returncode == 0
    assert not here.exists()


def test_nothing_is_wiped_unasked(tmp_path: Path) -> None:
    """A script that forgets --yes deletes nothing, and hears what it would have deleted."""
    here = tmp_path / "here"
    here.mkdir()
    (here / "cluster.json").write_bytes(msgspec.json.encode(LocalCluster(1, "c" * 32, [], LocalTiming())))
    refused = in_process(tmp_path, "dev", "down", "--wipe", "--dir", "here")
    assert (refused.returncode, refused.stderr.count("\n"), here.exists()) == (2, 1, True)
    assert "delete all data in here" in refused.stderr
    assert in_process(tmp_path, "dev", "down", "--wipe", "--yes", "--dir", "here").returncode == 0
    assert not here.exists()


@pytest.mark.parametrize(
    "arguments",
    [("standalone", "--data"), ("dev", "up", "--dir"), ("dev", "up", "--detach", "--dir")],
)
def test_a_folder_that_cannot_be_made_is_one_line(tmp_path: Path, arguments: tuple[str, ...]) -> None:
    """As /var/lib/metrics for who is not root: it was a traceback. /proc takes no folder from root either."""
    done = in_process(tmp_path, *arguments, "/proc/data")
    assert done.returncode == 2
    assert done.stderr.startswith("error: /proc/data: ")
    assert "name another place" in done.stderr


@pytest.mark.parametrize("arguments", [("restore", "--yes"), ("backup", "verify"), ("standalone", "--data")])
def test_a_mount_that_is_dead_is_one_line(tmp_path: Path, arguments: tuple[str, ...]) -> None:
    """Who wanted his backup back from a file server that had restarted got a traceback."""
    (place := tmp_path / "nas").mkdir()
    real = os.stat

    def stat(path: Any, **more: Any) -> os.stat_result:
        if str(path).startswith(f"{place}/"):
            raise OSError(errno.ESTALE, os.strerror(errno.ESTALE), str(path))
        return real(path, **more)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "stat", stat)
        done = in_process(tmp_path, *arguments, str(place))
    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert "Stale file handle: its disk or its mount fails" in done.stderr


@pytest.mark.parametrize("how", [(), ("--detach",)])
def test_no_cluster_begins_among_the_files_of_something_else(tmp_path: Path, how: tuple[str, ...]) -> None:
    """`dev down --wipe` deleted them with it. And `dev down` does not say "down" of a folder without a cluster."""
    (tmp_path / "here").mkdir()
    (tmp_path / "here" / "notes.txt").touch()
    refused = in_process(tmp_path, "dev", "up", *how, "--dir", "here")
    assert (refused.returncode, "has files of something else" in refused.stderr) == (2, True)
    assert "there is no cluster in" in in_process(tmp_path, "dev", "down", "--wipe", "--yes", "--dir", "here").stdout
    assert [path.name for path in (tmp_path / "here").iterdir()] == ["notes.txt"]


def test_another_layout_is_refused_in_the_background_as_well(tmp_path: Path) -> None:
    """With one line, and the status that says that nothing was changed."""
    (tmp_path / "here").mkdir()
    state = LocalCluster(1, "c" * 32, [], LocalTiming(), stores="pair")
    (tmp_path / "here" / "cluster.json").write_bytes(msgspec.json.encode(state))
    refused = in_process(tmp_path, "dev", "up", "--detach", "--layout=sites", "--dir", "here")
    assert (refused.returncode, refused.stderr.count("\n")) == (2, 1)
    assert refused.stderr.startswith("error: --layout: the data in here is of --layout=pair")


def test_the_stores_keep_the_generation_that_begin_again_asked_for(tmp_path: Path) -> None:
    """`dev up` writes all settings anew. The stores lost theirs, and did not start any more."""
    state = LocalCluster(1, "c" * 32, [], LocalTiming(), stores="sites")
    (tmp_path / "cluster.json").write_bytes(msgspec.json.encode(state))
    (tmp_path / "store-3.toml").write_text("generation = 2")
    (tmp_path / "metasrv-3.toml").write_text("generation = 3")
    with closing(PortHolder()) as ports:
        layout, _ = _layout(tmp_path, state.timing, ports, None, None, None, None, None)
    assert [one.settings.get("generation") for one in (*layout.of("store"), *layout.of("metasrv"))] == [2] * 3 + [3] * 3


def test_a_cluster_still_runs_when_the_clock_is_set(monkeypatch: pytest.MonkeyPatch) -> None:
    """Linux then says another time of its boot. `dev down` ended nothing, and --wipe went on under its processes."""
    state = LocalCluster(1, "c" * 32, [], LocalTiming(), os.getpid(), _since_boot_s(os.getpid()))
    assert msgspec.structs.replace(state, supervisor_since=psutil.Process().create_time()).runs, "as 0.5 wrote it"
    later = psutil.boot_time() + 3_600
    monkeypatch.setattr("psutil._pslinux.boot_time", lambda: later)
    assert state.runs
    assert not msgspec.structs.replace(state, supervisor_since=state.supervisor_since - 1).runs


def test_settings_are_written_all_or_none(tmp_path: Path) -> None:
    """As on a full disk. Who is told to type the same again was then told to put back files that he never had."""
    (tmp_path / "datanode.tmp").symlink_to("/dev/full")
    with pytest.raises(OSError, match="No space left"):
        write_settings(tmp_path, 4000)
    assert not list(tmp_path.glob("*.toml"))


def test_a_wipe_that_was_interrupted_goes_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without its cluster.json it took the folder for that of nobody, said "wiped", and left the rest."""
    here, rmdir = tmp_path / "here", os.rmdir
    for number in range(50):
        (here / f"dn-{number}").mkdir(parents=True)
    (here / "cluster.json").write_bytes(msgspec.json.encode(LocalCluster(1, "c" * 32, [], LocalTiming())))

    def interrupted_at_the_last(path: Path, dir_fd: int | None = None) -> None:
        if len(list(here.glob("dn-*"))) == 1:
            raise KeyboardInterrupt
        rmdir(path, dir_fd=dir_fd)

    with monkeypatch.context() as patched:
        patched.setattr(os, "rmdir", interrupted_at_the_last)
        assert "interrupted" in in_process(tmp_path, "dev", "down", "--wipe", "--yes", "--dir", "here").stderr
    assert in_process(tmp_path, "dev", "down", "--wipe", "--yes", "--dir", "here").returncode == 0
    assert not here.exists()


def test_settings_never_belong_to_who_moved_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """That is root. Where he was interrupted before he gave a file back, the service could never read it again."""

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    write_settings(tmp_path, 4000)
    files = [tmp_path / name for name in SETTINGS]
    before = [file.stat().st_ino for file in files]
    monkeypatch.setattr(os, "chown", interrupted)
    with pytest.raises(KeyboardInterrupt):
        name_store(files, ObjectStoreConfig(directory="/elsewhere"))
    assert [file.stat().st_ino for file in files] == before


def test_p1_settings_that_somebody_has_edited_name_the_new_store_too(tmp_path: Path) -> None:
    """P1: a comment behind the name of the section left the datanode on the old store, which was then deleted."""
    write_settings(tmp_path, 4000)
    files, new = [tmp_path / name for name in SETTINGS], ObjectStoreConfig(directory="/elsewhere")
    as_written = files[1].read_text()
    files[1].write_text(as_written.replace("[object_store]\n", "[object_store]  # for now\n\n# on this disk\n\t"))
    name_store(files, new)
    assert load_datanode(files[1]).object_store == new
    files[1].write_text(as_written.replace("[object_store]", '["object_store"]'))
    with pytest.raises(BadInput, match="write its store as one section"):
        name_store(files, new)


def test_settings_with_a_byte_order_mark_name_the_new_store_too(tmp_path: Path) -> None:
    """An editor on Windows puts it there, and the programs take such a file."""
    write_settings(tmp_path, 4000)
    files, new = [tmp_path / name for name in SETTINGS], ObjectStoreConfig(directory="/elsewhere")
    files[1].write_text(files[1].read_text(), encoding="utf-8-sig")
    name_store(files, new)
    assert load_datanode(files[1]).object_store == new


def test_settings_are_not_written_through_a_link(tmp_path: Path) -> None:
    """Whoever had taken over the service could have root replace any file of the host, and give it to him."""
    write_settings(tmp_path, 4000)
    files, of_root = [tmp_path / name for name in SETTINGS], tmp_path / "of-root"
    of_root.write_text("as it was")
    for suffix in (".tmp", ".new"):
        files[0].with_suffix(suffix).symlink_to(of_root)
    name_store(files, ObjectStoreConfig(directory="/elsewhere"))
    assert of_root.read_text() == "as it was"
    assert "/elsewhere" in files[0].read_text()


def test_down_without_up_is_no_error(tmp_path: Path) -> None:
    """Ending what does not run is fine; asking for its status is not."""
    assert in_process(tmp_path, "dev", "down").returncode == 0
    assert in_process(tmp_path, "dev", "status").returncode == 2


def test_no_empty_cluster_begins_where_a_standalone_has_not_arrived(tmp_path: Path) -> None:
    """It had the id of the standalone, which ran on, and its backups went into the same place."""
    here, data = tmp_path / "here", tmp_path / "data"
    _grown(here, data)
    refused = in_process(tmp_path, "dev", "up", "--dir", "here")
    assert (refused.returncode, f"--from {data}" in refused.stderr) == (2, True), refused
    assert "--from" in in_process(tmp_path, "dev", "status", "--dir", "here").stdout


def test_a_cluster_does_not_take_the_store_of_another_one(tmp_path: Path) -> None:
    """It failed to start there, and had forgotten its own store by then."""
    here, data = tmp_path / "here", tmp_path / "data"
    write_settings(data, 4000)
    told = settings_of(data)
    with closing(ThreadWorkers("store", 1)) as workers:
        asyncio.run(generations.begin(open_object_store(told.object_store, workers), told.cluster_id, 1))
    here.mkdir()
    (here / "cluster.json").write_bytes(before := msgspec.json.encode(LocalCluster(1, "c" * 32, [], LocalTiming())))
    refused = in_process(tmp_path, "dev", "up", "--dir", "here", "--store", told.object_store.directory)
    assert (refused.returncode, "name another --dir" in refused.stderr) == (2, True), refused
    assert (here / "cluster.json").read_bytes() == before

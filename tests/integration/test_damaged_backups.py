"""What metactl says of a place that holds no backup, or a damaged one. None of it needs a cluster."""

import asyncio
import os
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import click
import pytest

from groundwork.core.errors import BadInput, StoreUnavailable
from metactl.backups import World as CommandWorld
from metactl.commands.backup import run
from metactl.commands.proof import _of_backup, proof
from metasrv_backup.core.behind import LOG
from metasrv_backup.core.documents import MOVES, Copy, File
from metasrv_backup.patience import PatientStore
from metasrv_backup.pruning import prune
from metasrv_backup.shelf import Shelf
from tests.core.backup.test_loss import BUSY, Lanes
from tests.core.backup.world import World
from tests.integration.cluster.metactl_runner import in_process
from tests.sim.clock import run_sim
from tests.sim.objects import SimObjectStore


def backup_in(folder: Path, backups: int = 1) -> None:
    """So many of two tables, of two regions each."""

    async def main() -> dict[str, bytes]:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        for _ in range(backups):
            await world.take()
        return world.backups.objects

    _write(folder, run_sim(main()))


def _write(folder: Path, objects: dict[str, bytes]) -> None:
    for key, body in objects.items():
        path = folder / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(body)


def _file(place: Path) -> Path:
    """One of the table `lasting`."""
    return next(path for path in sorted(place.glob("files/regions/1/**/*")) if path.is_file())


def _newer(place: Path) -> None:
    record = place / "backups/0000000001"
    record.write_bytes(record.read_bytes().replace(b'"format":1', b'"format":2'))


def _altered_record(place: Path) -> None:
    record = place / "backups/0000000001"
    record.write_bytes(record.read_bytes().replace(b'"tables":2', b'"tables":3'))


@pytest.mark.parametrize(
    ("damage", "command", "said"),
    [
        (lambda place: None, "show /nowhere", "there is no directory /nowhere"),
        (lambda place: (place / "backups").rename(place / "else"), "list PLACE", "there are no backups in PLACE"),
        (lambda place: None, "show s3:/kept", "'s3:/kept' is neither a directory nor of the form s3://BUCKET/PREFIX"),
        (lambda place: None, "show PLACE 7", "there is no backup 7 in PLACE; the last that it has: 1"),
        (lambda place: (place / "backups/0000000001").unlink(), "restore PLACE", "there is none in PLACE"),
        (lambda place: (place / "backups/0000000001").unlink(), "prune PLACE", "there is none in PLACE"),
        (_newer, "restore PLACE", "has format 2, and this release knows 1: run the newer one"),
        (_altered_record, "list PLACE", "backups/0000000001 was altered"),
        (lambda place: _file(place).unlink(), "restore PLACE", "lacks files of lasting, such as files/regions/1/"),
        (lambda place: _file(place).unlink(), "verify PLACE", "cannot bring back 1 of 2 tables: lasting: "),
        (lambda place: _file(place).write_bytes(b"x"), "verify PLACE", "was altered: it is not what its name says"),
    ],
    ids=range(11),
)
def test_one_line_says_what_is_wrong(tmp_path: Path, damage: Callable[[Path], object], command: str, said: str) -> None:
    """It names what is missing or altered, and nothing is touched."""
    place = tmp_path / "kept"
    backup_in(place)
    damage(place)
    words = command.replace("PLACE", str(place)).split()
    done = in_process(tmp_path, *(words if words[0] == "restore" else ["backup", *words]))
    assert done.returncode in (1, 2)
    assert said.replace("PLACE", str(place)) in done.stderr
    assert (done.stderr.count("\n"), done.stdout) == (1, "")


@pytest.mark.parametrize("folder", [LOG, MOVES])
def test_verify_reads_the_copied_log(tmp_path: Path, folder: str) -> None:
    """A backup that is named by its number needs no log, so that is not read then."""

    async def followed() -> dict[str, bytes]:
        world = await Lanes().start()
        await world.follow()
        await world.append(BUSY)
        await next(iter(world.regions.values())).move()
        await world.append(BUSY)
        return world.backups.objects

    _write(tmp_path, objects := run_sim(followed()))
    assert "the copied log is whole: 3 objects" in in_process(tmp_path, "backup", "verify", str(tmp_path)).stdout
    key = min(key for key in objects if key.startswith(folder))
    (tmp_path / key).write_bytes(objects[key][:-3] + b"!" + objects[key][-2:])
    done = in_process(tmp_path, "backup", "verify", str(tmp_path))
    assert (done.returncode, f"damaged in 1 of 3 objects ({key})" in done.stderr) == (1, True), done
    assert in_process(tmp_path, "backup", "verify", str(tmp_path), "1").returncode == 0


def test_pruning_frees_what_nobody_needs(tmp_path: Path) -> None:
    """The last one stays, whole, and a second time there is nothing to do."""
    place = tmp_path / "kept"
    backup_in(place)
    done = in_process(tmp_path, "backup", "prune", str(place), "--yes")
    assert "backups that go: none; 1 stay; 0 B" in done.stdout
    assert "1 is whole" in in_process(tmp_path, "backup", "verify", str(place)).stdout


def test_pruning_asks_also_where_every_backup_stays(tmp_path: Path, host_acts: list[Any]) -> None:
    """A file that no backup needs goes all the same: the plan says so, and it stays until somebody has said yes."""
    place = tmp_path / "kept"
    backup_in(place)
    unneeded = place / File("regions/1/left-over", Copy(1, "0" * 64)).key
    unneeded.write_bytes(b"x")
    before = [path for path in place.rglob("*") if path.is_file()]
    refused = in_process(tmp_path, "backup", "prune", str(place))
    assert (refused.returncode, "--yes" in refused.stderr) == (2, True)
    assert "files that no backup needs" in refused.stdout
    assert in_process(tmp_path, "backup", "prune", str(place), "--dry-run").stdout == refused.stdout
    assert all(path.exists() for path in before)
    assert "done: deleted 1 file" in in_process(tmp_path, "backup", "prune", str(place), "--yes").stdout
    assert not unneeded.exists()
    assert [act["outcome"] for act in host_acts] == ["begun", "done"], "only what was done is in the audit"
    assert host_acts[0]["plan"] in refused.stdout


def test_what_others_put_there_is_left_alone(tmp_path: Path) -> None:
    """On a share, programs leave files of their own in every folder."""
    place = tmp_path / "kept"
    backup_in(place)
    folders = ("backups", "contents", "files/regions", "staying", "moves", "log")
    strays = [place / folder / name for folder in folders for name in ("Thumbs.db", "0000000001 (copy)")]
    for stray in strays:
        stray.parent.mkdir(exist_ok=True)
        stray.write_bytes(b"x")
    for command in ("prune --yes", "verify"):
        done = in_process(tmp_path, "backup", *command.split(), str(place))
        assert done.returncode == 0, done.stderr
    assert all(stray.exists() for stray in strays)


def test_a_backup_that_is_pruned_during_its_proof_is_not_called_damaged() -> None:
    """The proof says that it is gone, and leaves no record that would raise an alarm."""

    async def two_backups() -> World:
        world = World(1)
        for _ in range(2):
            for region in world.regions.values():
                await region.move()
                region.write()
                await region.flush()
                await region.merge()
            await world.take()
        return world

    async def prune_first(operation: str, key: str, _: str) -> None:
        if key.startswith("files/"):
            store.gate = None
            assert await prune(shelf, [await shelf.record(1)], command.clock.wall_ms())

    bucket, command = run_sim(two_backups()).backups, CommandWorld()
    store = SimObjectStore(bucket, gate=prune_first)
    shelf = Shelf(PatientStore(store, command.clock, print), "kept")
    with closing(command.workers), pytest.raises(BadInput, match="there is no backup 1 in kept"):
        asyncio.run(_of_backup(click.Context(proof), command, shelf, 1))
    assert not [key for key in bucket.objects if key.startswith("proofs/")]


@pytest.mark.parametrize("call", ["lstat", "scandir"])
def test_a_command_ends_though_its_place_hangs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], call: str
) -> None:
    """While it is opened, or later. The thread that hangs is not waited for."""
    real, mended, answered = getattr(os, call), threading.Event(), threading.Event()

    def hangs(path: Any, **options: Any) -> Any:
        if str(path).startswith(str(tmp_path)) and not answered.is_set():
            mended.wait(10)
            answered.set()
        return real(path, **options)

    async def work(world: CommandWorld) -> None:
        await world.shelf(str(tmp_path), "")

    (tmp_path / "backups").mkdir()
    monkeypatch.setattr(os, call, hangs)
    monkeypatch.setattr("metasrv_backup.patience.SILENT_S_MAX", 0.2)
    monkeypatch.setattr("metasrv_backup.patience.PATIENCE_MS", 0)
    monkeypatch.setattr("metactl.commands.backup.CLOSE_S", 0)
    monkeypatch.setattr("metactl.commands.backup.QUIET_S", 0)
    with pytest.raises(StoreUnavailable, match="a mount may hang"):
        run(work)
    assert not answered.is_set()
    mended.set()
    assert "ends within a minute" in capsys.readouterr().err

"""The power fails under real processes, on real file systems. Unlike a kill, that takes what was not synced."""

import json
import signal
import sys
from collections.abc import Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from pathlib import Path

import psutil
import pyarrow.parquet as pq
import pytest

from groundwork.core.wire import table_from_wire
from groundwork.runtime.disk import sync_folder
from metactl.asking import Metasrv
from metactl.drill.inputs import TABLE, create_table_sql, files_under
from metactl.drill.lines import LineProtocol
from metactl.drill.routing import table_serves
from metactl.drill.single import Single
from metactl.drill.sql import read_back, run_sql
from metactl.drill.verify import check
from metactl.drill.waiting import until
from metactl.drill.workload import Workload
from metactl.local.cluster import Cluster
from metactl.local.dev import read_state
from metactl.local.layout import REPLICA_SITES, Layout, StoreKind, plan_layout, ports_needed
from metactl.local.ports import PortHolder
from tests.chaos.power import LoopDisk, loop_disk
from tests.chaos.run import RECOVERY_S, REGIONS, ROWS, TIMING, defects, recover
from tests.integration.cluster.metactl_runner import in_process, metactl

CUTS = ([REPLICA_SITES], [(1, 3)], [(2,), (3,), (1,)], [REPLICA_SITES])  # in each, these sites go one after another
BATCHES = 100  # so many are acknowledged before each cut


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("stores", "kind"), [("sites", "ext4"), ("pair", "xfs")])
def test_p1_a_cluster_comes_back_by_itself_with_all_rows(tmp_path: Path, stores: StoreKind, kind: str) -> None:
    """P1, P7: three machines in one room lose their power together, while rows are written, flushed and merged."""
    with ExitStack() as ends:
        disks = {site: ends.enter_context(loop_disk(tmp_path / f"site-{site}", kind)) for site in REPLICA_SITES}
        ports = ends.enter_context(closing(PortHolder())).take(ports_needed(stores=stores))
        layout = _on_disks(plan_layout(tmp_path, ports, TIMING, stores=stores), disks)
        client = ends.enter_context(closing(Metasrv(layout.metasrv_addresses, layout.cluster_id)))
        cluster = ends.enter_context(Cluster(layout))
        cluster.start()
        cluster.wait_ready(deadline_s=RECOVERY_S)
        frontends = [member.http for member in layout.of("frontend")]
        run_sql(frontends[0], create_table_sql(TABLE, REGIONS))
        until("every region serves", lambda: table_serves(lambda: client.routes(TABLE)))
        load = Workload(table_from_wire(client.routes(TABLE).table), LineProtocol(frontends, TABLE), 4, seed=1)
        ends.callback(load.stop)
        load.bulk_load(list(files_under(Path(sys.prefix), ROWS)))
        load.start_live(0.3)
        for cut in CUTS:
            _wait_for_writes(load)
            for name in [name for sites in cut for name in _cut(cluster, {site: disks[site] for site in sites})]:
                cluster.spawn(name)
            assert recover(cluster, client, load) == []
        load.stop(RECOVERY_S)
        load.check()
        verdict = check(load.ledger, read_back(frontends[0], TABLE))
    print(f"P1: {stores} on {kind}: {len(CUTS)} power cuts, {verdict.acked:,} rows acknowledged, {verdict.lost} lost")
    assert verdict.clean, verdict.examples
    assert list(defects(layout)) == []


def _on_disks(layout: Layout, disks: Mapping[int, LoopDisk]) -> Layout:
    """The data of each program is on the disk of its site. Settings and logs are elsewhere."""
    members = list(layout.members)
    for at, member in enumerate(members):
        if "data_dir" in member.settings:
            folder = disks[member.site].folder / member.name
            folder.mkdir()
            members[at] = replace(member, settings={**member.settings, "data_dir": str(folder)})
    return replace(layout, members=tuple(members))


def _wait_for_writes(load: Workload) -> None:
    wanted = len(load.acks) + BATCHES
    until("the writers are answered", lambda: len(load.acks) >= wanted or bool(load.failure), deadline_s=RECOVERY_S)
    load.check()


def _cut(cluster: Cluster, disks: Mapping[int, LoopDisk]) -> list[str]:
    """Those sites lose their power. Returns the names of their programs."""
    names = [member.name for member in cluster.layout.members if member.site in disks]
    cluster.signal(names, signal.SIGSTOP)
    for disk in disks.values():
        disk.lose_power()
    cluster.kill(names)
    for disk in disks.values():
        disk.start_again()
    return names


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_keys_and_certificates_outlast_it(tmp_path: Path, kind: str) -> None:
    """Hosts may have their certificates by then, and an authority that is lost can never sign for them again."""
    with loop_disk(tmp_path / "disk", kind) as disk:
        folder = disk.folder / "new" / "pki"
        for command in (["authority"], ["person", "ann", "reader"], ["renew", "ann", "--yes"]):
            done = in_process(tmp_path, "pki", *command, "--folder", str(folder))
            assert done.returncode == 0, done.stderr
            before = _files(folder)
            disk.lose_power()
            disk.start_again()
            assert _files(folder) == before


def _files(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.glob("*")}


@pytest.mark.slow
def test_p1_a_standalone_its_backup_and_an_export_outlast_it(tmp_path: Path) -> None:
    """P1: each is on a disk of its own, so that no sync of one saves another."""
    with ExitStack() as ends:
        data, backups, exports = disks = [ends.enter_context(loop_disk(tmp_path / name, "xfs")) for name in "abc"]
        single = ends.enter_context(closing(Single(tmp_path)))
        options = ("--data", str(data.folder / "data"), "--port", str(single.port))
        single.start(*options)
        run_sql(single.address, "CREATE TABLE t (ts TIMESTAMP TIME INDEX, v DOUBLE); INSERT INTO t VALUES (1, 1)")
        single.command("backup", "create", str(backups.folder / "kept"))
        run_sql(single.address, "INSERT INTO t VALUES (2, 2)")
        single.command("export", "t", str(exports.folder / "new" / "before"))
        single.kill()
        for disk in disks:
            disk.lose_power()
        for disk in disks:
            disk.start_again()
        single.start(*options)
        single.command("backup", "verify", str(backups.folder / "kept"))
        single.command("export", "t", str(tmp_path / "after"))
        for folder in (exports.folder / "new" / "before", tmp_path / "after"):
            assert sorted(pq.read_table(folder / "000001.parquet")["v"].to_pylist()) == [1, 2]


@pytest.mark.long
def test_a_local_cluster_starts_again_after_it(tmp_path: Path) -> None:
    """With an empty cluster.json, all that could be done with its data was to delete it."""
    with loop_disk(tmp_path / "disk", "xfs") as disk:
        try:
            for _ in range(2):
                done = metactl(disk.folder, "dev", "up", "--detach")
                assert done.returncode == 0, done.stderr
                _kill_all_in(disk.folder)
                sync_folder(disk.folder)  # a sync of anything brings the newest names to the disk, and not their bytes
                disk.lose_power()
                disk.start_again()
                until("its supervisor has ended", lambda: not _runs(disk.folder / ".metasrv-dev"))
                assert json.loads((disk.folder / "context.json").read_text())["cluster_id"]
        finally:
            _kill_all_in(disk.folder)


def _runs(folder: Path) -> bool:
    state = read_state(folder)
    assert state is not None
    return state.runs


def _kill_all_in(folder: Path) -> None:
    for process in psutil.process_iter(["cwd"]):
        if Path(process.info["cwd"] or "/").is_relative_to(folder):
            with suppress(psutil.NoSuchProcess):  # it has ended with its parent
                process.kill()

"""Two of three sites are lost for good, with all that they had: what an operator does then, on real processes."""

import random
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import pytest

from groundwork.core.wire import table_from_wire
from groundwork.objects.site import BEGUN_AGAIN
from metactl.asking import Metasrv
from metactl.drill.inputs import TABLE, create_table_sql, files_under
from metactl.drill.ledger import Row
from metactl.drill.lines import LineProtocol
from metactl.drill.routing import serving, table_serves
from metactl.drill.sql import SqlFailed, read_back, run_sql
from metactl.drill.verify import check
from metactl.drill.waiting import until
from metactl.drill.workload import Workload
from metactl.local.cluster import Cluster
from metactl.local.layout import Layout, LocalTiming, plan_layout, ports_needed
from metactl.local.ports import PortHolder
from metactl.stores import statuses
from metasrv.core.stores import told
from tests.integration.cluster.metactl_runner import METACTL, in_process, metactl

LEFT = 2  # the site that is left


class Running(NamedTuple):
    """Three sites, of which `LEFT` and the first have datanodes."""

    cluster: Cluster
    client: Metasrv
    frontend: str
    stores: list[str]


@contextmanager
def _three_sites(folder: Path) -> Iterator[Running]:
    ports = PortHolder()
    taken = ports.take(ports_needed((1, LEFT), "sites"))
    layout = plan_layout(folder, taken, LocalTiming(1_200, 200), datanode_sites=(1, LEFT), stores="sites")
    client, stores = Metasrv(layout.metasrv_addresses, layout.cluster_id), [m.listen for m in layout.of("store")]
    try:
        with Cluster(layout) as cluster:
            cluster.start()
            cluster.wait_ready()
            yield Running(cluster, client, layout.of("frontend")[1].http, stores)
    finally:
        client.close()
        ports.close()


def _ask(now: Running, *command: str) -> str:
    """What `metactl` says."""
    layout = now.cluster.layout
    named = ("--metasrv", ",".join(layout.metasrv_addresses), "--cluster-id", layout.cluster_id)
    run = metactl if command[0] in ("backup", "restore") else in_process  # their connections end with the process
    shown = run(layout.folder, *named, *command)
    assert shown.returncode == 0 or command == ("doctor",), shown  # that one exits with 1 where it found something
    return " ".join(shown.stdout.split())


def _lose_two_sites(now: Running, spoil: Callable[[Path], None] = lambda _: None) -> None:
    """For good; then do what the page says. `spoil` gets the folder of the store that is left."""
    cluster, folder = now.cluster, now.cluster.layout.folder
    if cluster.running(f"store-{LEFT}"):
        until("all is in all sites", lambda: "every object is in" in told(statuses(now.stores, None)))
    lost = [member.name for member in cluster.layout.members if member.site != LEFT]
    cluster.kill([*lost, f"store-{LEFT}", f"metasrv-{LEFT}"])
    for name in lost:
        shutil.rmtree(folder / name)
    spoil(folder / f"store-{LEFT}")
    still_runs = cluster.running(datanode := f"dn-{LEFT}")
    _begin_again(cluster)
    if still_runs:  # it must not append behind what the new stores lack; systemd starts it again
        until("the datanode ends", lambda: not cluster.running(datanode))
        lines = cluster.layout.log_path(datanode).read_text().splitlines()
        its_own = [line for line in lines if not line.startswith(f"{datanode} died, and its witness")]
        assert its_own[-1] == f"error: {BEGUN_AGAIN}"
        cluster.spawn(datanode)
    for name in ("dn-1", "fe-1"):
        cluster.spawn(name)


@pytest.mark.long
@pytest.mark.timeout(300)  # nearly everything starts twice
def test_the_last_of_three_sites_begins_again(tmp_path: Path) -> None:
    """Two sites are lost for good: stores and metasrv begin again from what the third has, and every row is there."""
    rows = list(files_under(Path(pytest.__file__).parents[1], 400))
    with _three_sites(tmp_path) as now:
        run_sql(now.frontend, create_table_sql(TABLE, 6))
        until("every region serves", lambda: table_serves(lambda: now.client.routes(TABLE)))
        load = Workload(table_from_wire(now.client.routes(TABLE).table), LineProtocol([now.frontend], TABLE), 2, seed=1)
        load.bulk_load(rows)
        until("all is in all sites", lambda: "every object is in" in told(statuses(now.stores, None)))
        for command in ("stores", "status"):
            assert "any one site may be lost: every object is in all three" in _ask(now, command)
        assert "store-1" in _ask(now, "explain", "store-1")
        _lose_two_sites(now)
        until("every region serves again", lambda: serving(now.client.routes(TABLE)))
        load.bulk_load([Row("/after", "", 1, 1)])
        load.stop()
        verdict = check(load.ledger, read_back(now.frontend, TABLE))
        assert (verdict.lost, verdict.wrong, verdict.acked) == (0, 0, len(rows) + 1), verdict.examples


@pytest.mark.long
@pytest.mark.timeout(300)
def test_the_last_site_begins_again_though_it_still_copied_a_file(tmp_path: Path) -> None:
    """The rest of the region comes back with the commands of the page, and an operator reads how much is lost."""
    with _three_sites(tmp_path) as now:
        run_sql(now.frontend, "CREATE TABLE notes (k STRING, ts TIMESTAMP TIME INDEX, text STRING, PRIMARY KEY (k))")
        until("the region serves", lambda: table_serves(lambda: now.client.routes("notes")))
        chance = random.Random(1)
        for key, size in (("small", 10), ("large", 500_000), ("in the log", 10)):
            text = chance.randbytes(size).hex()
            run_sql(now.frontend, f"INSERT INTO notes VALUES ('{key}', 1, '{text}')")
            if key != "in the log":
                run_sql(now.frontend, "ADMIN flush_table('notes')")

        def spoil(store: Path) -> None:
            for large in (store / "bodies" / "large").iterdir():  # a file, and the part of the log that came into it
                large.unlink()

        _lose_two_sites(now, spoil)
        until("the region serves again", lambda: serving(now.client.routes("notes")))
        until("all know what is lost", lambda: "lost for good, since no site has them: " in _ask(now, "stores"))
        with pytest.raises(SqlFailed, match="is lost: no site has a copy of it any more"):
            run_sql(now.frontend, "SELECT k FROM notes")
        until("an operator is asked", lambda: "nothing can be written to region" in _ask(now, "doctor"))
        assert "files are lost, with 1 row;" in _ask(now, "explain", "notes.0")
        said = _ask(now, "accept-loss", "notes.0", "--yes", "--wait")
        assert " explain " in said and "procedure" not in said
        assert run_sql(now.frontend, "SELECT k FROM notes ORDER BY k") == [["in the log"], ["small"]]
        run_sql(now.frontend, "INSERT INTO notes VALUES ('after', 1, '')")


@pytest.mark.long
@pytest.mark.timeout(300)
def test_columns_that_the_last_replica_never_heard_of_come_back(tmp_path: Path) -> None:
    """Else the next new column has the version of the lost one, and its values are stored under that one's name."""
    with _three_sites(tmp_path) as now:
        for name in ("gone", "notes"):
            run_sql(now.frontend, f"CREATE TABLE {name} (k STRING, ts TIMESTAMP TIME INDEX, PRIMARY KEY (k))")
            run_sql(now.frontend, f"INSERT INTO {name} VALUES ('before', 1)")
        layout = now.cluster.layout
        with closing(Metasrv([layout.member(f"metasrv-{LEFT}").listen], layout.cluster_id)) as last:
            until("the last replica has both tables", lambda: len(last.tables()) == 2)
        now.cluster.kill([f"metasrv-{LEFT}"])
        run_sql(now.frontend, "DROP TABLE gone")
        run_sql(now.frontend, "ALTER TABLE notes ADD COLUMN earlier BIGINT")
        run_sql(now.frontend, "INSERT INTO notes (k, ts, earlier) VALUES ('a', 1, 1)")
        _lose_two_sites(now)
        until("the region serves again", lambda: serving(now.client.routes("notes")))
        for key, column in (("b", "later"), ("c", "last")):
            run_sql(now.frontend, f"ALTER TABLE notes ADD COLUMN {column} BIGINT")
            run_sql(now.frontend, f"INSERT INTO notes (k, ts, {column}) VALUES ('{key}', 1, 2)")
        assert run_sql(now.frontend, "SELECT k, later FROM notes WHERE k = 'b'") == [["b", 2]]
        assert run_sql(now.frontend, "SELECT k, earlier FROM notes WHERE earlier IS NOT NULL") == [["a", 1]]
        assert run_sql(now.frontend, "SHOW TABLES") == [["notes"]]


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_region_whose_move_the_last_store_has_missed_serves_again(tmp_path: Path) -> None:
    """The last replica knows where the region left its lane, and the last store does not have the lane up to there."""
    with _three_sites(tmp_path) as now:
        run_sql(now.frontend, "CREATE TABLE notes (k STRING, ts TIMESTAMP TIME INDEX, PRIMARY KEY (k))")
        run_sql(now.frontend, "INSERT INTO notes VALUES ('before', 1)")

        written = max(_revisions(now))
        until("all stores have that row", lambda: min(_revisions(now)) >= written)
        now.cluster.kill([f"store-{LEFT}"])
        run_sql(now.frontend, "INSERT INTO notes VALUES ('missed', 1)")
        _ask(now, "migrate", "notes.0", "--yes", "--wait")
        # A new owner that has not flushed yet has the missed row in its memory, and would save it.
        _lose_two_sites(now, lambda _: now.cluster.kill([f"dn-{LEFT}"]))
        now.cluster.spawn(f"dn-{LEFT}")
        until("the region serves again", lambda: serving(now.client.routes("notes")))
        run_sql(now.frontend, "INSERT INTO notes VALUES ('after', 1)")
        assert run_sql(now.frontend, "SELECT k FROM notes ORDER BY k") == [["after"], ["before"]]


@pytest.mark.long
@pytest.mark.timeout(300)
def test_backups_and_events_that_were_ahead_of_the_last_site_go_on(tmp_path: Path) -> None:
    """P1: that site was down before the disaster. So versions of manifests, and revisions, are used again."""
    with _three_sites(tmp_path) as now:
        store = ("backups", "--config", str(now.cluster.layout.config_path("dn-1")))

        def flushed(key: str) -> None:
            run_sql(now.frontend, f"INSERT INTO notes VALUES ('{key}', 1)")
            run_sql(now.frontend, "ADMIN flush_table('notes')")

        run_sql(now.frontend, "CREATE TABLE notes (k STRING, ts TIMESTAMP TIME INDEX, PRIMARY KEY (k))")
        flushed("before")
        written, decided = max(_revisions(now)), now.client.status().revision
        until("all stores have that row", lambda: min(_revisions(now)) >= written)
        until("all know the table", lambda: min(r.applied_revision for r in now.client.status().replicas) >= decided)
        now.cluster.kill([f"store-{LEFT}", f"metasrv-{LEFT}"])
        for n in range(6):
            flushed(f"lost {n}")
        _ask(now, "backup", "create", *store)
        _ask(now, "pause", "cluster", "--for=1m", "--yes")
        events = now.client.events(follow=True)
        lost = next(event for event in events if event.kind == "pause")

        _lose_two_sites(now, lambda _: now.cluster.kill([f"dn-{LEFT}"]))
        begun = next(event for event in events if event.generation == 2)
        assert begun.kind == "bootstrap" and begun.revision <= lost.revision
        until("the region serves again", lambda: serving(now.client.routes("notes")))
        flushed("after")
        _ask(now, "backup", "create", *store)
        _ask(now, "restore", *store, "--table=notes", "--as=back", "--yes")
        assert run_sql(now.frontend, "SELECT k FROM back ORDER BY k") == [["after"], ["before"]]


@pytest.mark.long
@pytest.mark.timeout(300)
def test_p1_the_log_stays_where_only_the_disks_of_two_stores_are_lost(tmp_path: Path) -> None:
    """P1: metasrv knew of a flush that the last store had missed, and had datanodes delete the log that it had."""
    with _three_sites(tmp_path) as now:
        cluster, datanodes = now.cluster, ["dn-1", f"dn-{LEFT}"]
        run_sql(now.frontend, "CREATE TABLE notes (k STRING, ts TIMESTAMP TIME INDEX, PRIMARY KEY (k))")
        run_sql(now.frontend, "INSERT INTO notes VALUES ('before', 1)")
        written = max(_revisions(now))
        until("all stores have that row", lambda: min(_revisions(now)) >= written)
        cluster.kill([f"store-{LEFT}"])
        _ask(now, "migrate", "notes.0", "--yes", "--wait")
        logs = [cluster.layout.log_path(name) for name in datanodes]
        until("the log is trimmed", lambda: any("lane_trimmed" in log.read_text() for log in logs))
        cluster.kill(datanodes)

        _one_begins_again(cluster, "store", "sitestore")
        cluster.spawn("dn-1")
        until("the datanode ends", lambda: not cluster.running("dn-1"))
        assert "type `metasrv begin-again`" in logs[0].read_text()
        _one_begins_again(cluster, "metasrv", "metasrv")
        for name in datanodes:
            cluster.spawn(name)
        until("the region serves again", lambda: serving(now.client.routes("notes")))
        assert run_sql(now.frontend, "SELECT k FROM notes") == [["before"]]


def _revisions(now: Running) -> list[int]:
    return [status.revision if status else 0 for status in statuses(now.stores, None).values()]


def _one_begins_again(cluster: Cluster, kind: str, program: str) -> None:
    """By the command of that program, from what it has in the site that is left."""
    folder, names, left = cluster.layout.folder, [m.name for m in cluster.layout.of(kind)], f"{kind}-{LEFT}"
    cluster.kill([name for name in names if cluster.running(name)])
    typed = ["begin-again", f"--config={cluster.layout.config_path(left)}", "--generation=2", "--yes"]
    subprocess.run([METACTL.with_name(program), *typed], check=True)
    for name in set(names) - {left}:
        shutil.rmtree(folder / name)
        shutil.copytree(folder / left / "generation-2" / name, folder / name)
    cluster.layout = _told(cluster.layout, names)
    for name in names:
        cluster.spawn(name)
    cluster.wait_ready(names)


def _begin_again(cluster: Cluster) -> None:
    """What the guide says: one command, the copies, the setting, and the start of all stores and replicas."""
    folder, files = cluster.layout.folder, cluster.layout.folder / "files"
    files.mkdir()
    for kind, file in (("store", "sitestore.toml"), ("metasrv", "metasrv.toml")):
        shutil.copy(cluster.layout.config_path(f"{kind}-{LEFT}"), files / file)
    done = in_process(folder, "begin-again", "new", "--config", "files", "--yes")
    assert done.returncode == 0, done.stderr
    for begins in (folder / "new/127.0.0.1").iterdir():
        shutil.copytree(begins, folder / begins.name, dirs_exist_ok=True)
    names = [member.name for member in cluster.layout.members if member.kind in ("store", "metasrv")]
    cluster.layout = _told(cluster.layout, names)
    for name in names:
        cluster.spawn(name)
    cluster.wait_ready(names)


def _told(layout: Layout, names: list[str]) -> Layout:
    """The same, in which the configuration of these says that they are of generation 2."""
    members = tuple(
        replace(m, settings={**m.settings, "generation": 2}) if m.name in names else m for m in layout.members
    )
    told = replace(layout, members=members)
    told.write()
    return told

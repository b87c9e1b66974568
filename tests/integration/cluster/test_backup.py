"""`metactl backup` and `metactl restore` on real processes: taken while somebody writes, and brought back elsewhere."""

import json
import re
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from metactl.drill.waiting import until
from metactl.local import standalone
from metasrv_backup.core.documents import STAYING, Staying, encode
from tests.integration.cluster.metactl_runner import METACTL, environment, in_process
from tests.integration.cluster.test_dev_cluster import http
from tests.ports import free_ports
from tests.programs import running


@contextmanager
def _followed(folder: Path) -> Iterator[Path]:
    """The place of a follower that takes one backup, and then only copies the log."""
    settings, kept = [f"{key}={value}" for key, value in environment(folder).items()], folder / "kept"
    with running("/usr/bin/env", "-i", *settings, str(METACTL), "backup", "follow", str(kept), "--every", "1h"):
        yield kept


@contextmanager
def database(folder: Path, name: str) -> Iterator[str]:
    """A standalone that is ready; the address of its frontend. metactl finds it by itself."""
    standalone.write_settings(folder / name, standalone.PORT)
    ports = dict(zip((4000, 4001, 4002, 4003, 4004, 4101, 4102), free_ports(7), strict=True))
    for file in (folder / name).glob("*.toml"):
        text = file.read_text()
        for before, port in ports.items():
            text = text.replace(f"127.0.0.1:{before}", f"127.0.0.1:{port}")
        file.write_text(text)
    context = folder / "context.json"
    context.unlink(missing_ok=True)
    settings = [f"{key}={value}" for key, value in environment(folder).items()]
    command = ("/usr/bin/env", "-i", *settings, str(METACTL), "standalone", "--data", str(folder / name))
    with running(*command) as process:
        until("it listens", lambda: context.exists() or process.poll() is not None)
        yield f"127.0.0.1:{ports[4000]}"


def rows(address: str, sql: str) -> Any:
    """What a query gives."""
    return json.loads(http(address, "/v1/sql", f"sql={sql}"))["output"][0]["records"]["rows"]


def write(address: str, first: int, count: int, value: int) -> None:
    """So many rows of one minute each."""
    lines = (f"cpu,host=h{n % 7} v={value}i {n * 60_000_000_000}" for n in range(first, first + count))
    http(address, "/v1/influxdb/write?db=public", "\n".join(lines))


def altered(address: str) -> None:
    """A table with rows that are older than some of its columns, and a view of it, in a database of their own."""
    for sql in (
        "CREATE DATABASE plant",
        "CREATE TABLE plant.m (host STRING, ts TIMESTAMP TIME INDEX, a INT, b DOUBLE, PRIMARY KEY(host))",
        "INSERT INTO plant.m (host, ts, a, b) VALUES ('x', 1000, 1, 1.5), ('y', 2000, 2, 2.5)",
        "ADMIN flush_table('plant.m')",
        "ALTER TABLE plant.m RENAME COLUMN a TO c",
        "ALTER TABLE plant.m DROP COLUMN b",
        "ALTER TABLE plant.m ADD COLUMN b DOUBLE",
        "INSERT INTO plant.m (host, ts, c, b) VALUES ('z', 3000, 3, 3.5)",
        "DELETE FROM plant.m WHERE host='y'",
        "CREATE VIEW plant.v AS SELECT host, c, b FROM plant.m",
    ):
        http(address, "/v1/sql", f"sql={sql}")


@pytest.mark.long
def test_a_moment_comes_back(tmp_path: Path) -> None:
    """P1: what came behind the last backup is in the log that was copied: up to a moment, and all of it elsewhere."""
    with database(tmp_path, "first") as address:
        write(address, 0, 500, 1)
        settings = [f"{key}={value}" for key, value in environment(tmp_path).items()]
        follow = ("backup", "follow", str(tmp_path / "kept"), "--every", "1h")
        log = tmp_path / "kept" / "log"

        def copied(word: bytes) -> bool:
            return any(word in path.read_bytes() for path in log.rglob("*") if path.is_file())

        with running("/usr/bin/env", "-i", *settings, str(METACTL), *follow):
            until("there is a backup", lambda: any((tmp_path / "kept").glob("backups/*")))
            http(address, "/v1/influxdb/write?db=public", "late,host=x v=1i 1")
            until("the new table is in the next one", lambda: len(list((tmp_path / "kept").glob("backups/*"))) > 1)
            write(address, 500, 500, 1)
            http(address, "/v1/influxdb/write?db=public", "cpu,host=before v=1i 1")
            moment = datetime.now(UTC).isoformat()
            http(address, "/v1/influxdb/write?db=public", "cpu,host=behind v=1i 2")
            until("both are copied", lambda: copied(b"behind"))
            http(address, "/v1/sql", "sql=DROP TABLE cpu")
        assert "the copied log is whole" in in_process(tmp_path, "backup", "verify", "kept").stdout
        plan = in_process(tmp_path, "restore", "kept", "--to", moment, "--table", "cpu", "--yes")
        asked = f"s before {moment[:10]} {moment[11:19]}; clocks differed by up to "
        assert (plan.returncode, asked in plan.stdout) == (0, True), plan
        assert rows(address, "SELECT count(*) FROM cpu") == [[1_001]]
        early = in_process(tmp_path, "restore", "kept", "--to", "2020-01-01", "--yes")
        assert (early.returncode, "the first that there is was complete at" in early.stderr) == (2, True)
        late = in_process(tmp_path, "restore", "kept", "--to", "2120-01-01T00:00:00+02:00", "--yes")
        assert (late.returncode, "2119-12-31 22:00:00 UTC is in the future" in late.stderr) == (2, True)
    with database(tmp_path, "second") as address:
        assert in_process(tmp_path, "restore", "kept", "--yes").returncode == 0
        assert rows(address, "SELECT count(*) FROM cpu") == [[1_002]]
        assert rows(address, "SELECT count(*) FROM late") == [[1]]


@pytest.mark.long
def test_the_log_has_a_column_that_only_the_catalog_of_the_backup_knows(tmp_path: Path) -> None:
    """P1: a manifest gets a column with the first such row, and that came behind the backup."""
    with database(tmp_path, "first") as address:
        write(address, 0, 1, 1)
        http(address, "/v1/sql", "sql=ADMIN flush_table('cpu')")
        http(address, "/v1/sql", "sql=ALTER TABLE cpu ADD COLUMN more BIGINT")
        with _followed(tmp_path) as kept:
            until("there is a backup", lambda: any(kept.glob("backups/*")))
            http(address, "/v1/influxdb/write?db=public", "cpu,host=behind v=1i,more=7i 1")
            until("it is copied", lambda: any(b"behind" in path.read_bytes() for path in kept.glob("log/*/*/*/*")))
        done = in_process(tmp_path, "restore", "kept", "--table", "cpu", "--as", "again", "--yes")
        assert rows(address, "SELECT count(*), sum(more) FROM again") == [[2, 7]], done


@pytest.mark.long
def test_the_copied_log_has_the_rows_of_a_file_that_was_lost_before_any_backup(tmp_path: Path) -> None:
    """P1: the next backup takes them from there, so they come back also after that log is gone."""
    with database(tmp_path, "first") as address:
        write(address, 0, 1, 1)
        with _followed(tmp_path) as kept:
            until("there is a backup", lambda: any(kept.glob("backups/*")))
            http(address, "/v1/influxdb/write?db=public", "cpu,host=behind v=1i 1")
            until("it is copied", lambda: any(b"behind" in path.read_bytes() for path in kept.glob("log/*/*/*/*")))
        backed_up = set((tmp_path / "first").rglob("*.parquet"))
        http(address, "/v1/sql", "sql=ADMIN flush_table('cpu')")
        (file,) = set((tmp_path / "first").rglob("*.parquet")) - backed_up
        file.unlink()
        moment = datetime.now(UTC).isoformat()
        taken = in_process(tmp_path, "backup", "create", "kept")
        assert "incomplete: 1 region" in taken.stdout, taken
        for name, to in (("newest", ()), ("earlier", ("--to", moment)), ("pruned", ())):
            if name == "pruned":
                shutil.rmtree(kept / "log")
            done = in_process(tmp_path, "restore", "kept", *to, "--table", "cpu", "--as", name, "--yes")
            assert rows(address, f"SELECT count(*) FROM {name}") == [[2]], done


@pytest.mark.long
def test_the_plan_names_the_moment_of_its_views_where_no_row_came_behind_the_backup(tmp_path: Path) -> None:
    """It had named only the moment up to which the log was copied. A view that was made before that was missing."""
    with database(tmp_path, "first") as address:
        write(address, 0, 1, 1)
        with _followed(tmp_path) as kept:
            until("the log is copied", lambda: any(kept.glob("copied/**/*")))
            first = set(kept.glob("copied/**/*"))
            until("and once more", lambda: set(kept.glob("copied/**/*")) - first)
        plan = in_process(tmp_path, "restore", "kept", "--table", "cpu", "--as", "again", "--dry-run").stdout
        assert "and the log behind" not in plan and "names, columns and views are as they were at" in plan, plan


@pytest.mark.timeout(300)
def test_what_was_backed_up_comes_back(tmp_path: Path) -> None:
    """P1: every row acknowledged before a backup is in it, with writers at work; it comes back here and elsewhere."""

    def ask(*arguments: str) -> str:
        done = in_process(tmp_path, *arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    with database(tmp_path, "first") as address:
        altered(address)
        write(address, 0, 1_000, 1)
        first = in_process(tmp_path, "backup", "create", "kept")
        assert "2 tables with 1,004 rows" in first.stdout
        assert "is on the disk that has the data, too" in first.stderr
        stopped, written = threading.Event(), [1_000]

        def go_on() -> None:
            while not stopped.is_set():
                write(address, written[0], 10, 1)
                written[0] += 10

        writer = threading.Thread(target=go_on)
        writer.start()
        acknowledged = written[0]
        try:
            record = json.loads(ask("-o", "json", "backup", "create", "kept"))
        finally:
            stopped.set()
            writer.join()
        assert acknowledged <= record["rows"] - 4 <= written[0]
        assert record["copied_files"] < record["files"]
        assert "backup 2 is whole" in ask("backup", "verify", "kept")
        assert "2 were compared with their owners" in ask("proof", "kept")
        done = json.loads(ask("-o", "json", "status"))["backups"]
        assert [(one["kind"], one["number"]) for one in done] == [("backup", 2), ("proof", 2)]
        refused = in_process(tmp_path, "restore", "kept", "--yes")
        assert (refused.returncode, "the cluster has tables already" in refused.stderr) == (2, True)
        unasked = in_process(tmp_path, "restore", "kept", "1", "--table", "cpu", "--as", "before")
        assert (unasked.returncode, "--yes: there is nobody to ask" in unasked.stderr) == (2, True)
        assert "The restore also opens 1 table, which is not measured" in unasked.stdout
        assert ["before"] not in rows(address, "SHOW TABLES")
        ask("restore", "kept", "1", "--table", "cpu", "--as", "before", "--yes")
        assert rows(address, "SELECT count(*) FROM before") == [[1_000]]
        assert rows(address, "SELECT count(*) FROM cpu") == [[written[0]]]
        http(address, "/v1/sql", "sql=DROP DATABASE plant")
        ask("restore", "kept", "--database", "plant", "--yes")
        assert rows(address, "SELECT host, c, b FROM plant.v ORDER BY host") == [["x", 1, None], ["z", 3, 3.5]]
        file = max((tmp_path / "kept/files").rglob("*.parquet.*"), key=lambda path: path.stat().st_size)  # of cpu
        whole = file.read_bytes()
        file.write_bytes(whole + b"x")
        failed = in_process(tmp_path, "proof", "kept")
        assert (failed.returncode, "2 failed its proof" in failed.stderr) == (1, True), failed
        assert "the last proof of a backup found 1 fault" in in_process(tmp_path, "doctor").stdout
        ask("backup", "create", "kept")
        assert file.read_bytes() == whole
        assert "backup 2 is proven" in ask("proof", "kept", "2")
    with database(tmp_path, "second") as address:
        assert "done" in ask("restore", "kept", "2", "--yes")
        write(address, 0, 5, 2)
        assert rows(address, "SELECT count(*), sum(v) FROM cpu") == [[record["rows"] - 4, record["rows"] + 1]]
        assert rows(address, "SELECT * FROM plant.v ORDER BY host") == [["x", 1, None], ["z", 3, 3.5]]


@pytest.mark.slow
def test_a_backup_that_began_again_says_how_long_it_took_in_all(tmp_path: Path) -> None:
    """It named the time of its last attempt, and no other. A list that counts backup 1 no more takes that number."""
    with database(tmp_path, "first") as address:
        write(address, 0, 1, 1)
        (tmp_path / "kept" / STAYING).mkdir(parents=True)
        (tmp_path / "kept" / f"{STAYING}1-a").write_bytes(encode(Staying(1, ())))
        taken = in_process(tmp_path, "backup", "create", "kept")
        assert "another process finished backup 1 first, so this one begins again\n" in taken.stderr, taken
        took = re.search(r"backup 2 is done: .*; it took (\S+) s in 2 attempts, and the last (\S+) s", taken.stdout)
        assert took and float(took[1]) >= float(took[2]), taken


@pytest.mark.slow
def test_a_backup_shows_its_views(tmp_path: Path) -> None:
    """Whoever misses one can find the last backup that has it."""
    with database(tmp_path, "first") as address:
        altered(address)
        in_process(tmp_path, "backup", "create", "kept")
    assert in_process(tmp_path, "backup", "show", "kept").stdout.split()[-2:] == ["view", "plant/v"]

"""A file is damaged in a real bucket, and an operator does what docs/backup.md says."""

import os
import urllib.error
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from obstore.store import S3Store

from metactl.drill.waiting import until
from tests.integration.cluster.metactl_runner import METACTL, environment, in_process, metactl
from tests.integration.cluster.test_backup import rows
from tests.integration.cluster.test_dev_cluster import ask_json, frontend_of, http
from tests.programs import running
from tests.services import ASKED_FOR
from tests.services.kafka import kafka_broker
from tests.services.s3 import BUCKET, s3_bucket

PLACE = f"s3://{BUCKET}/kept"


class Operator:
    """Of a cluster with the table `cpu`. The S3 server keeps each object as a file, which can rot."""

    def __init__(self, folder: Path, in_kafka: bool) -> None:
        self.folder, self.in_kafka, self.address = folder, in_kafka, frontend_of(folder)
        self.live, self.kept = folder / "s3" / BUCKET / "live", folder / "s3" / BUCKET / "kept"

    def ask(self, *arguments: str) -> str:
        """A command that succeeds."""
        done = in_process(self.folder, *arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def write(self, host: str) -> None:
        """One row."""
        http(self.address, "/v1/sql", f"sql=INSERT INTO cpu VALUES ('{host}', 1)")

    def hosts(self, table: str = "cpu") -> list[str]:
        """Of all rows."""
        return [host for (host,) in rows(self.address, f"SELECT host FROM {table} ORDER BY host")]

    def flush(self) -> Path:
        """The new file."""
        before = set(self.live.rglob("*.parquet"))
        http(self.address, "/v1/sql", "sql=ADMIN flush_table('cpu')")
        (file,) = set(self.live.rglob("*.parquet")) - before
        return file

    def finds_the_loss(self, file: Path) -> None:
        """A query names the file, and then the region takes no writes."""
        with pytest.raises(urllib.error.HTTPError) as failed:
            self.hosts()
        assert str(file.relative_to(self.live)) in failed.value.read().decode()
        until("it is reported", lambda: in_process(self.folder, "accept-loss", "1.0", "--dry-run").returncode == 0)
        with pytest.raises(urllib.error.HTTPError) as failed:
            self.write("refused")
        assert "accept-loss" in failed.value.read().decode()

    def accepts_the_loss(self) -> None:
        """The command only begins it."""

        def route() -> Any:
            return ask_json(self.folder, "routes", "cpu")["routes"][0]

        before = route()["epoch"]
        self.ask("accept-loss", "1.0", "--yes")
        until("it is opened anew", lambda: (now := route())["epoch"] > before and now["phase"] == "SERVING")


@pytest.fixture(params=["s3", "kafka"])
def operator(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Operator]:
    """Files and backups are in S3. The log is there too, or in Kafka."""
    if request.param not in ASKED_FOR:
        pytest.skip("make test-services runs this")
    with ExitStack() as ends:
        bucket = ends.enter_context(s3_bucket(tmp_path / "s3"))
        monkeypatch.setenv("BACKUP_ENDPOINT", bucket.s3_endpoint)
        options = [f"--store=s3://{BUCKET}/live", f"--store-endpoint={bucket.s3_endpoint}", f"--pid={os.getpid()}"]
        if request.param == "kafka":
            (tmp_path / "broker").mkdir()
            options += ["--log=kafka", f"--log-brokers={ends.enter_context(kafka_broker(tmp_path / 'broker'))}"]
        done = metactl(tmp_path, "dev", "up", "--detach", "--dir=here", *options)
        assert done.returncode == 0, done.stderr
        ends.callback(metactl, tmp_path, "dev", "down", "--dir=here")
        one = Operator(tmp_path, request.param == "kafka")
        http(one.address, "/v1/sql", "sql=CREATE TABLE cpu (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX)")
        yield one


def _rot(file: Path) -> None:
    with file.open("r+b") as opened:
        opened.seek(20)
        opened.write(b"rot")


@pytest.mark.timeout(400)
def test_a_file_is_put_back_and_another_is_given_up(operator: Operator) -> None:
    """P1: a backup has the first. The rows of the second are in the copied log, unless the log is in Kafka."""
    operator.write("backed-up")
    file = operator.flush()
    operator.ask("backup", "create", PLACE)
    _rot(file)
    operator.finds_the_loss(file)
    (copy,) = operator.kept.glob(f"files/{file.relative_to(operator.live)}.*")
    bucket = S3Store(BUCKET, endpoint=os.environ["BACKUP_ENDPOINT"], client_options={"allow_http": True})
    bucket.copy(f"kept/{copy.relative_to(operator.kept)}", f"live/{file.relative_to(operator.live)}")
    assert operator.hosts() == ["backed-up"]
    operator.accepts_the_loss()
    # Else the region flushes by itself five seconds after it was opened anew, and may take the next row along.
    http(operator.address, "/v1/sql", "sql=ADMIN flush_table('cpu')")

    settings = [f"{key}={value}" for key, value in environment(operator.folder).items()]
    with running("/usr/bin/env", "-i", *settings, str(METACTL), "backup", "follow", PLACE, "--every", "1h"):
        until("it has taken a backup", (operator.kept / "backups/0000000002").exists)
        operator.write("logged")
        if not operator.in_kafka:
            until("it is copied", lambda: any(b"logged" in p.read_bytes() for p in operator.kept.glob("log/*/*/*/*")))
    _rot(file := operator.flush())
    assert "incomplete: 1 region" in operator.ask("backup", "create", PLACE)
    operator.finds_the_loss(file)
    said = operator.ask("restore", PLACE, "3", "--table", "cpu", "--as", "rescued", "--yes")
    assert ("incomplete: " in said, "rows from the copied log were added" in said) == (True, not operator.in_kafka)
    rescued = ["backed-up"] if operator.in_kafka else ["backed-up", "logged"]
    assert operator.hosts("rescued") == rescued
    operator.accepts_the_loss()
    assert operator.hosts() == ["backed-up"]
    http(operator.address, "/v1/sql", "sql=INSERT INTO cpu SELECT * FROM rescued")
    assert operator.hosts() == rescued
    assert "incomplete" not in operator.ask("backup", "create", PLACE)
    assert "is proven" in operator.ask("proof", PLACE)

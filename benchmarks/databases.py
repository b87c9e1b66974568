"""The databases that `benchmarks.peers` compares: how each is started alone, written to, made to flush, and asked.

A database takes part when its program is on PATH: `influxd` (1.x), `victoria-metrics`, and for QuestDB `java`, with
QUESTDB_JAR naming its archive.
"""

import contextlib
import http.client
import json
import os
import shutil
import subprocess
import time
import urllib.parse
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.local_cluster import Bench, running
from benchmarks.questions import FLOATS, HOUR_S, INTEGERS, START_S, STEP_S, datanode
from groundwork.protos.datanode.v1 import datanode_pb2
from metactl.local.layout import LocalTiming
from tests.ports import free_ports

READY_S = 60.0
FIELDS = (*FLOATS, *INTEGERS)
Answer = list[float]


class Span(NamedTuple):
    """Some hosts, from one hour to another."""

    first: int
    last: int
    hosts: tuple[str, ...]

    def where(self, column: str, zone: str = "") -> str:
        hosts = " OR ".join(f"hostname = '{host}'" for host in self.hosts)
        return f"({hosts}) AND {column} >= '{moment(self.first)}{zone}' AND {column} < '{moment(self.last)}{zone}'"


class Asked(NamedTuple):
    """One question, in each language: the path and parameters of a GET."""

    path: str
    parameters: Mapping[str, str]


def moment(hour: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(START_S + hour * HOUR_S))


def spans(hours: int) -> tuple[Span, Span]:
    return Span(hours // 2, hours // 2 + 1, ("host_42",)), Span(0, hours, tuple(f"host_{n}" for n in range(40, 48)))


def sql_questions(hours: int, column: str, minute: str, hour: str, last: str) -> list[str]:
    """The seven, in the SQL of a database: only these names differ."""
    maxima = ", ".join(f"max({name})" for name in FLOATS)
    means = ", ".join(f"avg({name})" for name in FIELDS)
    by_minute = [
        f"SELECT {minute} AS m, {maxima} FROM cpu WHERE {span.where(column)} GROUP BY m" for span in spans(hours)
    ]
    by_hour = [
        f"SELECT hostname, {hour} AS h, {told} FROM cpu GROUP BY hostname, h" for told in ("avg(usage_user)", means)
    ]
    high = f"SELECT {column}, hostname, usage_user FROM cpu WHERE usage_user > 90"
    return ["SELECT count(*) FROM cpu", last, *by_minute, *by_hour, high]


def numbers(rows: Iterable[Iterable[Any]]) -> Answer:
    """Those of an answer, without its times."""
    return [value for row in rows for value in row if isinstance(value, int | float) and value < 10**12]


class Database:
    """One that runs, at an address, with its files in a folder."""

    name = "metasrv"
    write_path = "/v1/influxdb/write?db=public&precision=ns"

    def __init__(self, address: str, folder: Path, pids: list[int]) -> None:
        self.address, self.folder, self.pids = address, folder, pids

    def get(self, path: str, parameters: Mapping[str, str] | None = None) -> Any:
        """Its answer from JSON. A refusal ends the benchmark."""
        connection = http.client.HTTPConnection(self.address, timeout=300)
        connection.request("GET", f"{path}?{urllib.parse.urlencode(parameters)}" if parameters else path)
        answer = connection.getresponse()
        body = answer.read()
        connection.close()
        if answer.status >= 300:
            raise ConnectionError(f"{self.name}: {answer.status} {body[:300]!r}")
        return json.loads(body) if body.startswith((b"{", b"[")) else body

    def flush(self) -> None:
        """Until all rows are in files."""

    def questions(self, hours: int) -> list[Asked]:
        raise NotImplementedError

    def read(self, answer: Any) -> Answer:
        raise NotImplementedError


class Ours(Database):
    """Three replicas of metasrv, a datanode and a frontend, with the settings of a local cluster."""

    bench: Bench

    def flush(self) -> None:
        with datanode(self.bench) as (stub, target, region_id, _):
            stub.Flush(datanode_pb2.FlushRequest(target=target, region_ids=[region_id]), timeout=120)

    def questions(self, hours: int) -> list[Asked]:
        column = "greptime_timestamp"
        last = f"SELECT hostname, last_value(usage_user ORDER BY {column}) FROM cpu GROUP BY hostname"
        minute, hour = (f"date_trunc('{unit}', {column})" for unit in ("minute", "hour"))
        return [Asked("/v1/sql", {"sql": sql}) for sql in sql_questions(hours, column, minute, hour, last)]

    def read(self, answer: Any) -> Answer:
        return numbers(answer["output"][0]["records"]["rows"])


class Influx(Database):
    name = "InfluxDB"
    write_path = "/write?db=public&precision=ns"

    def questions(self, hours: int) -> list[Asked]:
        whole = f"time >= '{moment(0)}Z' AND time < '{moment(hours)}Z'"
        maxima = ", ".join(f"max({name})" for name in FLOATS)
        means = ", ".join(f"mean({name})" for name in FIELDS)
        by_hour = f"FROM cpu WHERE {whole} GROUP BY time(1h), hostname"
        told = [
            "SELECT count(usage_user) FROM cpu",
            "SELECT last(usage_user) FROM cpu GROUP BY hostname",
            *(f"SELECT {maxima} FROM cpu WHERE {s.where('time', 'Z')} GROUP BY time(1m)" for s in spans(hours)),
            f"SELECT mean(usage_user) {by_hour}",
            f"SELECT {means} {by_hour}",
            "SELECT usage_user, hostname FROM cpu WHERE usage_user > 90",
        ]
        return [Asked("/query", {"db": "public", "epoch": "ns", "q": text}) for text in told]

    def read(self, answer: Any) -> Answer:
        rows = [row for part in answer["results"][0]["series"] for row in part["values"]]
        return numbers(row[1:] for row in rows)  # it begins with the time, which may be 0


class Victoria(Database):
    name = "VictoriaMetrics"
    write_path = "/write?precision=ns"

    def flush(self) -> None:
        self.get("/internal/force_flush")

    def questions(self, hours: int) -> list[Asked]:
        end = START_S + hours * HOUR_S

        def by(step: int, first: int, last: int, text: str) -> Asked:
            """A window ends with its last row."""
            told = {
                "start": START_S + first * HOUR_S + step - STEP_S,
                "end": START_S + last * HOUR_S - STEP_S,
                "step": step,
            }
            return Asked("/api/v1/query_range", {"query": text, "nocache": "1", **{k: str(v) for k, v in told.items()}})

        def at_end(text: str) -> Asked:
            return Asked("/api/v1/query", {"query": text, "nocache": "1", "time": str(end - STEP_S)})

        def maxima(span: Span) -> Asked:
            pick = f'{{__name__=~"cpu_({"|".join(FLOATS)})", hostname=~"{"|".join(span.hosts)}"}}'
            return by(60, span.first, span.last, f"max(max_over_time({pick}[1m]) keep_metric_names) by (__name__)")

        each = f'{{__name__=~"cpu_({"|".join(FIELDS)})"}}'
        return [
            at_end(f"sum(count_over_time(cpu_usage_user[{hours}h]))"),
            at_end(f"last_over_time(cpu_usage_user[{hours}h])"),
            *map(maxima, spans(hours)),
            by(HOUR_S, 0, hours, "avg(avg_over_time(cpu_usage_user[1h])) by (hostname)"),
            by(HOUR_S, 0, hours, f"avg(avg_over_time({each}[1h]) keep_metric_names) by (__name__, hostname)"),
            by(STEP_S, 0, hours, "cpu_usage_user > 90"),
        ]

    def read(self, answer: Any) -> Answer:
        found = answer["data"]["result"]
        return [float(value) for series in found for _, value in (series.get("values") or [series["value"]])]


class Quest(Database):
    name = "QuestDB"
    write_path = "/write?precision=n"

    def flush(self) -> None:
        tables = {"query": "SELECT writerTxn, sequencerTxn FROM wal_tables()"}
        while any(written != known for written, known in self.get("/exec", tables)["dataset"]):
            time.sleep(0.05)

    def questions(self, hours: int) -> list[Asked]:
        last = "SELECT hostname, usage_user FROM cpu LATEST ON timestamp PARTITION BY hostname"
        minute, hour = (f"timestamp_floor('{unit}', timestamp)" for unit in ("m", "h"))
        return [Asked("/exec", {"query": sql}) for sql in sql_questions(hours, "timestamp", minute, hour, last)]

    def read(self, answer: Any) -> Answer:
        return numbers(answer["dataset"])


# ---------------------------------------------------------------- starting them


@contextlib.contextmanager
def ours(_: Path) -> Iterator[Database]:
    with running(1, LocalTiming(), (1,)) as bench:
        layout = bench.cluster.layout
        unused = [member.name for member in layout.of("frontend") if member.http != bench.frontends[0]]
        for name in unused:
            bench.cluster.crash(name)
        pids = [bench.cluster.pid(member.name) for member in layout.members if member.name not in unused]
        database = Ours(bench.frontends[0], layout.folder / "objects", pids)
        database.bench = bench
        yield database


@contextlib.contextmanager
def started(kind: type[Database], address: str, folder: Path, command: list[str], ready: str) -> Iterator[Database]:
    """A process with its log beside its folder, ended with the body."""
    with Path(f"{folder}.log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        database, give_up = kind(address, folder, [process.pid]), time.monotonic() + READY_S
        try:
            while True:
                try:
                    database.get(ready)
                    break
                except (OSError, http.client.HTTPException) as error:
                    if process.poll() is not None or time.monotonic() > give_up:
                        raise SystemExit(f"{kind.name} did not start:\n{Path(log.name).read_text()[-2000:]}") from error
                    time.sleep(0.1)
            yield database
        finally:
            process.terminate()


@contextlib.contextmanager
def influx(folder: Path) -> Iterator[Database]:
    http_port, other = free_ports(2)
    address, settings = f"127.0.0.1:{http_port}", folder / "influxdb.conf"
    settings.write_text(
        f'reporting-disabled = true\nbind-address = "127.0.0.1:{other}"\n[http]\n  bind-address = "{address}"\n'
        f'[meta]\n  dir = "{folder}/meta"\n[data]\n  dir = "{folder}/data"\n  wal-dir = "{folder}/wal"\n'
    )
    with started(Influx, address, folder, ["influxd", "run", "-config", str(settings)], "/ping") as database:
        connection = http.client.HTTPConnection(address)
        connection.request("POST", "/query?" + urllib.parse.urlencode({"q": "CREATE DATABASE public"}))
        connection.getresponse().read()
        yield database


@contextlib.contextmanager
def victoria(folder: Path) -> Iterator[Database]:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    options = [f"-storageDataPath={folder}", f"-httpListenAddr={address}", "-retentionPeriod=100y"]
    with started(Victoria, address, folder, ["victoria-metrics", *options], "/health") as database:
        yield database


@contextlib.contextmanager
def quest(folder: Path) -> Iterator[Database]:
    """It syncs at each commit, as the others do but VictoriaMetrics."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    (folder / "conf").mkdir()
    (folder / "conf/server.conf").write_text(
        f"http.bind.to={address}\nhttp.min.enabled=false\npg.enabled=false\nline.tcp.enabled=false\n"
        "telemetry.enabled=false\ncairo.commit.mode=sync\n"
    )
    module = ["-p", os.environ["QUESTDB_JAR"], "-m", "io.questdb/io.questdb.ServerMain", "-d", str(folder)]
    with started(Quest, address, folder, ["java", "-XX:+UseParallelGC", *module], "/exec?query=SELECT%201") as database:
        yield database


def installed() -> list[Any]:
    """How to start each database that is here: metasrv is always the first."""
    found = [start for start, program in ((influx, "influxd"), (victoria, "victoria-metrics")) if shutil.which(program)]
    return [ours, *found, *([quest] if "QUESTDB_JAR" in os.environ else [])]

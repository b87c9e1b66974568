"""What deploy/ has for Prometheus and Grafana, on a real cluster: all is scraped, and each panel shows something."""

import contextlib
import json
import math
import re
import shutil
import ssl
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml  # type: ignore[import-untyped]

from docs.reference import HERE
from groundwork.runtime.config import TlsConfig
from metactl.asking import Metasrv
from metactl.drill.waiting import until
from metactl.local.cluster import Cluster
from metactl.local.layout import Layout, LocalTiming, plan_layout, ports_needed
from metactl.local.ports import PortHolder
from tests.authority import Authority
from tests.ports import free_ports
from tests.programs import running
from tests.services import ASKED_FOR

DEPLOY = HERE.parent / "deploy"
KINDS = {"metasrv": "metasrv", "datanode": "datanode", "sitestore": "store", "frontend": "frontend"}
pytestmark = [
    pytest.mark.skipif("prometheus" not in ASKED_FOR, reason="make test-clients runs this, with Debian's prometheus"),
    pytest.mark.timeout(300),
]


def _reachable(layout: Layout) -> Layout:
    """The same, with pages that other machines can ask for, but for those of frontends."""
    members = [
        member if member.kind == "frontend"
        else replace(member, settings={**member.settings, "http_listen": f"0.0.0.0:{member.http.rpartition(':')[2]}"})
        for member in layout.members
    ]  # fmt: skip
    return replace(layout, members=tuple(members))


def _configured(folder: Path, layout: Layout, tls: TlsConfig) -> Path:
    """The scrape file with all its jobs, for these processes; the frontends of a local cluster are on loopback."""
    config = yaml.safe_load(re.sub(r"(?m)^  # (?=- |  )", "  ", (DEPLOY / "prometheus.yml").read_text()))
    config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    assert {job["job_name"] for job in config["scrape_configs"]} == KINDS.keys()
    for job in config["scrape_configs"]:
        job["static_configs"] = [{"targets": [member.http for member in layout.of(KINDS[job["job_name"]])]}]  # type: ignore[index]
        if job["job_name"] == "frontend":
            job.pop("basic_auth")
            job["scheme"] = "http"
    (folder / "tls").mkdir()
    for source, name in (
        (tls.certificate, "prometheus.pem"),
        (tls.key, "prometheus.key"),
        (tls.authority, "authority.pem"),
    ):
        shutil.copy(source, folder / "tls" / name)
    rules = (DEPLOY / "alerts.yml").read_text()
    (folder / "alerts.yml").write_text(re.sub(r"(?m)^( +for:) .*", r"\1 1s", rules))  # and not only once a day is over
    (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
    return folder / "prometheus.yml"


def _panels() -> Iterator[tuple[str, str]]:
    for panel in json.loads((DEPLOY / "grafana.json").read_text())["panels"]:
        for target in panel["targets"]:
            yield panel["title"], target["expr"]


def _ask(address: str, query: str) -> list[dict[str, Any]]:
    """The series that a query finds now, but for those without a value."""
    asked = urllib.parse.urlencode({"query": query})
    with _may_fail(), urllib.request.urlopen(f"http://{address}/api/v1/query?{asked}", timeout=10) as answer:
        return [one for one in json.load(answer)["data"]["result"] if not math.isnan(float(one["value"][1]))]
    return []


@contextlib.contextmanager
def _may_fail() -> Iterator[None]:
    """For a request to a server that may not be ready yet."""
    with contextlib.suppress(OSError):
        try:
            yield
        except urllib.error.HTTPError as refusal:
            refusal.close()


def _lint(promtool: str, layout: Layout, mine: TlsConfig) -> None:
    """The metrics of each process have names, units and help texts as Prometheus wants them."""
    context = ssl.create_default_context(cafile=mine.authority)
    context.load_cert_chain(mine.certificate, mine.key)
    for member in layout.members:
        scheme = "http" if member.kind == "frontend" else "https"
        address = f"{scheme}://{member.http}/metrics"
        with urllib.request.urlopen(address, timeout=20, context=context if scheme == "https" else None) as page:
            linted = subprocess.run([promtool, "check", "metrics"], input=page.read(), capture_output=True, check=False)
        assert (linted.returncode, linted.stdout + linted.stderr) == (0, b""), member.name


def test_each_panel_shows_something(tmp_path: Path) -> None:
    """Under mutual TLS. Alerts are raised by what they are for. promtool finds nothing in the metrics or the files."""
    prometheus, promtool = (shutil.which(name) or pytest.fail(f"{name} is missing: install Debian's prometheus")
                            for name in ("prometheus", "promtool"))  # fmt: skip
    authority, ports = Authority(tmp_path), PortHolder()
    mine, operator = authority.issue("prometheus", "reader"), authority.issue("on-call", "operator")
    layout = _reachable(plan_layout(tmp_path / "cluster", ports.take(ports_needed(stores="sites")), LocalTiming(),
                                    tls=authority.of_member, stores="sites"))  # fmt: skip
    layout.folder.mkdir()
    config = _configured(tmp_path, layout, mine)
    checked = subprocess.run([promtool, "check", "config", config], capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr
    address = f"127.0.0.1:{free_ports(1)[0]}"
    places = (f"--web.listen-address={address}", f"--storage.tsdb.path={tmp_path / 'samples'}")
    client = Metasrv(layout.metasrv_addresses, layout.cluster_id, operator)
    try:
        with Cluster(layout) as cluster, running(prometheus, f"--config.file={config}", *places) as server:
            cluster.start()

            def all_up() -> bool:
                assert server.poll() is None, server.communicate()
                return len(_ask(address, "up == 1")) == len(layout.members)

            until("all processes are scraped", all_up, deadline_s=120)
            write = f"http://{layout.of('frontend')[0].http}/v1/influxdb/write?db=public"

            def written() -> bool:
                body = f"cpu,host=a usage=1 {time.time_ns()}".encode()
                with _may_fail(), urllib.request.urlopen(write, body, timeout=30):
                    return True
                return False

            until("rows are written", written)
            now_ms = time.time_ns() // 1_000_000
            backup = {"kind": "backup", "number": 1, "ended_ms": now_ms, "took_ms": 1}
            client.operate("note-backup", backup, "test")
            lost = client.routes("cpu").routes[0].node_id

            def raised(name: str) -> None:
                until(name, lambda: bool(_ask(address, f'ALERTS{{alertname="{name}",alertstate="firing"}}')))

            client.operate("pause", {"scope": "cluster", "for_ms": 600_000}, "test")
            cluster.kill([lost])
            for name in ("ProcessDown", "PauseForgotten", "DatanodeNotFailedOver"):
                raised(name)
            client.operate("resume", {"scope": "cluster"}, "test")
            raised("DatanodeAway")
            for title, query in _panels():
                until(f"{title}: {query}", lambda query=query: bool(written() and _ask(address, query)))  # type: ignore[misc]
            cluster.spawn(lost)
            until("it is back", all_up, deadline_s=120)
            _lint(promtool, layout, mine)
    finally:
        client.close()
        ports.close()

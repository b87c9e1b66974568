"""`metactl` in a shell that names a proxy, or whose terminal has another encoding than UTF-8."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from metactl.drill.sql import run_sql
from metactl.drill.waiting import until
from tests.integration.cluster.metactl_runner import in_process, metactl
from tests.integration.cluster.standalones import prepared
from tests.integration.cluster.test_standalone import http

DEAD = {"http_proxy": "http://127.0.0.1:1"}
UNUSABLE = [{"all_proxy": "socks5://127.0.0.1:1"}, {"no_proxy": "[::1]"}]  # by the HTTP library


@pytest.fixture
def frontend(tmp_path: Path) -> Iterator[str]:
    """That of a standalone with one row."""
    address, started = prepared(tmp_path / "data")
    with started():
        until("it listens", (tmp_path / "context.json").exists)
        http(address, "/v1/influxdb/write?db=public", "cpu,host=a v=1")
        yield address


def _only(shell: pytest.MonkeyPatch, proxies: dict[str, str]) -> None:
    for name in ("http_proxy", "all_proxy", "no_proxy"):
        shell.setenv(name, proxies.get(name, ""))  # an empty one also hides that in capitals


@pytest.mark.slow
def test_this_machine_is_asked_without_a_proxy(tmp_path: Path, frontend: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The demo and an export had sent their SQL for 127.0.0.1 to the proxy, and failed."""
    for number, proxies in enumerate([DEAD, *UNUSABLE]):
        _only(monkeypatch, proxies)
        assert run_sql(frontend, "SELECT host FROM cpu") == [["a"]]
        assert in_process(tmp_path, "export", "cpu", f"files-{number}").stdout.startswith("1 file with")


@pytest.mark.parametrize("proxies", [DEAD, *UNUSABLE])
def test_an_export_that_fails_by_a_proxy_says_so(
    tmp_path: Path, proxies: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It had blamed the frontend, or ended with a traceback."""
    _only(monkeypatch, proxies)
    done = in_process(tmp_path, "export", "cpu", "files", "--frontend=http://frontend.invalid:4000")
    assert (done.returncode > 0, done.stderr.count("\n"), "_proxy" in done.stderr) == (True, 1, True)


def test_an_address_of_ipv6_without_brackets_is_exit_2(tmp_path: Path) -> None:
    """One line shows how it is written."""
    done = in_process(tmp_path, "export", "cpu", "files", "--frontend=http://::1:4000")
    assert (done.returncode, done.stderr.count("\n"), "[::1]" in done.stderr) == (2, 1, True)


@pytest.mark.slow
def test_a_name_that_the_terminal_cannot_show(tmp_path: Path, frontend: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """One such table had ended `tables`, `events` and `explain` with a traceback. JSON is always UTF-8."""
    http(frontend, "/v1/influxdb/write?db=public", "温度😀 v=1")
    monkeypatch.setenv("PYTHONIOENCODING", "latin-1")
    assert r"\u6e29\u5ea6" in metactl(tmp_path, "tables").stdout
    assert "温度😀" in str(json.loads(metactl(tmp_path, "-o", "json", "tables").stdout))

"""On a host with little memory, programs refuse writes and queries before the kernel kills them."""

import os
from pathlib import Path

import pytest

import metasrv_frontend.config
from datanode_agent.config import load
from groundwork.runtime.host_memory import fitting_budget, host_memory_bytes
from metactl.local.standalone import write_settings
from tests.integration.agent.harness import write_config

MIB, GIB = 1 << 20, 1 << 30
GROUPS, UNIT = "sys/fs/cgroup", "system.slice/datanode-agent.service"
VERSION_2 = {"proc/self/cgroup": f"0::/{UNIT}\n", f"{GROUPS}/{UNIT}/memory.max": "max\n"}
VERSION_1 = {"proc/self/cgroup": "5:cpu,cpuacct:/\n4:memory:/docker/a:b\n0::/\n"}


def _give_the_host(monkeypatch: pytest.MonkeyPatch, memory_bytes: int) -> None:
    monkeypatch.setattr(os, "sysconf", {"SC_PHYS_PAGES": memory_bytes // 4_096, "SC_PAGE_SIZE": 4_096}.__getitem__)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        pytest.param({}, 8 * GIB, id="nothing can be read"),
        pytest.param(VERSION_2, 8 * GIB, id="no limit"),
        pytest.param(VERSION_2 | {f"{GROUPS}/{UNIT}/memory.max": f"{GIB}\n"}, GIB, id="MemoryMax of the unit"),
        pytest.param(VERSION_2 | {f"{GROUPS}/{UNIT}/memory.high": f"{GIB}\n"}, GIB, id="MemoryHigh of the unit"),
        pytest.param(VERSION_2 | {f"{GROUPS}/system.slice/memory.max": f"{GIB}\n"}, GIB, id="a limit of its slice"),
        pytest.param(VERSION_2 | {f"{GROUPS}/user.slice/memory.max": f"{GIB}\n"}, 8 * GIB, id="a limit of others"),
        pytest.param({"proc/self/cgroup": "0::/\n", f"{GROUPS}/memory.max": f"{GIB}\n"}, GIB, id="a container"),
        pytest.param(VERSION_1 | {f"{GROUPS}/memory/memory.limit_in_bytes": f"{GIB}\n"}, GIB, id="an old container"),
        pytest.param(
            VERSION_1 | {f"{GROUPS}/memory/memory.limit_in_bytes": f"{1 << 62}\n"}, 8 * GIB, id="no old limit"
        ),
        pytest.param(VERSION_2 | {"proc/meminfo": "MemTotal:        1048576 kB\nMemFree: 4 kB\n"}, GIB, id="LXC"),
    ],
)
def test_the_least_limit_counts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: dict[str, str], expected: int
) -> None:
    _give_the_host(monkeypatch, 8 * GIB)
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert host_memory_bytes(tmp_path) == expected


@pytest.mark.parametrize(
    ("engine", "expected"),
    [
        pytest.param({}, 128 * MIB, id="left out"),
        pytest.param({"memory_budget_bytes": GIB}, GIB, id="what the operator wrote stays, even if it is the default"),
        pytest.param({"flush_bytes": 200 * MIB}, 200 * MIB, id="a file that was right before is still taken"),
    ],
)
def test_the_budget_follows_a_small_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, engine: dict[str, int], expected: int
) -> None:
    _give_the_host(monkeypatch, 512 * MIB)
    path = write_config(tmp_path, ["127.0.0.1:9"], engine=engine or None)
    assert load(path).engine.memory_budget_bytes == expected


@pytest.mark.parametrize(
    ("memory_bytes", "engine", "expected"),
    [
        pytest.param(256 * MIB, {}, (64 * MIB, 256 * MIB), id="the least"),
        pytest.param(1_280 * MIB, {}, (128 * MIB, 320 * MIB), id="left out"),
        pytest.param(GIB, {"scan_budget_bytes": 100 * MIB}, (100 * MIB, 0), id="a written budget binds each scan"),
        pytest.param(GIB, {"lone_scan_bytes_max": GIB}, (64 * MIB, GIB), id="a written limit of a scan stays"),
    ],
)
def test_scans_follow_a_small_host(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    memory_bytes: int,
    engine: dict[str, int],
    expected: tuple[int, int],
) -> None:
    _give_the_host(monkeypatch, memory_bytes)
    found = load(write_config(tmp_path, ["127.0.0.1:9"], engine=engine or None)).engine
    assert (found.scan_budget_bytes, found.lone_scan_bytes_max) == expected


def test_a_large_host_does_not_raise_a_budget() -> None:
    assert fitting_budget(default_bytes=MIB, least_bytes=GIB) == MIB


@pytest.mark.parametrize(
    ("memory_bytes", "written", "expected"),
    [
        (256 * MIB, "", (64 * MIB, 64 * MIB, 2)),
        (1_280 * MIB, "", (80 * MIB, 128 * MIB, 5)),
        (GIB, f"query_bytes_max = {256 * MIB}", (256 * MIB, 256 * MIB, 4)),
        (896 * MIB, "query_bytes_max = 1_000", (1_000, 32 * MIB, 3)),
        (768 * MIB, f"queries_bytes_max = {GIB}\nin_flight_queries_max = 16", (64 * MIB, GIB, 16)),
    ],
)
def test_queries_follow_a_small_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, memory_bytes: int, written: str, expected: tuple[int, int, int]
) -> None:
    write_settings(tmp_path, 4_000)
    path = tmp_path / "frontend.toml"
    path.write_text(f"{written}\n{path.read_text()}")
    _give_the_host(monkeypatch, memory_bytes)
    config = metasrv_frontend.config.load(path)
    assert (config.query_bytes_max, config.queries_bytes_max, config.in_flight_queries_max) == expected

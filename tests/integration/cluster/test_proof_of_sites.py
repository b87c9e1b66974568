"""A site takes its store with it, and so what the regions of the other sites have only there."""

import os
import random
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from metactl.drill.waiting import until
from tests.integration.cluster.metactl_runner import in_process, metactl
from tests.integration.cluster.test_dev_cluster import frontend_of, http


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Two sites and a witness. The only region is in site 2, and has a large file."""
    folder = tmp_path_factory.mktemp("pair")
    done = metactl(folder, "dev", "up", "--detach", "--layout=pair", "--dir=here", f"--pid={os.getpid()}")
    assert done.returncode == 0, done.stderr
    try:
        chance = random.Random(1)
        http(frontend_of(folder), "/write", "\n".join(f"cpu v={chance.random()} {n}" for n in range(60_000)))
        assert in_process(folder, "migrate", "cpu", "--to=dn-3", "--wait", "--yes").returncode == 0
        assert metactl(folder, "backup", "create", "kept").returncode == 0
        assert metactl(folder, "proof", "kept", "--sites").returncode == 0
        yield folder
    finally:
        metactl(folder, "dev", "down", "--dir=here")


def _start_with(folder: Path, name: str, text: str, new_disk: bool = False) -> None:
    assert in_process(folder, "dev", "stop", name, "--dir=here").returncode == 0
    (folder / "here" / f"{name}.toml").write_text(text)
    if new_disk:
        shutil.rmtree(folder / "here" / name)
    assert in_process(folder, "dev", "start", name, "--dir=here").returncode == 0


@pytest.mark.long
def test_a_file_of_another_site_is_only_in_the_lost_store(pair: Path) -> None:
    """The new disk of store 2 is too small. Site 1 has no region, and the only copy of that file."""
    until("the witness has given it up", lambda: not any((pair / "here/store-3/bodies/large").iterdir()))
    before = (pair / "here" / "store-2.toml").read_text()
    _start_with(pair, "store-2", f"reserve_bytes = {2 * shutil.disk_usage(pair).total}\n{before}", new_disk=True)
    until("it is known", lambda: "store-2 lacks 1 body" in in_process(pair, "stores").stdout)
    done = metactl(pair, "proof", "kept", "--sites")
    assert (done.returncode, "without site-1, region 1.0" in done.stderr) == (1, True), done.stderr
    _start_with(pair, "store-2", before)
    until("it has copied it", lambda: metactl(pair, "proof", "kept", "--sites").returncode == 0)


@pytest.mark.long
def test_two_sites_name_the_same_store_first(pair: Path) -> None:
    """Site 2 would be read from its own store, which is lost with it."""
    first, second = ((pair / "here" / f"metasrv-{n}.toml").read_text() for n in (1, 2))
    line = re.compile(r'(?m)^"sites".*')
    _start_with(pair, "metasrv-2", line.sub(line.findall(first)[0], second))
    done = metactl(pair, "proof", "kept", "--sites")
    _start_with(pair, "metasrv-2", second)
    assert (done.returncode, "is not known which store" in done.stderr) == (1, True), done.stderr

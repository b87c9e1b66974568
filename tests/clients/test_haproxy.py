"""HAProxy before two frontends, as docs/frontend.md has it: for clients that take one address."""

import asyncio
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx
import pytest

from tests.clients.frontends import frontend
from tests.clients.works import works
from tests.integration.frontend.harness import DEADLINE_MS, cluster
from tests.ports import free_ports
from tests.programs import running
from tests.services import ASKED_FOR

pytestmark = [
    pytest.mark.skipif("haproxy" not in ASKED_FOR, reason="make test-clients runs this, with Debian's haproxy"),
    pytest.mark.timeout(300),
]
PAGE = Path(__file__).parents[2] / "docs/frontend.md"
PATIENCE_S = 120.0
ROWS = 50


async def test_p1_a_writer_who_knows_the_balancer_alone(tmp_path: Path) -> None:
    """P1: a frontend that is not ready gets nothing, one that is ready again gets its part, and one is killed."""
    written = 0
    second, balancer, nobody = (f"127.0.0.1:{port}" for port in free_ports(3))

    async def write() -> int:
        """One more row, sent until it is acknowledged; how often it was not."""
        nonlocal written
        written, refused = written + 1, 0
        while not await taken(f"cpu,host=a usage=1 {written}"):
            refused += 1
            assert refused < ROWS
        return refused

    async def taken(row: str) -> bool:
        try:
            return (await client.post(f"http://{balancer}/v1/influxdb/write", content=row)).status_code == 204
        except httpx.RemoteProtocolError:  # its frontend died, and the balancer has no answer for it
            return False

    async with cluster(tmp_path) as c, httpx.AsyncClient(timeout=DEADLINE_MS / 1000) as client:
        with ExitStack() as ends:
            blind = ends.enter_context(frontend(tmp_path, second, nobody))
            await _listens(second)
            first = f"127.0.0.1:{c.world.http.base_url.port}"
            said = ends.enter_context(_balancer(tmp_path, balancer, first, second))
            await _says(said, "frontend-2 is DOWN, reason: Layer7 wrong status, code: 503")
            assert [await write() for _ in range(ROWS)] == ROWS * [0]
            blind.kill()
            blind.wait()
            again = ends.enter_context(frontend(tmp_path, second, c.world.replica.address))
            await _says(said, "frontend-2 is UP")
            for _ in range(ROWS):
                await write()
            assert f"frontend_written_rows_total {ROWS / 2}" in (await client.get(f"http://{second}/metrics")).text
            again.kill()
            for _ in range(ROWS):
                await write()
        assert await c.world.rows("SELECT count(*) FROM cpu") == [[written]]
    works("HAProxy", "before several frontends, of which it asks `/ready`", _release())


@contextmanager
def _balancer(folder: Path, address: str, first: str, second: str) -> Iterator[Callable[[], str]]:
    """It runs with what the page says, for these addresses. Yields what tells what it has said."""
    found = re.search(r"^```text\n(listen .*?)^```", PAGE.read_text(), re.M | re.S)
    assert found is not None
    told = found[1].replace("bind :4000", f"bind {address}")
    for name, server in (("s1", first), ("s2", second)):
        told = told.replace(f"{name}.example.net:4000", server)
    (folder / "haproxy.cfg").write_text(told)
    program = shutil.which("haproxy") or pytest.fail("there is no haproxy on PATH: install Debian's")
    said = folder / "said"
    with said.open("w") as file, running(program, "-db", "-f", str(folder / "haproxy.cfg"), stderr=file.fileno()):
        yield said.read_text


async def _listens(address: str) -> None:
    host, port = address.split(":")
    give_up = time.monotonic() + PATIENCE_S
    while True:
        try:
            _, there = await asyncio.open_connection(host, int(port))
        except ConnectionRefusedError:
            assert time.monotonic() < give_up, f"nobody listens at {address}"
            await asyncio.sleep(0.1)
        else:
            there.close()
            return


async def _says(said: Callable[[], str], words: str) -> None:
    give_up = time.monotonic() + PATIENCE_S
    while words not in said():
        assert time.monotonic() < give_up, said()
        await asyncio.sleep(0.1)


def _release() -> str:
    said = subprocess.run(["haproxy", "-v"], capture_output=True, text=True, check=True).stdout
    return said.split()[2]

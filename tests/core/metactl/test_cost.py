"""What the object store was asked, and what that costs."""

import asyncio
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from click.testing import CliRunner
from prometheus_client import CollectorRegistry, generate_latest

from groundwork.objects.counted import CountedStore
from metactl.commands.cost import PRICES, costs
from metactl.main import cli
from metactl.requests import a_second, hourly
from tests.sim.objects import Bucket, SimObjectStore


def test_requests_of_all_programs_are_counted_by_kind_since_their_start() -> None:
    """Two programs, an hour after their start; one that does not ask the store has no part in it."""

    async def asked() -> str:
        store, registry = CountedStore(SimObjectStore(Bucket())), CollectorRegistry()
        store.metrics.register(registry)
        for number in range(1_200):
            await store.create(f"a/{number}", b"body")
        await store.get("a/1")
        await store.get_part("a/1", 0, 2)
        await store.get_many(["a/1", "a/2", "a/none"])
        await store.delete(await store.list("a/"))  # more than S3 does at once
        return generate_latest(registry).decode()

    page = asyncio.run(asked())
    since_s = next(
        float(line.split()[1]) for line in page.splitlines() if line.startswith("metasrv_store_requests_since_s")
    )
    found = hourly([page, page, "# nothing\n"], since_s + 3600)
    assert found == pytest.approx({"put": 2_400, "get": 10, "list": 4, "delete": 4}, rel=0.01)


def test_requests_a_second_are_those_of_the_time_between() -> None:
    """What was asked before does not count, nor does the moment at which a counter was made."""

    def pages(gets: int) -> list[str]:
        kinds = f'{{kind="get"}} {gets}\n', '{kind="put"} 7\n'
        return ["".join(f"metasrv_store_requests_total{kind}" for kind in kinds), "# nothing\n"]

    said = iter((pages(1_000), pages(1_100)))
    began_s = time.monotonic()
    found = a_second(lambda: next(said), lambda: time.sleep(0.1))
    assert 100 / (time.monotonic() - began_s) <= found <= 1_000


def test_an_idle_lane_costs_what_s3_charges() -> None:
    """14,400 puts an hour are $52.56 a month; a user may have other prices."""
    assert [cost.a_month for cost in costs({"put": 14_400.0}, PRICES)] == pytest.approx([52.56])
    assert [cost.a_month for cost in costs({"put": 14_400.0}, {"put": 0.01})] == pytest.approx([105.12])


def test_all_programs_are_asked_at_once() -> None:
    """Those of a site that hangs took their time one after the other. Here none answers before all were asked."""
    all_asked = threading.Barrier(3, timeout=30)

    class Program(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            all_asked.wait()
            self.send_response(200)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Program) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        told = CliRunner().invoke(cli, ["cost", *[f"127.0.0.1:{server.server_port}"] * all_asked.parties])
        server.shutdown()
    assert (told.exit_code, "not counted" in told.stderr) == (0, False), told.stderr

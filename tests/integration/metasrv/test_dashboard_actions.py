"""`metactl dashboard`: the page on an operator's own machine, with his certificate behind it."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import httpx
import msgspec
import pytest

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.runtime.config import Role
from groundwork.runtime.http import HttpServer
from metactl.commands.dashboard_server import Dashboard
from tests.authority import Authority
from tests.integration.metasrv.world import CLUSTER, configs, eventually, replica
from tests.ports import free_ports

PAUSE = {"name": "pause", "arguments": {"scope": "cluster", "for_ms": "10m"}, "request_id": "once"}


@asynccontextmanager
async def _dashboard(address: str, authority: Authority, role: Role) -> AsyncIterator[httpx.AsyncClient]:
    calls = ReplicaCalls([address], CLUSTER, authority.issue(role, role))
    here = f"127.0.0.1:{free_ports(1)[0]}"
    server = HttpServer(Dashboard(calls, "root", "secret").app(), here)
    await server.start()
    try:
        async with httpx.AsyncClient(base_url=f"http://{here}", timeout=20, trust_env=False) as http:
            yield http
    finally:
        await server.stop()
        await calls.close()


def _malformed() -> list[bytes]:
    """What no page sends, and whoever has the key may."""
    move = {"name": "migrate", "request_id": "x", "dry_run": True}
    regions: list[object] = [5, {"a": 1}, [[1]], [None], ["9" * 5_000], ["9999999999.1"], "mem", ["\ud800"]]
    pause = {**PAUSE, "dry_run": True}
    changes = [{**move, "arguments": {"region_ids": one}} for one in regions]
    changes += [
        {**pause, "arguments": {"scope": "cluster", "for_ms": one}} for one in ("9" * 5_000 + "h", ["1h"], True)
    ]
    changes += [{**pause, "name": "none"}, {**pause, "arguments": {"scope": "\udc00", "for_ms": "1h"}}]
    return [b"", b"{", b"\xff", b"[" * 100_000, *(json.dumps(change).encode() for change in changes)]


@pytest.mark.slow
async def test_the_page_acts_with_the_role_of_its_operator(tmp_path: Path) -> None:
    """Who has the key sees the plan, and then makes the change, once. Other pages and people get nothing."""
    authority, key = Authority(tmp_path), {"x-key": "secret"}
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=authority.issue("metasrv-1"))
    async with replica(config) as service:

        async def begun() -> str:
            return service.machine.state.cluster_id

        await eventually(begun)
        state = service.machine.state
        async with _dashboard(config.listen, authority, "operator") as http:
            assert (await http.get("/")).status_code == 200
            assert (await http.get("/v1/overview", headers=key)).json()["cluster_id"] == CLUSTER
            for headers in ({}, {"x-key": "guess"}, {**key, "origin": "http://elsewhere"}):
                for refused in (
                    await http.get("/v1/overview", headers=headers),
                    await http.post("/v1/operate", headers=headers, json={**PAUSE, "dry_run": False}),
                ):
                    assert refused.status_code == 403, refused.text
            plan = (await http.post("/v1/operate", headers=key, json={**PAUSE, "dry_run": True})).json()
            assert (plan["committed"], "for 600 s" in plan["summary"], state.pauses) == (False, True, {})
            for _ in range(2):
                done = await http.post("/v1/operate", headers=key, json={**PAUSE, "dry_run": False})
                assert done.json()["committed"]
            assert [act.fields["who"] for act in state.acts] == ["operator (root)"]
            wrong = {**PAUSE, "arguments": {"scope": "cluster", "for_ms": "soon"}, "dry_run": True}
            assert (await http.post("/v1/operate", headers=key, json=wrong)).status_code == 400
            for body in _malformed():
                answer = await http.post("/v1/operate", headers=key, content=body)
                assert answer.status_code == 400, (body[:100], answer.text)
            assert (await http.get("/v1/explain?node_id=%ff%00", headers=key)).status_code in (400, 404)
        async with _dashboard(config.listen, authority, "reader") as http:
            assert (await http.get("/v1/overview", headers=key)).status_code == 200
            refused = await http.post("/v1/operate", headers=key, json={**PAUSE, "dry_run": True})
            assert (refused.status_code, "access.operators" in refused.text) == (403, True)

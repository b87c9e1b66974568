"""A frontend in a process of its own, which a test can kill under its clients."""

import asyncio
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import grpc
import httpx

from metactl.local.layout import to_toml
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.cluster.metactl_runner import METACTL
from tests.integration.frontend.harness import Cluster, Context
from tests.programs import running

PATIENCE_S = 120.0


@contextmanager
def frontend(folder: Path, address: str, metasrv: str, **more: str) -> "Iterator[subprocess.Popen[str]]":
    """It runs for the length of a block. `more` are settings."""
    settings = {
        "cluster_id": CLUSTER_ID, "node_id": "fe-2", "locality": "site-2/zone-a", "http_listen": address,
        "metasrv": [metasrv], **more,
    }  # fmt: skip
    file = folder / f"{settings['node_id']}.toml"
    file.write_text(to_toml(settings))
    program = METACTL.with_name("metasrv-frontend")
    with running(str(program), "--config", str(file), stderr=subprocess.DEVNULL) as process:
        yield process


async def ready(address: str) -> None:
    """Return when the frontend there says that it is ready."""
    give_up = time.monotonic() + PATIENCE_S
    async with httpx.AsyncClient(timeout=PATIENCE_S) as client:
        while True:
            with suppress(httpx.ConnectError):
                if (await client.get(f"http://{address}/ready")).status_code == 200:
                    return
            assert time.monotonic() < give_up, f"the frontend at {address} is not ready"
            await asyncio.sleep(0.1)


@contextmanager
def writes_held(cluster: Cluster) -> Iterator[asyncio.Event]:
    """No write of this time reaches a datanode: each waits for the end, and fails. The event says that one waits."""
    waits, over = asyncio.Event(), asyncio.Event()

    async def hold(_: object, context: Context) -> None:
        waits.set()
        await over.wait()
        await context.abort(grpc.StatusCode.UNAVAILABLE, "the write is lost")

    for node in cluster.nodes.values():
        node.wire.before_write = hold
    try:
        yield waits
    finally:
        over.set()
        for node in cluster.nodes.values():
            node.wire.before_write = None

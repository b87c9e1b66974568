"""A frontend that metasrv does not let in is unknown to `doctor`. So it has to say itself what is wrong."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from groundwork.client.routes import RouteClient
from groundwork.runtime.config import TlsConfig
from metasrv_frontend.readiness import METASRV_SILENT_MS_MAX, Readiness
from metasrv_frontend.regions.datanodes import Datanodes
from tests.authority import Authority
from tests.integration.frontend.test_readiness import Later
from tests.integration.metasrv.world import CLUSTER, configs, replica
from tests.integration.raft.cluster import until


def _put_in_place(new: TlsConfig, old: TlsConfig, trusted: list[str]) -> None:
    shutil.copy(new.certificate, old.certificate)
    shutil.copy(new.key, old.key)
    Path(old.authority).write_bytes(b"".join(Path(path).read_bytes() for path in trusted))


@pytest.mark.parametrize(
    ("trusts", "words"),
    [
        (["ours"], "this program's own certificate"),
        (["other"], "the certificate at"),
        (["ours", "other"], "hangs up on a certificate"),
    ],
)
async def test_a_frontend_that_has_served_names_the_certificate(tmp_path: Path, trusts: list[str], words: str) -> None:
    """It said that it was cut off, or that metasrv was down. Its log had only the first reason, which had passed."""
    ours, other, clock = Authority(tmp_path / "ours"), Authority(tmp_path / "other"), Later()
    config = replace(configs(tmp_path, 1)[0], tls=ours.issue("metasrv-1"))
    mine = ours.of_member("fe-1")
    mine = replace(mine, authority=shutil.copy(mine.authority, str(tmp_path / "trusted.pem")))
    routes = RouteClient([config.listen], CLUSTER, mine, clock, "fe-1")
    ready = Readiness(routes, Datanodes(CLUSTER, mine), clock)
    async with AsyncExitStack() as stack:
        said = stack.enter_context(capture_logs())
        stack.push_async_callback(routes.stop)

        def logged(what: str) -> bool:
            return any(what in line["reason"] for line in said if line["event"] == "routes_watch_broken")

        async with replica(config):
            await routes.start()
            await routes.ready(20_000)
        await until(lambda: logged("not connected"), "it has missed the replica")
        trusted = [f"{tmp_path}/{name}/authority.pem" for name in trusts]
        await asyncio.to_thread(_put_in_place, other.of_member("fe-1"), mine, trusted)
        clock.ahead_ms += METASRV_SILENT_MS_MAX + 1
        async with replica(config):
            await until(lambda: words in ready.why_not(), "/ready names the certificate")
            assert logged(words)

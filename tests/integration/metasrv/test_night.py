"""What `metactl` tells somebody at night is there to be read, and true."""

import asyncio
from pathlib import Path

from click.testing import CliRunner, Result
from structlog.testing import capture_logs

from metactl.main import cli
from metasrv.service import Service
from tests.integration.metasrv.world import CLUSTER, CPU, datanode, solo


async def _metactl(service: Service, *typed: str) -> Result:
    """With `color`, or click would take out what a terminal gets."""
    named = [f"--metasrv={service.config.listen}", f"--cluster-id={CLUSTER}", *typed]
    with capture_logs():  # those of the replica, which has the same stdout
        return await asyncio.to_thread(CliRunner().invoke, cli, named, color=True, catch_exceptions=False)


async def test_names_and_reasons_are_shown_as_they_are(tmp_path: Path) -> None:
    """Brackets are no markup, and what a terminal would obey is spelled out."""
    name, shown, reason = "a[/b]\x1b[2J", r"a[/b]\x1b[2J", "disk [/dev/sda], see [ticket] :fire:"
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        await routes.create_table(name, CPU)
        paused = await _metactl(service, "pause", f"table/{name}", "--for=1h", f"--reason={reason}", "--yes")
        assert paused.output.count(shown) == 2
        for typed in (["tables"], ["status"], ["doctor"], ["events"], ["explain", "1.0"], ["explain", "no.0"]):
            said = (await _metactl(service, *typed)).output
            assert (shown in said, "\x1b" in said) == (True, False), said
            assert reason in said or typed[0] not in ("status", "doctor", "events"), said

"""A request comes by several replicas, and one of them refuses it after another has carried it out."""

import asyncio
from pathlib import Path

import msgspec
import pytest

from groundwork.core.errors import Refused
from metasrv.config import VetoConfig
from metasrv.core.commands import Asked, Pause, encode
from tests.integration.metasrv.test_webhook import _secret
from tests.integration.metasrv.world import client, configs, eventually, replica
from tests.sim.admin import AdminClient


async def test_an_act_that_was_committed_is_not_noted_as_refused(tmp_path: Path) -> None:
    """A former leader woke, and found that the veto had not answered in time. The operator hears the plan."""
    other_attempt = Pause(scope="cluster", for_ms=60_000, request_id="once", asked=Asked("pause", "{}", "the plan"))

    async def refuse(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await service.consensus.propose(encode(other_attempt), 20_000)
        writer.close()

    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as receiver:
        veto = VetoConfig(f"http://127.0.0.1:{receiver.sockets[0].getsockname()[1]}/", str(_secret(tmp_path)), 4_000)
        config = msgspec.structs.replace(configs(tmp_path, 1)[0], veto=veto)
        async with replica(config) as service, client([config.listen]) as routes:

            async def refusals() -> list[str]:
                acts = service.machine.state.acts
                return [act.fields["arguments"] for act in acts if act.fields["outcome"] != "committed"]

            await routes.ready(20_000)
            admin = AdminClient(routes.calls, who="on-call")
            done = await admin.pause("cluster", 60_000, "first", request_id="once")
            assert (done.committed, done.summary) == (True, "the plan")
            with pytest.raises(Refused, match=r"\[veto\]"):
                await admin.pause("cluster", 60_000, "second")
            assert ["second" in arguments for arguments in await eventually(refusals)] == [True]

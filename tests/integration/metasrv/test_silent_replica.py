"""A replica has lost its power. The leader waits for its answer, since etcd does not tell it that one is missing."""

import asyncio
from pathlib import Path

import httpx
import pytest
from msgspec.structs import replace

from tests.integration.agent.harness import hung_server
from tests.integration.metasrv.world import configs, replica


@pytest.mark.slow
async def test_the_wait_for_it_makes_nothing_else_look_wrong(tmp_path: Path) -> None:
    """The dashboard said that nobody leads, and `doctor` that the clock of the other follower was behind."""
    first, second, third = configs(tmp_path, 3)
    with hung_server() as silent:
        peers = {**first.peers, third.node_id: silent}
        async with (
            replica(replace(first, peers=peers)) as leader,
            replica(replace(second, peers=peers)),
            httpx.AsyncClient(trust_env=False, timeout=20) as http,
        ):
            page, status = await asyncio.gather(
                http.get(f"http://{first.http_listen}/v1/overview"), leader._faces._admin._status.of_replica()
            )
    assert page.json()["leader_id"] == first.node_id
    mine, other, _ = status.replicas
    assert 0 <= other.wall_ms - mine.wall_ms <= other.answer_ms + 500

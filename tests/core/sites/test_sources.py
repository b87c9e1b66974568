"""A site that lacks a body gets it from another one."""

import asyncio
import threading
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import SitesStub, add_SitesServicer_to_server
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.rpc import listen
from groundwork.runtime.shared_port import shared_server
from sitestore.api import Sites
from sitestore.core.body import Body, checksum
from sitestore.sources import Sources
from tests.core.sites.test_lost import BODY, Site
from tests.sim.clock import run_sim


async def test_a_reader_does_not_wait_for_a_site_that_hangs(tmp_path: Path) -> None:
    """P3: the site that fell silent is the one whose lanes are replayed. The next reader does not ask it at all.

    Nor is it asked for copies in the background, though the other site leads and would else be spared.
    """
    others, sites = {name: Site(tmp_path / name) for name in ("store-1", "store-3")}, {}
    hangs, go_on = others["store-1"].workers, threading.Event()
    async with AsyncExitStack() as stack:
        for name, site in others.items():
            stack.callback(site.close)
            server = shared_server((), None)
            add_SitesServicer_to_server(Sites(None, site.copies), server)  # type: ignore[arg-type]
            channel = plain_calls(f"127.0.0.1:{listen(server, '127.0.0.1:0', None)}", None)
            await server.start()
            stack.push_async_callback(server.stop, None)
            stack.push_async_callback(channel.close)
            sites[name] = SitesStub(channel)
        asks = Site(tmp_path / "store-2", sites)
        stack.callback(asks.close)
        asks.lose()
        body = asks.machine.names.find("k")
        assert body is not None
        stack.push_async_callback(asyncio.wait, [asyncio.create_task(hangs.run(go_on.wait))])
        stack.callback(go_on.set)
        async with asyncio.timeout(5):
            assert await asks.copies.piece("k", body, 0) == BODY
            asks.copies._sources.spare("store-3")
            assert await asks.copies.piece("k", body, 0, patience_s=None) == BODY


class Answers:
    """A site that gives each piece after so many seconds."""

    def __init__(self, after_s: float) -> None:
        self.after_s, self.asked = after_s, 0

    async def Copy(self, _request: pb.CopyRequest, timeout: float) -> pb.Piece:
        """The one piece that there is."""
        assert timeout > self.after_s
        self.asked += 1
        await asyncio.sleep(self.after_s)
        return pb.Piece(body=b"x")


@pytest.mark.parametrize(("follower_s", "leader_s", "of_the_leader"), [(0.1, 0.1, 0), (2, 0.1, 19), (2, 2, 1)])
def test_the_leader_gives_copies_only_where_it_is_quick_and_the_other_site_slow(
    follower_s: float, leader_s: float, of_the_leader: int
) -> None:
    """A new disk was filled from a sick follower alone. Where all lines are thin, writers need that of the leader."""
    sites: dict[str, Any] = {"store-1": Answers(leader_s), "store-2": Answers(follower_s)}

    async def story() -> None:
        sources = Sources(sites)
        sources.spare("store-1")
        for _ in range(20):
            assert await sources.ask(pb.CopyRequest(), Body(1, checksum(b"x"), file="f"), "", None)

    run_sim(story())
    assert sites["store-1"].asked == of_the_leader

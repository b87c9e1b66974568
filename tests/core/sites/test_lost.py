"""When a body counts as lost: only where every site says that it certainly lacks it."""

from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from grpc import aio

from groundwork.core.errors import StoreUnavailable
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import SitesStub, add_SitesServicer_to_server
from groundwork.runtime.disk import Disk
from groundwork.runtime.rpc import aio_channel
from groundwork.runtime.workers import ThreadWorkers
from sitestore.api import Sites
from sitestore.bodies import Bodies
from sitestore.copies import Copies
from sitestore.core.commands import Create, Delete, encode
from sitestore.machine import Machine

if TYPE_CHECKING:
    from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import SitesAsyncStub

BODY = bytes(range(256)) * 20


class Site:
    """One site's machine and disk: it has the body, or a hole, as a store that copied only the names."""

    def __init__(self, folder: Path, others: "Mapping[str, SitesAsyncStub] | None" = None) -> None:
        self.folder = folder
        self.bodies, self.workers = Bodies(folder, Disk(), ThreadPoolExecutor(1)), ThreadWorkers("disk", 1)
        self.machine = Machine(self.bodies)
        self.copies = Copies(self.machine, self.bodies, self.workers, others or {}, None, None, "")  # type: ignore[arg-type]
        self.machine.apply(1, encode(Create("k", BODY)))
        self.bodies.sync().result()

    def lose(self) -> None:
        """Its bytes are gone."""
        (self.folder / "00000000").unlink()

    def spoil(self) -> None:
        """They are there, and the disk cannot read them."""
        self.lose()
        (self.folder / "00000000").symlink_to(self.folder / "00000000")

    def damage(self) -> None:
        """They are others now."""
        (self.folder / "00000000").write_bytes(b"x" * len(BODY))

    def forget(self) -> None:
        """The name was deleted there already, and here not yet."""
        self.machine.apply(2, encode(Delete(["k"])))

    def fall_behind(self) -> None:
        """It has not heard of the name yet: the body is in its log."""
        self.lose()
        self.machine.restore(Machine(self.bodies).names.snapshot())

    def keep(self) -> None:
        """All is well."""

    def close(self) -> None:
        """Wait for its threads."""
        self.workers.close()
        self.bodies.close()


@pytest.mark.parametrize(
    ("here", "there", "answers", "lost"),
    [
        (Site.lose, Site.lose, True, True),
        (Site.lose, Site.damage, True, True),
        (Site.damage, Site.lose, True, True),
        (Site.lose, Site.keep, True, False),
        (Site.lose, Site.lose, False, False),  # the third site is away, and may have it
        (Site.lose, Site.spoil, True, False),
        (Site.spoil, Site.lose, True, False),
        (Site.lose, Site.forget, True, False),
        (Site.lose, Site.fall_behind, True, False),
    ],
)
async def test_a_body_is_lost_where_each_site_says_so(
    tmp_path: Path, here: Callable[[Site], None], there: Callable[[Site], None], answers: bool, lost: bool
) -> None:
    """P1: a site that is away, behind, or cannot read its disk may have it: who gave it up then would lose it."""
    second, third = Site(tmp_path / "2"), Site(tmp_path / "3")
    servers, channels = [aio.server(), aio.server()], list[aio.Channel]()
    for site, server in zip((second, third), servers, strict=True):
        add_SitesServicer_to_server(Sites(None, site.copies), server)  # type: ignore[arg-type]
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        channels.append(aio_channel(f"127.0.0.1:{port}", None))
    if not answers:
        await servers[1].stop(0)
    asks = Site(tmp_path / "1", {f"store-{n}": SitesStub(channel) for n, channel in enumerate(channels, start=2)})
    here(asks)
    there(second)
    third.lose()
    body = asks.machine.names.find("k")
    assert body is not None
    asks.copies._damaged.add(body)
    asks.machine.look_for({"k": body})
    await asks.copies._find_all([("k", body)])
    assert (list(asks.machine.lost), asks.machine.lost_bytes) == ((["k"], len(BODY)) if lost else ([], 0))
    assert ("k" in asks.machine.unseen) == (not lost and there is not Site.keep)
    asks.machine.apply(3, encode(Delete(["k"])))
    assert not asks.machine.lost and not asks.machine.lost_bytes
    for channel in channels:
        await channel.close()
    for server in servers:
        await server.stop(0)
    for site in (asks, second, third):
        site.close()


async def test_a_read_that_is_under_way_leaves_a_lost_body_lost(tmp_path: Path) -> None:
    """It was looked for anew. Meanwhile readers were told to ask again, and the log said that this site had had it."""
    site = Site(tmp_path)
    site.lose()
    body = site.machine.names.find("k")
    assert body is not None
    site.machine.look_for({"k": body})
    site.machine.give_up("k", body, 0)
    with pytest.raises(StoreUnavailable):
        await site.copies.piece("k", body, 0)
    site.bodies.close()
    assert (list(site.machine.lost), site.machine.unseen) == (["k"], {})

"""The stores of three sites through the loss of one: real disks and sockets, and a ledger of what was acknowledged."""

import asyncio
import random
import shutil
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, TypeVar

import grpc.aio
import pytest
from msgspec.structs import replace

from groundwork.core.errors import AlreadyExists, BadInput, Lost, StoreRefused, StoreUnavailable
from groundwork.core.ports import ObjectStore
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import ObjectsStub, SitesStub
from groundwork.raft import RaftLimits
from groundwork.raft.again import begin_again
from groundwork.runtime.rpc import aio_channel
from metactl.asking import Unreachable
from metactl.stores import lead, statuses
from metasrv.core.stores import told
from tests.authority import Authority
from tests.integration.raft.cluster import until
from tests.stores import NAMES, Stores

SMALL_LOG = RaftLimits(command_bytes_max=1 << 20, journal_entries_max=40, journal_tail_entries=5)
SIZES = (0, 300, 5_000, 5_000, 200_000, 300, 300, 1_200_000)
PATIENCE_S = 30.0
T = TypeVar("T")


async def insist(work: Callable[[], Awaitable[T]]) -> T:
    """As every writer does: where the store that led has just gone, the outcome of a call is not known."""
    give_up_s = time.monotonic() + PATIENCE_S
    while True:
        try:
            return await work()
        except StoreUnavailable:
            if time.monotonic() > give_up_s:
                raise
            await asyncio.sleep(0.05)


class Ledger:
    """What was acknowledged, and must be there."""

    def __init__(self) -> None:
        self.bodies: dict[str, bytes] = {}
        self._random = random.Random(1)

    async def write(self, store: ObjectStore, folder: str, count: int) -> None:
        """So many objects of all sizes."""
        for n in range(count):
            key, body = f"{folder}/{n:03d}", self._random.randbytes(SIZES[n % len(SIZES)])
            try:
                await insist(lambda: store.create(key, body))  # noqa: B023  # awaited here
            except AlreadyExists:  # by an attempt whose outcome was not known
                assert await insist(lambda: store.get(key)) == body  # noqa: B023  # awaited here
            self.bodies[key] = body

    async def delete(self, store: ObjectStore, folder: str) -> None:
        """All of a folder."""
        gone = [key for key in self.bodies if key.startswith(f"{folder}/")]
        await insist(lambda: store.delete(gone))
        for key in gone:
            del self.bodies[key]

    async def check(self, store: ObjectStore) -> None:
        """Nothing is missing, changed, or too much."""
        keys = sorted(self.bodies)
        assert await insist(lambda: store.list("")) == keys
        for key, body in zip(keys, await insist(lambda: store.get_many(keys)), strict=True):
            assert body == self.bodies[key], key


def _run(folder: Path, story: Callable[[Stores, Ledger], Awaitable[None]], **settings: str) -> None:
    async def main() -> None:
        stores = Stores(folder, SMALL_LOG, **settings)
        await stores.start()
        try:
            await story(stores, Ledger())
        finally:
            await stores.stop()

    asyncio.run(main())


async def _has_everything(stores: Stores, name: str) -> None:
    """Wait until a store lacks nothing, and see that its own disk has it all."""
    store = stores.running[name]
    await until(lambda: not store.status().lacking, f"{name} lacks nothing")
    assert all(store._bodies.has(body) for _, body in store._machine.names.bodies())


async def _say(stores: Stores, said: str) -> None:
    """Wait until `metactl stores` says so."""
    await until(lambda: told({name: store.status() for name, store in stores.running.items()}) == said, said)


@pytest.mark.long
def test_any_site_may_be_lost_with_its_disk(tmp_path: Path) -> None:
    """P1: each in turn is lost for good, comes back empty, and is filled; then only it and another one are left."""

    async def story(stores: Stores, ledger: Ledger) -> None:
        await ledger.write(stores.client(), "first", 8)
        for number, name in enumerate(NAMES):
            other, third = (n for n in NAMES if n != name)
            await stores.lose(name)
            await ledger.write(stores.client(other), f"without-{number}", 8)
            await ledger.check(stores.client(third))
            await stores.start(name)
            await _has_everything(stores, name)
            await stores.stop(third)
            await ledger.check(stores.client(name))
            await stores.start(third)

    _run(tmp_path, story)


@pytest.mark.slow
def test_a_site_that_was_away_beyond_the_log_catches_up(tmp_path: Path) -> None:
    """P1: names come by a snapshot; what was deleted meanwhile goes, what was written is copied."""

    async def story(stores: Stores, ledger: Ledger) -> None:
        await ledger.write(stores.client(), "old", 16)
        await stores.stop("store-3")
        await ledger.delete(stores.client(), "old")
        await ledger.write(stores.client(), "new", 80)
        await stores.start("store-3")
        returned = stores.running["store-3"]
        assert {key for key, _ in returned._machine.names.bodies()} == ledger.bodies.keys(), "ready, and behind"
        await _has_everything(stores, "store-3")

        async def kept() -> int:
            """The space that is taken after one more sweep."""
            for store in stores.running.values():
                await insist(store._copies._agreement.caught_up)  # else it may not have heard of the last floor
                await store._sweeper.sweep_once()
            returned._bodies.sync().result()  # it has done all that it was told before
            bodies = tmp_path / "store-3" / "bodies"
            return sum(path.stat().st_blocks * 512 for path in bodies.rglob("*") if path.is_file())

        # One sweep says from where on, and the next one agrees on it. A new leader begins anew.
        async with asyncio.timeout(PATIENCE_S):
            while await kept() > 1.1 * sum(len(body) for body in ledger.bodies.values()):
                pass
        await stores.stop("store-1")
        await ledger.check(stores.client("store-3"))

    _run(tmp_path, story)


@pytest.mark.slow
def test_a_pair_with_a_witness_bears_either_loss(tmp_path: Path) -> None:
    """P1: the witness has bodies only while one of the two lacks them, so both may be lost, one after the other."""

    async def story(stores: Stores, ledger: Ledger) -> None:
        witness = stores.running["store-3"]
        for number, (lost, other) in enumerate((("store-1", "store-2"), ("store-2", "store-1"))):
            await ledger.write(stores.client(), f"both-{number}", 16)
            await until(lambda: not witness._bodies.files(), "the witness has given up all bodies")
            await stores.lose(lost)
            await ledger.write(stores.client(other), f"one-{number}", 16)
            await witness._neighbours.look()
            await witness._witness.give_up_files()
            witness._bodies.sync().result()
            # One more may be there without a name, from a call that was repeated.
            assert len(witness._machine.names.files.intersection(witness._bodies.files())) == 2
            await ledger.check(stores.client("store-3"))
            await stores.start(lost)
            await _has_everything(stores, lost)

    _run(tmp_path, story, witness="store-3")


@pytest.mark.long
def test_a_site_that_becomes_the_witness_keeps_what_only_it_has(tmp_path: Path) -> None:
    """P1: somebody changes `witness` while both others still copy: it gives up a body once both have everything."""

    async def story(stores: Stores, ledger: Ledger) -> None:
        await ledger.write(stores.client(), "x", 16)
        await _has_everything(stores, "store-3")
        await stores.stop()
        for name, config in stores.configs.items():
            if name != "store-3":
                shutil.rmtree(tmp_path / name / "bodies")
            stores.configs[name] = replace(config, witness="store-3")
        await stores.start()
        witness = stores.running["store-3"]
        for name in ("store-1", "store-2"):
            await _has_everything(stores, name)
        await until(lambda: not witness._bodies.files(), "the witness has given up all bodies")
        await stores.stop("store-3")
        await ledger.check(stores.client("store-1"))

    _run(tmp_path, story)


@pytest.mark.long
def test_the_last_site_begins_again(tmp_path: Path) -> None:
    """Two of three sites are lost for good: what the third has goes on in a new generation, with new ones."""

    async def story(stores: Stores, ledger: Ledger) -> None:
        await ledger.write(stores.client(), "x", 64)
        await _has_everything(stores, "store-3")
        await stores.stop("store-3")
        with pytest.raises(BadInput, match="store-1 answers: two of three are enough"):
            await asyncio.to_thread(begin_again, stores.configs["store-3"], 2)
        await stores.lose("store-1")
        await stores.lose("store-2")
        assert "Copy" in await asyncio.to_thread(begin_again, stores.configs["store-3"], 2)
        for name in ("store-1", "store-2"):
            shutil.copytree(tmp_path / "store-3" / "generation-2" / name, tmp_path / name)
        stores.begin_generation(2)
        await stores.start()
        await ledger.check(stores.client("store-1"))
        await _has_everything(stores, "store-1")

    _run(tmp_path, story)


@pytest.mark.long
def test_a_last_site_that_still_copied_begins_again_without_the_rest(tmp_path: Path) -> None:
    """What only the lost sites had is said to be lost, once all three are up; it holds up nobody who reads the rest."""

    async def story(stores: Stores, ledger: Ledger) -> None:
        await ledger.write(stores.client(), "x", 64)  # so many that the log has been cut behind the first ones
        await _has_everything(stores, "store-3")
        missing = [f"x/{number:03d}" for number, size in enumerate(SIZES) if size in (200_000, 1_200_000)]
        bodies = [stores.running["store-3"]._machine.names.find(key) for key in missing]
        await stores.stop("store-3")
        for body in filter(None, bodies):
            if body.file:
                (tmp_path / "store-3" / "bodies" / "large" / body.file).unlink()
            else:
                with (tmp_path / "store-3" / "bodies" / "00000000").open("r+b") as file:
                    file.seek(body.at)
                    file.write(bytes(body.size))  # as in a hole
        await stores.lose("store-1")
        await stores.lose("store-2")
        await asyncio.to_thread(begin_again, stores.configs["store-3"], 2)
        for name in ("store-1", "store-2"):
            shutil.copytree(tmp_path / "store-3" / "generation-2" / name, tmp_path / name)
        stores.begin_generation(2)
        await stores.start("store-3", "store-2")
        store = stores.client("store-3")
        with pytest.raises(StoreUnavailable, match="no site that answers has the body"):
            await store.get(missing[0])  # the third one may have it
        await stores.start("store-1")
        await _say(stores, "any one site may be lost; lost for good, since no site has them: 2 objects (1.3 MiB)")
        for key in missing:
            del ledger.bodies[key]
            with pytest.raises(Lost, match=f"{key} is lost: no site has a copy of it any more"):
                await store.get(key)
            with pytest.raises(Lost):
                await store.get_part(key, 0, 9)
        assert await store.get_many(missing) == [b"", b""]
        await store.delete(missing)
        await ledger.check(store)
        await _say(stores, "any one site may be lost: every object is in all three")

    _run(tmp_path, story)


@pytest.mark.long
def test_a_new_disk_gets_first_what_regions_cannot_be_opened_without(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Manifests and logs, then files: the two others may be lost before it has everything."""

    async def story(stores: Stores, ledger: Ledger) -> None:
        await ledger.write(stores.client(), "x", 64)
        await stores.lose("store-3")
        monkeypatch.setattr("sitestore.copies.COPIED_BYTES_A_SECOND", 1 << 20)
        await stores.start("store-3")
        store = stores.running["store-3"]
        logged = [body for _, body in store._machine.names.bodies() if not body.file]
        await until(lambda: all(map(store._bodies.has, logged)), "it has what came through the log")
        assert len(store._bodies.files()) < len(store._machine.names.files) / 2

    _run(tmp_path, story)


@pytest.mark.slow
def test_one_of_three_neither_writes_nor_reads(tmp_path: Path) -> None:
    """P2: who is cut off cannot know what the others have: it says so, and goes on when one is back."""

    async def story(stores: Stores, ledger: Ledger) -> None:
        leader = stores.running["store-1"].status().leader_id  # it is the one left, and thinks at first that it leads
        own, third = (name for name in NAMES if name != leader)
        store = stores.client(own)
        await ledger.write(store, "x", 5)
        await stores.stop(own, third)
        for _ in range(2):  # each time, and not that the store of its own site does not answer
            with pytest.raises(StoreUnavailable, match="two of three"):
                await store.list("")
        await stores.start(own)
        await ledger.check(stores.client())

    _run(tmp_path, story)


@pytest.mark.slow
def test_a_read_sees_what_was_acknowledged_in_another_site(tmp_path: Path) -> None:
    """P1: who seals a lane must not miss an entry: a site that hears of it late answers late."""

    async def story(stores: Stores, _: Ledger) -> None:
        leader = stores.running["store-1"].status().leader_id
        late = next(name for name in NAMES if name != leader)
        replica, held = stores.running[late]._raft._replica, list[Any]()
        assert replica is not None
        receive = replica.receive
        replica.receive = lambda *messages: held.append(messages)  # type: ignore[method-assign]
        await stores.client(leader).create("k", b"x")
        reading = asyncio.create_task(stores.client(late).list(""))
        done, _waiting = await asyncio.wait({reading}, timeout=0.5)
        assert not done
        replica.receive = receive  # type: ignore[method-assign]
        for messages in held:
            receive(*messages)
        assert await reading == ["k"]

    _run(tmp_path, story)


@pytest.mark.slow
async def test_full_disks_take_marks_and_deletes_only(tmp_path: Path) -> None:
    """While fewer than two sites have their reserve, a new object is refused; small marks and deletes go on."""
    stores = Stores(tmp_path, reserve_bytes=1 << 60)
    await stores.start()
    store = stores.client()
    await store.create("mark", b"x" * 512)
    for size in (513, 600_000):
        with pytest.raises(StoreUnavailable, match="fewer than two sites have"):
            await store.create("body", b"x" * size)
    await store.delete(["mark"])
    assert await store.list("") == []
    await stores.stop()


@pytest.mark.slow
async def test_certificates_say_who_may_ask_for_what(tmp_path: Path) -> None:
    """Datanodes read and write, operators look; neither commits past the checks as another store may."""
    authority = Authority(tmp_path)
    stores = Stores(tmp_path, tls=authority.issue)
    await stores.start()
    datanode, operator = authority.issue("dn-1"), authority.issue("operator", "operator")
    authority.issue("fe-1", "frontend")
    await stores.client(tls=datanode).create("k", b"x")
    for name in ("fe-1", "operator"):
        with pytest.raises(StoreRefused, match="ask a datanode"):
            await stores.client(tls=authority.issue(name)).get("k")
    frontend = stores.client(tls=authority.issue("fe-1"))  # which has the files of COPY there
    await frontend.create("copies/t.csv", b"x" * 2_000_000)
    assert await frontend.get_part("copies/t.csv", 0, 9) == b"x" * 9
    with pytest.raises(StoreRefused, match="ask a datanode"):
        await frontend.delete(["copies/t.csv"])
    async with aio_channel(stores.configs["store-1"].listen, authority.issue("fe-1")) as channel:
        with pytest.raises(grpc.aio.AioRpcError, match="ask a datanode"):
            await ObjectsStub(channel).Create(pb.CreateRequest(key="copies/u", also=[pb.CreateRequest(key="lanes/u")]))
        with pytest.raises(grpc.aio.AioRpcError, match="ask a datanode"):  # it would make the stores refuse everybody
            await ObjectsStub(channel).Get(pb.GetRequest(generation=1, revision=1 << 63))
    addresses = [config.listen for config in stores.configs.values()]
    # The first store looked for the others before they had started. That is told only once it is three seconds old.
    await until(lambda: not any(store.status().away for store in stores.running.values()), "they hear each other")
    await _say(stores, "any one site may be lost: every object is in all three")  # the last one is copied there later
    found = await asyncio.to_thread(statuses, addresses, operator)
    assert told(found) == "any one site may be lost: every object is in all three"
    await asyncio.to_thread(lead, addresses, operator, "store-3")
    await until(lambda: stores.running["store-1"].status().leader_id == "store-3", "store-3 leads")
    with pytest.raises(BadInput, match=r"access\.operators"):
        await asyncio.to_thread(statuses, addresses, authority.issue("fe-1"))
    with pytest.raises(Unreachable, match=r"access\.operators"):
        await asyncio.to_thread(lead, addresses, datanode, "store-1")
    async with aio_channel(addresses[0], datanode) as channel:
        with pytest.raises(grpc.aio.AioRpcError, match="not that of a store"):
            await SitesStub(channel).Propose(
                pb.ProposeRequest(cluster_id=stores.configs["store-1"].cluster_id, command=b"")
            )
    await stores.stop("store-2")
    assert "no other site may be lost now" in told(await asyncio.to_thread(statuses, addresses, operator))
    await stores.stop()

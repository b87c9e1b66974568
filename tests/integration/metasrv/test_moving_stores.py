"""A standalone's data moves into another store, and whoever moves it is killed at every call that he makes."""

import asyncio
import os
import re
from contextlib import suppress
from pathlib import Path

import pytest

from datanode_agent.stores import check_access
from groundwork.core.errors import BadInput, StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.lanes.format import ObjectKind, encode_object
from groundwork.lanes.places import LaneStore
from groundwork.objects import generations
from groundwork.owned import OwnedLog
from groundwork.owned.log import FIRST, LOG
from groundwork.owned.waiting import MOVING
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import ObjectStoreConfig
from groundwork.runtime.disk import Disk
from metactl.local.moving import COMPARED_BYTES, Move, Say, whole
from metasrv.config import MetasrvConfig
from metasrv.core import commands as c
from metasrv.core.machine import Machine
from tests.sim.objects import Bucket, Gate, SimObjectStore
from tests.sim.workers import InlineWorkers

CLUSTER = "c" * 32


class Killed(BaseException):
    """The process is no more."""


class Standalone:
    """What one does to its store, and what it has acknowledged."""

    def __init__(self) -> None:
        self.rows: dict[str, bytes] = {}
        self.revision = 0

    async def live(self, bucket: Bucket) -> None:
        """Start there with all that was acknowledged, and write some more. Raises BadInput where it may not."""
        store, machine = SimObjectStore(bucket), Machine()
        log = OwnedLog(store, SystemClock(), machine, CLUSTER, "a standalone", records_max=3)
        await log.take_over()
        assert machine.state.revision == self.revision, "its metadata went back"
        assert self.rows.items() <= bucket.objects.items()
        if not self.revision:
            await generations.begin(store, CLUSTER, 1)
        first = c.Close(closed=False) if self.revision else c.Bootstrap(cluster_id=CLUSTER, generation=1)
        self.revision = (await log.append([c.encode(first)]))[0].revision
        if log.is_long:
            await log.compact()
        self.rows[f"lanes/{self.revision}"] = b"row %d" % self.revision
        await store.create(f"lanes/{self.revision}", self.rows[f"lanes/{self.revision}"])
        for old in sorted(self.rows)[:-4]:
            del self.rows[old]
            await store.delete([old])


def moving(folder: Path, source: Bucket, target: Bucket, gate: Gate | None = None, say: Say = lambda _: None) -> None:
    """From one store into the other; `gate` may kill it at any call."""
    config = MetasrvConfig(
        CLUSTER, "metasrv-1", "site-1/zone-a", str(folder), "127.0.0.1:1", "127.0.0.1:2",
        {"metasrv-1": "127.0.0.1:1"}, ObjectStoreConfig(directory="/old"), "store",
    )  # fmt: skip
    stores = [SimObjectStore(bucket, gate=gate) for bucket in (source, target)]
    asyncio.run(Move(config, folder / "datanode", stores[0], stores[1], InlineWorkers(), say).run())


@pytest.mark.slow
def test_killed_anywhere_the_standalone_or_the_move_goes_on(tmp_path: Path) -> None:
    """P1: until the last moment it starts as before, and never again once its data may live elsewhere."""
    source, target, standalone = Bucket(), Bucket(), Standalone()
    calls = 0

    def move(killed_at: int) -> None:
        nonlocal calls
        calls = 0

        async def gate(operation: str, key: str, moment: str) -> None:
            nonlocal calls
            calls += 1
            if calls >= killed_at:
                raise Killed

        moving(tmp_path, source, target, gate)

    asyncio.run(standalone.live(source))
    for moment in range(1, 1000):
        with suppress(Killed):
            move(killed_at=moment)
        may_begin = bool(target.objects) and not any(key.startswith(MOVING) for key in target.objects)
        try:
            asyncio.run(standalone.live(source))
        except BadInput:
            break
        assert not may_begin, "a cluster would begin there"
    assert moment > 50
    for again in range(1, moment):
        assert standalone.rows.items() <= target.objects.items()
        with suppress(Killed):
            move(killed_at=again)
        with pytest.raises(BadInput, match="type the command that moved it again"):
            asyncio.run(standalone.live(source))
    asyncio.run(standalone.live(target))
    assert not any(key.startswith(MOVING) for key in target.objects)


def test_who_interrupts_a_move_is_told_how_it_goes_on(tmp_path: Path) -> None:
    """The second time it says how much is there, and not that nothing was left to copy."""

    async def killed(operation: str, key: str, moment: str) -> None:
        if FIRST in target.objects:
            raise Killed

    async def interrupted() -> None:
        raise KeyboardInterrupt

    source, target, said = Bucket(), Bucket(), list[str]()
    asyncio.run(Standalone().live(source))
    with pytest.raises(Killed):
        moving(tmp_path, source, target, killed, said.append)
    moving(tmp_path, source, target, say=said.append)
    first, second = (int(text.split()[0]) for text in said if text.endswith("objects are there"))
    assert 0 < first == second - 1  # the first attempt has left its mark in the log
    with pytest.raises(KeyboardInterrupt, match="type the same again, and it goes on"):
        whole("--store", interrupted())


def test_p1_a_move_that_was_given_up_is_not_taken_for_done(tmp_path: Path) -> None:
    """Nearly all was there when it was killed. The standalone lived on where it was, until a cluster took its place."""
    source, target, standalone = Bucket(), Bucket(), Standalone()
    asyncio.run(standalone.live(source))

    async def killed(operation: str, key: str, moment: str) -> None:
        if (operation, moment) == ("create", "before") and key.startswith(LOG) and FIRST in target.objects:
            raise Killed

    with pytest.raises(Killed):
        moving(tmp_path, source, target, killed)
    asyncio.run(standalone.live(source))
    replica = OwnedLog(SimObjectStore(source), SystemClock(), Machine(), CLUSTER, "a replica")
    asyncio.run(replica.finish())
    with pytest.raises(BadInput, match="a cluster went on with it"):
        moving(tmp_path, source, target)


def test_p1_a_second_move_is_refused_while_the_first_one_lives(tmp_path: Path) -> None:
    """It would wait on while others write into the new store, and then delete all that the old one does not have."""
    source, target, standalone = Bucket(), Bucket(), Standalone()
    asyncio.run(standalone.live(source))

    async def typed_again(operation: str, key: str, moment: str) -> None:
        if (operation, moment) == ("create", "before"):
            with pytest.raises(BadInput, match="another command moves it"):
                await asyncio.to_thread(moving, tmp_path, source, target)

    moving(tmp_path, source, target, typed_again)
    asyncio.run(standalone.live(target))


def test_a_datanode_may_try_the_store_while_a_move_ends(tmp_path: Path) -> None:
    """Those of the new cluster start meanwhile. One whose probe is deleted takes the store for unsafe, and ends."""
    source, target = Bucket(), Bucket()
    asyncio.run(Standalone().live(source))
    target.objects[f"{MOVING}{CLUSTER}"] = b""
    one_move = asyncio.Lock()

    async def meanwhile(operation: str, key: str, moment: str) -> None:
        if (operation, moment) == ("create", "after"):
            async with one_move:
                await asyncio.to_thread(moving, tmp_path, source, target)

    asyncio.run(check_access(SimObjectStore(target, gate=meanwhile), "dn-1"))


def test_a_move_gives_room_back_before_it_takes_more(tmp_path: Path) -> None:
    """It may wait for days. What the standalone has deleted meanwhile must not fill the new store."""
    source, target, standalone = Bucket(), Bucket(), Standalone()
    asyncio.run(standalone.live(source))
    target.objects = {**source.objects, f"{MOVING}{CLUSTER}": b""}
    for _ in range(5):
        asyncio.run(standalone.live(source))

    def has_room(key: str, body: bytes) -> None:
        if body or not key.startswith("probes/"):  # those are empty, and are gone before the next copy
            assert target.objects.keys() - source.objects.keys() == {f"{MOVING}{CLUSTER}"}

    target.on_put = has_room
    moving(tmp_path, source, target)
    assert standalone.rows.items() <= target.objects.items()


def test_p1_what_an_earlier_attempt_left_is_not_believed_by_its_name(tmp_path: Path) -> None:
    """The standalone was set back since, and has given the same names to other rows and files. And a copy was lost."""
    source, target, standalone = Bucket(), Bucket(), Standalone()
    for _ in range(4):
        asyncio.run(standalone.live(source))
    source.objects |= {"copies/a": b"a", "copies/b": b"b", "copies/c": bytes(COMPARED_BYTES) + b"more rows"}
    before = {"lanes/2": b"", "lanes/3": b"other rows", "lanes/4": b"other rows", "copies/a": b"another file"}
    target.objects = {**source.objects, f"{MOVING}{CLUSTER}": b"", **before}
    target.objects["copies/c"] = bytes(COMPARED_BYTES)
    target.lost.add("lanes/2")
    moving(tmp_path, source, target)
    assert target.objects.items() <= source.objects.items()
    assert standalone.rows.items() <= target.objects.items()


def test_p1_a_move_waits_for_the_datanode_too(tmp_path: Path) -> None:
    """Where the programs run each by itself, it acknowledges rows for a lease after the metadata service has ended."""
    source, target, standalone = Bucket(), Bucket(), Standalone()
    asyncio.run(standalone.live(source))
    (tmp_path / "datanode").mkdir()
    running = [Disk().lock(tmp_path / "datanode" / "lock")]

    def say(text: str) -> None:
        if text.startswith("stop the standalone"):
            source.objects["lanes/last"] = b"row"
            os.close(running.pop())

    moving(tmp_path, source, target, say=say)
    assert "lanes/last" in target.objects


def test_who_has_emptied_the_new_store_too_late_is_told_the_way_back(tmp_path: Path) -> None:
    """The old log has ended, so the standalone does not start and the move does not go on. All is still there."""
    source, standalone = Bucket(), Standalone()
    asyncio.run(standalone.live(source))
    moving(tmp_path, source, Bucket())
    with pytest.raises(BadInput, match="If that store was emptied") as refused:
        moving(tmp_path, source, Bucket())
    del source.objects[re.findall(r"delete (\S+)", str(refused.value))[0]]
    asyncio.run(standalone.live(source))


def test_p1_a_standalone_that_runs_without_the_folder_is_put_out_first(tmp_path: Path) -> None:
    """It holds none of the locks. It writes rows until its lane is sealed, and flushes once more after that."""
    source, target, acknowledged = Bucket(), Bucket(), list[str]()
    lane, store, late = Lane("dn-1", 0, 0), SimObjectStore(source), ["regions/manifest", "regions/sst"]

    async def take_over() -> None:
        nonlocal lane
        log = OwnedLog(store, SystemClock(), machine := Machine(), CLUSTER, "another standalone")
        await log.take_over()
        register = c.Register(
            node_id="dn-1", folder_id="f", locality="a/b", address="a:1", lanes=1, capacity_regions=1, wall_ms=0
        )  # fmt: skip
        await log.append([c.encode(register)])
        (lane,) = machine.state.lanes
        await store.create(LaneStore.key(lane, 0), encode_object(ObjectKind.OPEN, lane, 0, bytes(16), []))

    async def meanwhile(operation: str, key: str, moment: str) -> None:
        at = len(acknowledged) + 1
        if (operation, moment, key) == ("list", "after", ""):
            if LaneStore.key(lane, at) not in source.objects:
                acknowledged.append(LaneStore.key(lane, at))
                source.objects[acknowledged[-1]] = encode_object(ObjectKind.DATA, lane, at, bytes(16), [])
                assert at < 100, "nobody stops it"
            elif late:
                source.objects[late.pop()] = b"flushed"

    asyncio.run(Standalone().live(source))
    asyncio.run(take_over())
    moving(tmp_path, source, target, meanwhile)
    assert acknowledged and {*acknowledged, "regions/manifest", "regions/sst"} <= target.objects.keys()


def test_p1_a_move_does_not_end_a_log_that_was_taken_from_it(tmp_path: Path) -> None:
    """A standalone starts when all is copied. Its rows would stay behind."""
    source, target, standalone = Bucket(), Bucket(), Standalone()
    asyncio.run(standalone.live(source))

    async def meanwhile(operation: str, key: str, moment: str) -> None:
        if (operation, moment, key) == ("create", "after", FIRST):
            await standalone.live(source)

    with pytest.raises(BadInput, match="a standalone has taken it over meanwhile"):
        moving(tmp_path, source, target, meanwhile)
    moving(tmp_path, source, target)
    asyncio.run(standalone.live(target))


def test_p1_a_store_that_was_given_up_is_not_taken_for_the_one_that_has_all(tmp_path: Path) -> None:
    """A move into it was killed at its very end. Later the standalone moved into another one."""
    source, given_up, standalone = Bucket(), Bucket(), Standalone()
    asyncio.run(standalone.live(source))

    async def killed(operation: str, key: str, moment: str) -> None:
        if FIRST in given_up.objects:
            raise Killed

    with pytest.raises(Killed):
        moving(tmp_path, source, given_up, killed)
    asyncio.run(standalone.live(source))
    moving(tmp_path, source, Bucket())
    with pytest.raises(BadInput, match="another store than this one"):
        moving(tmp_path, source, given_up)


def test_nothing_moves_into_a_store_that_a_datanode_would_refuse(tmp_path: Path) -> None:
    source, target, standalone = Bucket(), Bucket(), Standalone()
    asyncio.run(standalone.live(source))

    async def replaces(operation: str, key: str, moment: str) -> None:
        if (operation, moment) == ("create", "before"):
            target.objects.pop(key, None)

    with pytest.raises(BadInput, match="it replaces objects"):
        moving(tmp_path, source, target, replaces)
    asyncio.run(standalone.live(source))


def test_a_store_that_fails_once_while_it_is_tried_is_waited_for(tmp_path: Path) -> None:
    """As with every other request of a move."""
    source, target, standalone = Bucket(), Bucket(), Standalone()
    asyncio.run(standalone.live(source))
    failures = [StoreUnavailable("503 SlowDown")]

    async def fails_once(operation: str, key: str, moment: str) -> None:
        if key.startswith("probes/") and failures:
            raise failures.pop()

    moving(tmp_path, source, target, fails_once)
    assert not failures
    asyncio.run(standalone.live(target))


def test_p1_a_move_that_was_killed_behind_its_end_copies_anew_what_is_lost(tmp_path: Path) -> None:
    """P1: it said that everything was there, and the operator deleted the last copy."""
    source, target, standalone = Bucket(), Bucket(), Standalone()
    asyncio.run(standalone.live(source))
    moving(tmp_path, source, target)
    target.objects[f"{MOVING}{CLUSTER}"] = b""  # as before its last step
    del target.objects[min(standalone.rows)]
    moving(tmp_path, source, target)
    asyncio.run(standalone.live(target))

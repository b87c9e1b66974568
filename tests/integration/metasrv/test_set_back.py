"""All replicas come back from older copies of their disks, while the object store has gone on."""

import asyncio
import shutil
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.client.same_store import check_same_store
from groundwork.core.errors import BadInput, StoreUnavailable
from groundwork.objects.directory import DirectoryStore
from groundwork.raft.again import NextGeneration
from groundwork.raft.journal import Membership
from groundwork.raft.storage import open_storage
from groundwork.runtime.disk import Disk
from metasrv import reached
from metasrv.config import MetasrvConfig
from metasrv.core import commands
from metasrv.core.origin import ORIGIN
from metasrv.main import raft_config
from tests.integration.metasrv.world import (
    CLUSTER,
    CPU,
    client,
    configs,
    datanode,
    embedded,
    eventually,
    leader_of,
    replica,
    trio,
)
from tests.sim.workers import InlineWorkers


def _notes(config: MetasrvConfig) -> list[int]:
    return [int(note.name[:20]) for note in Path(config.object_store.directory, reached.REACHED).glob("*/[0-9]*")]


async def _noted(config: MetasrvConfig, revision: int) -> None:
    async def is_noted() -> bool:
        return max(_notes(config), default=0) >= revision

    await eventually(is_noted)


async def _make_tables(config: MetasrvConfig, *names: str) -> None:
    async with replica(config, embedded(config)) as service, client([config.listen]) as routes:
        await routes.ready()
        async with datanode(config.listen, "dn-1"):
            for name in names:
                await routes.create_table(name, CPU)
        await _noted(
            config, max(event.revision for event in service.machine.events() if "was created" in event.sentence)
        )


@pytest.mark.slow
async def test_p1_metadata_that_went_back_give_out_no_id_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: a new table got the id of a forgotten one, and showed its rows."""
    monkeypatch.setattr(reached, "NOTE_MS", 10)
    config = configs(tmp_path, 1)[0]
    folder = Path(config.data_dir)
    await _make_tables(config, "cpu")
    shutil.copytree(folder, tmp_path / "copy")
    await _make_tables(config, "salaries", "more")
    shutil.rmtree(folder)
    (tmp_path / "copy").rename(folder)
    for _ in range(2):
        async with replica(config, embedded(config)) as service, asyncio.timeout(10):
            with pytest.raises(BadInput, match=r"older copies.*begin-again --generation 2"):
                await service.failed()
        assert max(_notes(config)) == reached.WENT_BACK.revision, "else restarts add to the state, until it seems sound"


class _FullStore(DirectoryStore):
    async def create(self, key: str, body: bytes | memoryview) -> None:
        raise StoreUnavailable("the disk is full")


@pytest.mark.slow
async def test_p1_metadata_that_went_back_end_in_a_store_that_cannot_take_its_origin(tmp_path: Path) -> None:
    """P1: the leader tried for ever to write the origin, and read no note meanwhile."""
    config = configs(tmp_path, 1)[0]
    await _make_tables(config, "cpu")
    store = DirectoryStore(Path(config.object_store.directory), InlineWorkers())
    await reached.note(store, 1, reached.Progress(1_000_000))
    await store.delete([ORIGIN])
    async with replica(config, embedded(config), _FullStore(store.root, InlineWorkers())) as service:
        with pytest.raises(BadInput, match="older copies"):
            async with asyncio.timeout(10):
                await service.failed()


@pytest.mark.slow
async def test_p1_the_next_leader_ends_too(tmp_path: Path) -> None:
    """P1: it ran already when the first one found out, and went on with what that one had added to the state."""
    async with trio(tmp_path) as (services, _):
        first = await leader_of(services)
        store = DirectoryStore(Path(first.config.object_store.directory), InlineWorkers())
        await reached.note(store, 1, reached.WENT_BACK)
        following = next(service for service in services if service is not first)
        await first.consensus.transfer(following.config.node_id)
        with pytest.raises(BadInput, match="older copies"):
            async with asyncio.timeout(10):
                await following.failed()


async def test_only_who_still_leads_judges_by_a_note(tmp_path: Path) -> None:
    """It may be of a later leader. A table id counts, too: elections lift the revision while the store is away."""
    config = configs(tmp_path, 1)[0]
    async with replica(config, embedded(config)) as service:
        await leader_of([service])
    async with replica(config, embedded(config)) as service:
        term = (await leader_of([service])).consensus.leadership().term
        store = DirectoryStore(Path(config.object_store.directory), InlineWorkers())
        await reached.note(store, 1, reached.Progress(1, service.machine.state.next_table_id + 1))
        assert not await service._set_back._went_back(term - 1)
        assert _notes(config) == [1]
        assert await service._set_back._went_back(term)


async def test_who_has_no_vote_begins_again_only_when_told_so(tmp_path: Path) -> None:
    """Where both sites of a pair were set back, only the witness has all, and no host was accepted."""
    config = configs(tmp_path, 1)[0]
    async with replica(config, embedded(config)) as service:
        await leader_of([service])
    storage = open_storage(raft_config(config, rejoin=False), Disk())
    storage.journal.set_standing(Membership.REJOINING)
    storage.journal.sync()
    storage.close()
    with pytest.raises(BadInput, match="--incomplete"):
        NextGeneration(config).state()
    assert NextGeneration(config, incomplete=True).state()[1]


def test_p1_nobody_begins_again_from_a_folder_that_got_nothing_yet(tmp_path: Path) -> None:
    """P1: the cluster would begin without tables, and give out their ids again."""
    config = configs(tmp_path, 3)[0]
    open_storage(raft_config(config, rejoin=True), Disk()).close()
    with pytest.raises(BadInput, match="has got nothing yet"):
        NextGeneration(config, incomplete=True).state()


@pytest.mark.slow
async def test_p1_metadata_that_began_anew_leave_the_former_store_alone(tmp_path: Path) -> None:
    """No disk was mounted, and then that of the stores. The new cluster took the regions, and stopped the right one."""
    right, anew = configs(tmp_path / "right", 1)[0], configs(tmp_path / "anew", 1)[0]
    await _make_tables(right, "cpu", "salaries")
    await _make_tables(anew, "cpu")
    mixed = replace(anew, object_store=right.object_store)
    async with replica(mixed, embedded(mixed)) as service, asyncio.timeout(10):
        with pytest.raises(BadInput, match="begun anew"):
            await service.failed()
    await _make_tables(right, "more")


@pytest.mark.slow
async def test_p1_a_replica_whose_store_becomes_that_of_another_beginning_ends(tmp_path: Path) -> None:
    """The stores got their disks back while the new cluster ran. Its datanodes went on in the regions of the former."""
    right, anew = configs(tmp_path / "right", 1)[0], configs(tmp_path / "anew", 1)[0]
    await _make_tables(right, "cpu")
    await _make_tables(anew, "cpu")
    origin = Path(anew.object_store.directory, ORIGIN)
    store = DirectoryStore(Path(anew.object_store.directory), InlineWorkers())
    calls = ReplicaCalls([anew.listen], CLUSTER)
    async with replica(anew, embedded(anew)) as service, AsyncExitStack() as stack, asyncio.timeout(10):
        stack.push_async_callback(calls.close)
        await _noted(anew, (await leader_of([service])).machine.state.revision)
        await asyncio.to_thread(origin.write_bytes, b"1" + await store.get(ORIGIN))
        await check_same_store(store, calls)  # damage ends nobody
        shutil.copy(Path(right.object_store.directory, ORIGIN), origin)
        with pytest.raises(BadInput, match="does not find what was just written"):
            await check_same_store(store, calls)
        with pytest.raises(BadInput, match="begun anew"):
            await service.failed()


@pytest.mark.slow
async def test_a_leader_puts_nothing_into_an_empty_store(tmp_path: Path) -> None:
    """The store was lost, or mistyped. What the leader left there ended the new cluster that a backup was meant for."""
    former, anew = configs(tmp_path / "former", 1)[0], configs(tmp_path / "anew", 1)[0]
    await _make_tables(former, "cpu", "salaries", "more")
    astray = replace(former, object_store=anew.object_store)
    with capture_logs() as logged:

        async def has_tried() -> bool:
            return bool(_notes(astray)) or any(line["event"] == "revision_not_noted" for line in logged)

        async with replica(astray, embedded(astray)):
            await eventually(has_tried)
    assert await DirectoryStore(Path(anew.object_store.directory), InlineWorkers()).list("") == []
    await _make_tables(anew, "cpu")
    await _make_tables(anew, "later")


async def _has_met_it_empty(logged: Sequence[Mapping[str, object]]) -> None:
    """Twice: after the first time, a leader that wrongly goes on may still be about to read the notes."""

    async def has_tried() -> bool:
        return sum(line["event"] == "revision_not_noted" for line in logged) >= 2

    await eventually(has_tried)


@pytest.mark.slow
async def test_p1_metadata_that_went_back_end_where_the_store_is_mounted_late(tmp_path: Path) -> None:
    """P1: the leader had found no note in the empty mount point, and never looked again."""
    config = configs(tmp_path, 1)[0]
    await _make_tables(config, "cpu")
    store = DirectoryStore(Path(config.object_store.directory), InlineWorkers())
    await reached.note(store, 1, reached.Progress(1_000_000))
    await store.create("regions/1/000000/rows", b"")
    disk = (tmp_path / "objects").rename(tmp_path / "disk")
    with capture_logs() as logged:
        async with replica(config, embedded(config)) as service, asyncio.timeout(10):
            await _has_met_it_empty(logged)
            for name in ("cluster", "regions"):
                (disk / name).rename(Path(store.root, name))
            with pytest.raises(BadInput, match="older copies"):
                await service.failed()


@pytest.mark.slow
@pytest.mark.parametrize("while_it_leads", [False, True])
async def test_a_leader_that_met_its_store_empty_leaves_a_new_cluster_there_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, while_it_leads: bool
) -> None:
    """It took the marker of the new cluster for its own. What it put there then ended that cluster."""
    monkeypatch.setattr(reached, "NOTE_MS", 10)
    former = configs(tmp_path / "former", 1)[0]
    anew = replace(configs(tmp_path / "anew", 1)[0], object_store=former.object_store)
    await _make_tables(former, "cpu", "salaries", "more")
    folder = Path(former.object_store.directory)
    if not while_it_leads:
        shutil.rmtree(folder)
    with capture_logs() as logged:
        async with replica(former, embedded(former)) as service:
            if while_it_leads:
                await _noted(former, (await leader_of([service])).machine.state.revision)
                (folder / "cluster").rename(tmp_path / "lost")
                await service._proposer.propose(commands.Note(kind="leader", sentence="something to note"))
            await _has_met_it_empty(logged)
            store = DirectoryStore(folder, InlineWorkers())
            await _make_tables(anew, "cpu")
            await store.create("regions/1/000000/rows", b"")
            with pytest.raises(BadInput, match="begun anew"):
                async with asyncio.timeout(10):
                    await service.failed()
    await _make_tables(anew, "later")

"""What tests/model/etcd_model.py found, on a real etcd and an object store that fails. `make test-services` runs it."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from groundwork.core.ids import first_token
from groundwork.etcd import EtcdConsensus
from groundwork.etcd.client import Client, delete, get, put
from groundwork.objects import generations
from groundwork.raft.again import group_id
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import EtcdConfig
from metasrv.core import commands
from metasrv.core.machine import Machine
from metasrv.in_etcd import Notes, begin_again, guarded_etcd
from metasrv.reached import REACHED
from metasrv.service import Service
from tests.integration.metasrv.world import CLUSTER, configs
from tests.integration.raft.cluster import until
from tests.services import ASKED_FOR
from tests.services.etcd import etcd_server
from tests.sim.objects import Bucket, SimObjectStore

pytestmark = pytest.mark.skipif("etcd" not in ASKED_FOR, reason="make test-services runs this, with etcd")
TAKE_AN_ID = commands.encode(commands.ReserveTable(newest_token=first_token(1)))


class Stage:
    """One cluster, whose replicas run one after the other. `machine` is that of the last one."""

    def __init__(self, folder: Path, address: str) -> None:
        self.etcd = EtcdConfig((address,), prefix=f"{folder.name}/")
        self.config = replace(configs(folder, 1)[0], state="etcd", etcd=self.etcd)
        self.store, self.machine, self.ended = SimObjectStore(Bucket()), Machine(), list[str]()

    @asynccontextmanager
    async def leader(self, generation: int = 1) -> AsyncIterator[EtcdConsensus]:
        """A replica that leads. It begins the cluster where that is new."""
        self.machine, config, clock = Machine(), replace(self.config, generation=generation), SystemClock()
        node = EtcdConsensus(
            self.etcd, group_id(CLUSTER, generation), config.node_id, config.peers, self.machine, clock,
            fatal=self.ended.append, guard=Notes(config, self.machine, self.store, clock),
        )  # fmt: skip
        try:
            await node.start()
            await until(lambda: node.leadership().is_leader, "it leads")
            if not self.machine.state.revision:
                await generations.begin(self.store, CLUSTER, 1, "etcd")
                await node.propose(commands.encode(commands.Bootstrap(cluster_id=CLUSTER, generation=1)))
            yield node
        finally:
            await node.stop()

    async def next_id(self, generation: int = 1) -> int:
        """That which a table would get."""
        async with self.leader(generation):
            return self.machine.state.next_table_id

    async def begin(self, told: int, generation: int) -> None:
        """On a host that has `told` in its settings."""
        await begin_again(self.store, replace(self.config, generation=told), generation, lambda: None)

    def note(self, revision: int, generation: int = 1) -> str:
        """Its key."""
        return f"{REACHED}{generation:010d}/{revision:020d}"

    def client(self) -> Client:
        """Of etcd."""
        return Client(self.etcd, self.etcd.endpoints[0])

    async def backup(self) -> dict[str, bytes]:
        """All keys."""
        async with self.client() as etcd:
            found = await etcd.do(get(self.etcd.prefix, f"{self.etcd.prefix}~"))
        return {one.key.decode(): one.value for one in found.responses[0].response_range.kvs}

    async def restore(self, backup: dict[str, bytes]) -> None:
        """While no replica runs."""
        async with self.client() as etcd:
            await etcd.do(delete(self.etcd.prefix, f"{self.etcd.prefix}~"))
            await etcd.do(*(put(key, value) for key, value in backup.items()))

    async def end_session(self, node: EtcdConsensus) -> None:
        """As when it was cut off for longer than its lease."""
        async with self.client() as etcd:
            await etcd.revoke(node._lease)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """One etcd for all tests, which have a prefix each."""
    with etcd_server(tmp_path_factory.mktemp("etcd")) as address:
        yield address


@pytest.fixture
def stage(tmp_path: Path, server: str) -> Stage:
    """Nothing has begun there."""
    return Stage(tmp_path, server)


async def test_a_leader_goes_on_without_the_object_store(stage: Stage) -> None:
    """The note follows when the store is back."""
    async with stage.leader() as node:
        await until(lambda: stage.note(1) in stage.store.bucket.objects, "the first note")
        stage.store.faults.unreachable, lists = True, stage.store.bucket.lists
        await node.propose(TAKE_AN_ID)
        await until(lambda: stage.store.bucket.lists > lists, "a note fails")
        await node.propose(TAKE_AN_ID)
        stage.store.faults.heal()
        await until(lambda: stage.note(3) in stage.store.bucket.objects, "the last note")
    assert not stage.ended


async def test_a_new_session_waits_for_the_object_store(stage: Stage) -> None:
    """The replica says why, and has no lease meanwhile, so nobody can hand the lead to it."""
    async with stage.leader() as node:
        stage.store.faults.unreachable = True
        await stage.end_session(node)
        await until(lambda: "waits for the object store" in node.leadership().why_none, "it says why")
        assert not [key for key in await stage.backup() if "/replicas/" in key]
        stage.store.faults.heal()
        await until(lambda: node.leadership().is_leader, "it leads again")


async def test_a_new_leader_notes_what_the_last_one_could_not(stage: Stage) -> None:
    """Else a quiet cluster would never notice the loss of its last table."""
    async with stage.leader() as node:
        stage.store.faults.unreachable = True
        await node.propose(TAKE_AN_ID)
    stage.store.faults.heal()
    async with stage.leader():
        await until(lambda: stage.note(2) in stage.store.bucket.objects, "the note")


async def test_p2_who_waited_for_the_object_store_finds_that_its_generation_is_over(stage: Stage) -> None:
    """P2: etcd still has the state of the former generation."""
    await stage.next_id()
    await stage.begin(1, 2)
    stage.store.faults.unreachable, lists = True, stage.store.bucket.lists
    starting = asyncio.create_task(stage.next_id(1))
    await until(lambda: stage.store.bucket.lists > lists + 1, "it asks again")
    stage.store.faults.heal()
    with pytest.raises(BadInput, match="2 has begun"):
        await starting


@pytest.mark.parametrize("why", ["went back", "2 has begun"])
async def test_p1_a_replica_that_comes_back_asks_again(stage: Stage, why: str) -> None:
    """P1: etcd has all that it has read. The store hears of more just before the replica has its new lease."""

    async def others_go_on(operation: str, key: str, when: str) -> None:
        if (operation, when) == ("list", "after") and key.startswith(REACHED) and not node.leadership().is_leader:
            stage.store.gate = None
            await (stage.store.create(stage.note(9), b"") if why == "went back" else stage.begin(1, 2))

    async with stage.leader() as node:
        term, stage.store.gate = node.leadership().term, others_go_on
        await stage.end_session(node)
        await until(lambda: stage.ended or node.leadership().term > term, "it is back")
    assert why in "".join(stage.ended)


async def test_p1_nobody_leads_a_new_generation_before_it_has_a_note(stage: Stage) -> None:
    """P1: only the note keeps that generation from beginning once more."""
    await stage.next_id()
    await stage.begin(1, 2)
    led = list[bool]()

    async def look(operation: str, key: str, when: str) -> None:
        if operation == "create":
            led.append(any(key.endswith("/leader") for key in await stage.backup()))

    stage.store.gate = look
    await stage.next_id(2)
    assert led[:2] == [False, False]


async def test_p1_a_generation_that_ran_during_the_question_does_not_begin_again(stage: Stage) -> None:
    """P1: an operator may take long to answer."""
    await stage.next_id()
    with pytest.raises(BadInput, match="2 has run already"):
        await begin_again(
            stage.store, stage.config, 2, lambda: stage.store.bucket.objects.update({stage.note(2, 2): b""})
        )


async def test_p2_no_generation_begins_beside_a_replica_that_started_meanwhile(stage: Stage) -> None:
    """P2: it has seen no marker, and would go on. The command can be typed again when it has stopped."""
    await stage.next_id()
    at_marker, started = asyncio.Event(), asyncio.Event()

    async def hold(operation: str, key: str, when: str) -> None:
        if (operation, key) == ("create", generations.key_of(2)):
            at_marker.set()
            await started.wait()

    stage.store.gate = hold
    command = asyncio.create_task(stage.begin(1, 2))
    await at_marker.wait()
    async with stage.leader():
        started.set()
        with pytest.raises(BadInput, match="stop all metasrv"):
            await command
    await stage.begin(1, 2)
    assert await stage.next_id(2) > 1


async def test_p1_generations_share_no_table_ids_where_a_number_was_skipped(stage: Stage) -> None:
    """P1: the cluster has tokens of generation 2 from a restored table, so 3 comes next."""
    async with stage.leader() as node:
        await node.propose(commands.encode(commands.ReserveTable(newest_token=first_token(2))))
    first = await stage.backup()
    await stage.begin(1, 3)
    third = await stage.backup()
    await stage.restore(first)
    await stage.begin(3, 4)
    of_fourth = await stage.next_id(4)
    await stage.restore(third)
    await stage.begin(4, 5)
    assert await stage.next_id(5) > of_fourth


async def test_a_replica_that_starts_without_etcd_says_so(tmp_path: Path) -> None:
    """It does not listen yet, so `metactl doctor` sends the operator to `systemctl status`, which shows this."""
    away, clock = Stage(tmp_path, "127.0.0.1:1"), SystemClock()

    def in_etcd(machine: object, *_: object) -> EtcdConsensus:
        assert isinstance(machine, Machine)
        return guarded_etcd(away.config, machine, away.store, clock)

    service = Service(away.config, clock, away.store, in_etcd)
    starting = asyncio.create_task(service.start())
    await until(lambda: "etcd at 127.0.0.1:1" in service.waits_for(), "it names etcd")
    starting.cancel()
    await asyncio.gather(starting, return_exceptions=True)
    await service.stop()


async def test_p1_replicas_have_one_home_only_where_they_have_one_log(stage: Stage) -> None:
    """P1: else two of them begin the cluster, each in the etcd of its own host."""
    async with stage.leader() as node:
        home = await node.home()
    async with stage.leader() as node:
        assert await node.home() == home
    await stage.restore({})  # as another etcd, with the same prefix
    stage.store = SimObjectStore(Bucket())
    async with stage.leader() as node:
        assert await node.home() != home

"""The log in etcd: leaders that were replaced, records that are missing, snapshots. `make test-services` runs it."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from groundwork.core.consensus import Leadership
from groundwork.core.errors import BadInput, Damaged, StoreUnavailable, Unknown
from groundwork.etcd import EtcdConsensus
from groundwork.etcd import log as logs
from groundwork.etcd.client import REQUEST_S, Client, delete, get, put
from groundwork.etcd.log import EtcdLog, Tenure
from groundwork.protos.etcd.v1 import etcd_pb2 as pb
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import EtcdConfig
from groundwork.runtime.turns import Replaced
from tests.authority import Authority
from tests.integration.cluster.test_drills import drill
from tests.integration.metasrv.world import eventually
from tests.integration.raft.cluster import CLUSTER, NAMES, Ledger, leader_of, propose_somewhere, until
from tests.ports import free_ports
from tests.services import ASKED_FOR
from tests.services.etcd import PASSWORD, USER, ask_for_passwords, etcd_members, etcd_server
from tests.services.toxiproxy import proxies

pytestmark = pytest.mark.skipif("etcd" not in ASKED_FOR, reason="make test-services runs this, with etcd")
REPEATED = set[bytes]()  # commands whose outcome was not known at first


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """One etcd for all tests, which have a prefix each."""
    with etcd_server(tmp_path_factory.mktemp("etcd")) as address:
        yield address


@pytest.fixture
def config(server: str, request: pytest.FixtureRequest) -> EtcdConfig:
    """A prefix that nobody else uses."""
    return EtcdConfig((server,), prefix=f"{request.node.name}/")


class Replica:
    """One with its machine."""

    def __init__(self, config: EtcdConfig, name: str) -> None:
        self.ledger = Ledger(REPEATED)
        self.node = EtcdConsensus(config, CLUSTER, name, NAMES, self.ledger, SystemClock(), fatal=pytest.fail)


async def leading(etcd: Client, config: EtcdConfig, name: str) -> Tenure:
    """The log for a new leader without a lease, so that it leads until somebody else writes the key."""
    log = EtcdLog(f"{config.prefix}{CLUSTER}/", Ledger())
    await log.catch_up(etcd)
    done = await etcd.do(put(log.leader, name.encode()))
    return Tenure(etcd, log, done.header.revision)


async def test_a_replica_says_that_etcd_is_out_of_quota(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody leads then, though all replicas are up and reach each other."""
    monkeypatch.setenv("ETCD_QUOTA_BACKEND_BYTES", str(1 << 20))
    with etcd_server(tmp_path) as address:
        node = Replica(EtcdConfig((address,)), NAMES[0]).node
        await node.start()
        await until(lambda: node.leadership().is_leader, "it leads")
        with pytest.raises(Unknown):
            for _ in range(100):  # etcd notes its size only now and then, and takes more meanwhile
                await node.propose(b"x" * (1 << 20))
        await until(lambda: "database space exceeded" in node.leadership().why_none, "it says why")
        await node.stop()


async def test_p2_a_leader_that_was_replaced_changes_nothing(config: EtcdConfig) -> None:
    """It has not heard of it: neither a command of its, nor a question, nor a snapshot gets through."""
    async with Client(config, config.endpoints[0]) as etcd:
        old = await leading(etcd, config, "metasrv-1")
        await old.look()
        await leading(etcd, config, "metasrv-2")
        before = (await etcd.do(get(config.prefix, f"{config.prefix}~"))).responses
        for call in (old.look, lambda: old.append([b"late"]), old.compact):
            with pytest.raises(Replaced):
                await call()
        assert (await etcd.do(get(config.prefix, f"{config.prefix}~"))).responses == before


async def test_p1_a_record_that_is_missing_is_never_skipped(config: EtcdConfig) -> None:
    """Whoever reads past a hole says so."""
    replica = Replica(config, "metasrv-1")
    await replica.node.start()
    for command in (b"one", b"two", b"three"):
        await propose_somewhere([replica.node], command, REPEATED)
    await replica.node.stop()
    log = EtcdLog(f"{config.prefix}{CLUSTER}/", Ledger())
    async with Client(config, config.endpoints[0]) as etcd:
        await etcd.do(delete(log.record(2), log.record(3)))
    with pytest.raises(Damaged, match="after record 1 "):
        await Replica(config, "metasrv-1").node.start()


async def test_p1_keys_that_somebody_deletes_are_written_again(config: EtcdConfig) -> None:
    """P1: nobody noticed it until the replicas were started again, and then none had the state any more."""
    first, second = Replica(config, "metasrv-1"), Replica(config, "metasrv-2")
    await first.node.start()
    await propose_somewhere([first.node], b"before", REPEATED)
    log = first.node._log
    async with Client(config, config.endpoints[0]) as etcd:

        async def has_snapshot() -> bool:
            return bool((await etcd.do(get(log.snapshot))).responses[0].response_range.kvs)

        for begins in (config.prefix, log.snapshot):
            await etcd.do(delete(begins, f"{begins}~"))
            await eventually(has_snapshot)
    await propose_somewhere([first.node], b"after", REPEATED)
    await first.node.stop()
    await second.node.start()
    assert second.ledger.commands == [b"before", b"after"]
    await second.node.stop()


async def test_p2_a_replica_does_not_go_on_with_another_history(config: EtcdConfig) -> None:
    """etcd went back to an older state while it was away, and others have written since."""
    ledger = Ledger()
    log = EtcdLog(f"{config.prefix}{CLUSTER}/", ledger)

    def written(at: int, command: bytes) -> pb.RequestOp:
        return put(log.record(at), bytes((logs.VERSION, logs.FIRST | logs.LAST)) + msgspec.msgpack.encode([command]))

    async with Client(config, config.endpoints[0]) as etcd:
        await etcd.do(written(1, b"one"), written(2, b"two"))
        for _ in range(2):
            await log.catch_up(etcd)
        await etcd.do(delete(log.record(2), log.record(3)))
        with pytest.raises(Damaged, match="older state"):
            await log.catch_up(etcd)
        await etcd.do(written(2, b"another"), written(3, b"three"))
        with pytest.raises(Damaged, match="older state"):
            await log.catch_up(etcd)
    assert ledger.commands == [b"one", b"two"]


async def test_what_a_leader_left_unfinished_is_no_part_of_the_next_command(config: EtcdConfig) -> None:
    """A command in several records, and its leader ends before the last of them."""
    async with Client(config, config.endpoints[0]) as etcd:
        log = EtcdLog(f"{config.prefix}{CLUSTER}/", Ledger())
        begun = msgspec.msgpack.encode([bytes(2 * logs.PIECE_BYTES)])[: logs.PIECE_BYTES]
        await etcd.do(put(log.record(1), bytes((logs.VERSION, logs.FIRST)) + begun))
    replica = Replica(config, "metasrv-1")
    await replica.node.start()
    await propose_somewhere([replica.node], b"next", REPEATED)
    assert replica.ledger.commands == [b"next"]
    await replica.node.stop()


async def test_a_replica_begins_with_a_snapshot(config: EtcdConfig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also with one, and with commands, that are larger than etcd takes at once. What it covers is deleted."""
    monkeypatch.setattr(logs, "RECORDS_MAX", 20)
    commands = [bytes([number]) * (logs.PIECE_BYTES * 3 if number % 10 == 0 else 9) for number in range(60)]
    first, second = Replica(config, "metasrv-1"), Replica(config, "metasrv-2")
    await first.node.start()
    for command in commands:
        await propose_somewhere([first.node], command, REPEATED)
    log = EtcdLog(f"{config.prefix}{CLUSTER}/", Ledger())
    async with Client(config, config.endpoints[0]) as etcd:
        kept = 60 + 1
        while kept > 2 * logs.RECORDS_MAX:
            commands.append(b"more %d" % len(commands))
            await propose_somewhere([first.node], commands[-1], REPEATED)
            found = (await etcd.do(get(log.record(0), f"{log.prefix}log0"))).responses[0]
            kept = len(found.response_range.kvs)
    await second.node.start()
    await until(lambda: second.ledger.entries == first.ledger.entries, "the same state")
    assert second.ledger.commands == commands
    for replica in (first, second):
        await replica.node.stop()


async def test_history_goes_also_where_no_leader_takes_two_snapshots(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else etcd grows until its quota ends all changes."""
    monkeypatch.setattr(logs, "RECORDS_MAX", 20)
    with etcd_server(tmp_path) as address:
        config = EtcdConfig((address,))
        for term in range(6):
            replica = Replica(config, "metasrv-1")
            await replica.node.start()
            for number in range(15):
                await propose_somewhere([replica.node], b"%d.%d" % (term, number), REPEATED)
            await replica.node.stop()
        async with Client(config, address) as etcd:
            with pytest.raises(StoreUnavailable, match="compacted"):
                await etcd.do(get(config.prefix, revision=2))


async def test_a_large_state_is_read_over_a_slow_link(config: EtcdConfig) -> None:
    """A page of a snapshot has up to 50 MB. Cut after the time of a small request, no replica there would start."""
    with proxies() as ways:
        async with Client(config, ways.add("etcd", config.endpoints[0])) as etcd:
            await etcd.do(put(config.prefix, b"piece"))
            ways.delay("etcd", int(REQUEST_S * 1_100))
            assert [found.value async for found in etcd.read(config.prefix, f"{config.prefix}~", 0)] == [b"piece"]


async def test_p1_another_leads_when_the_leader_ends_and_nothing_is_lost(config: EtcdConfig) -> None:
    """Whether it says goodbye, hands over, or is not heard any more."""
    replicas = [Replica(config, name) for name in NAMES]
    nodes = [replica.node for replica in replicas]
    for node in nodes:
        await node.start()
    await propose_somewhere(nodes, b"one", REPEATED)
    leader = await leader_of(nodes)
    to = next(name for name, node in zip(NAMES, nodes, strict=True) if node is not leader)
    told: list[Leadership] = []
    nodes[NAMES.index(to)].on_leadership(told.append)
    await leader.transfer(to)
    await until(lambda: any(of.is_leader for of in told), f"{to} leads")
    await propose_somewhere(nodes, b"two", REPEATED)
    gone = await leader_of(nodes)
    nodes.remove(gone)
    await gone.stop()
    await propose_somewhere(nodes, b"three", REPEATED)
    silent = await leader_of(nodes)
    silent._loop.cancel()  # as if the process were killed: its lease runs out
    nodes.remove(silent)
    await propose_somewhere(nodes, b"four", REPEATED)
    last = next(replica for replica in replicas if replica.node is nodes[0])
    assert last.ledger.commands == [b"one", b"two", b"three", b"four"]
    with pytest.raises(Unknown, match="does not run"):
        await last.node.transfer(to)
    await last.node.stop()


async def test_p7_it_goes_on_when_etcd_is_back(tmp_path: Path) -> None:
    """All that was committed is there, and there is a leader again."""
    ports = free_ports(2)
    with etcd_server(tmp_path, ports=ports) as address:
        replica = Replica(EtcdConfig((address,)), "metasrv-1")
        await replica.node.start()
        await propose_somewhere([replica.node], b"one", REPEATED)
    await until(lambda: not replica.node.leadership().is_leader, "it leads no more")
    with etcd_server(tmp_path, ports=ports):
        await propose_somewhere([replica.node], b"two", REPEATED)
        assert replica.ledger.commands == [b"one", b"two"]
        await replica.node.stop()


async def test_p1_a_member_of_etcd_is_lost(tmp_path: Path) -> None:
    """The one that the leader uses is killed: all go on by the two others, with all that was committed."""
    with etcd_members(tmp_path) as members:
        addresses = tuple(members)
        replicas = [
            Replica(EtcdConfig((*addresses[at:], *addresses[:at])), name)  # that of its own site first
            for at, name in enumerate(NAMES)
        ]
        nodes = [replica.node for replica in replicas]
        for node in nodes:
            await node.start()
        await propose_somewhere(nodes, b"one", REPEATED)
        leader = await leader_of(nodes)
        members[addresses[nodes.index(leader)]].kill()
        await until(lambda: not leader.leadership().is_leader, "it notices")
        await propose_somewhere(nodes, b"two", REPEATED)
        for replica in replicas:
            await until(lambda replica=replica: replica.ledger.commands == [b"one", b"two"], "the same everywhere")
        for node in nodes:
            await node.stop()


async def test_who_may_come_in(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Mutual TLS; and a user with a password who has rights at the prefix only, which are enough."""
    monkeypatch.setattr(logs, "RECORDS_MAX", 5)
    authority = Authority(tmp_path)
    own = authority.issue("metasrv-1")
    with etcd_server(tmp_path, authority.issue("etcd")) as address:
        known = EtcdConfig((address,), cacert=own.authority, cert=own.certificate, key=own.key)
        replica = Replica(known, "metasrv-1")
        await replica.node.start()
        await propose_somewhere([replica.node], b"one", REPEATED)
        await replica.node.stop()
    with etcd_server(tmp_path / "other") as address:
        open_to_all = EtcdConfig((address,))
        await asyncio.to_thread(ask_for_passwords, address, open_to_all.prefix)
        with pytest.raises(BadInput, match="etcd: "):
            await Replica(open_to_all, "metasrv-1").node.start()
        with pytest.raises(BadInput, match="invalid user ID or password"):
            await Replica(msgspec.structs.replace(open_to_all, user=USER, password="wrong"), "metasrv-1").node.start()
        replica = Replica(msgspec.structs.replace(open_to_all, user=USER, password=PASSWORD), "metasrv-1")
        await replica.node.start()
        for number in range(20):
            await propose_somewhere([replica.node], b"%d" % number, REPEATED)
        await replica.node.stop()


def test_p1_a_lost_site_loses_nothing(server: str, tmp_path: Path) -> None:
    """A whole cluster with its state in etcd: the leader of metasrv goes with its site."""
    drill(tmp_path, "site", "shared", "--meta=etcd", f"--meta-endpoints={server}")

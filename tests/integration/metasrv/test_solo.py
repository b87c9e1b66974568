"""One replica over real gRPC: registration, leases, orders, tables, routes."""

import asyncio
from pathlib import Path
from typing import Any

import grpc
import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput, Refused
from groundwork.core.routes import REGIONS_ASKED_MAX, Phase
from groundwork.core.table import Column, ColumnRole
from groundwork.protos.metasrv.v1 import catalog_pb2, heartbeat_pb2, nodes_pb2, replica_pb2, routes_pb2
from groundwork.protos.metasrv.v1.catalog_pb2_grpc import CatalogStub
from groundwork.protos.metasrv.v1.replica_pb2_grpc import ReplicasStub
from groundwork.protos.metasrv.v1.routes_pb2_grpc import RoutesStub
from groundwork.runtime.streams import TcpStream
from metasrv.api import heartbeat
from metasrv.config import Timing
from metasrv.core.replicated.records import LANES_MAX
from tests.integration.metasrv.world import CPU, LEASE_MS, Datanode, datanode, eventually, next_orders, solo
from tests.sim.admin import AdminClient


async def _not_empty(stream: Any) -> Any:
    """A busy replica says first that orders are on their way."""
    while not (reply := await stream.read()).ListFields():
        pass
    return reply


async def test_register_beat_orders_report(tmp_path: Path) -> None:
    """A datanode registers, gets a lease, is ordered to open a new table's region, reports, and the route serves."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as node:
        granted = await node.beat()
        assert granted.HasField("grant"), granted
        assert list(granted.grant.lanes) == [0, 1]
        orders = node.orders()
        first = await _not_empty(orders)
        assert first.snapshot
        assert not first.orders
        table = await routes.create_table("cpu", CPU, partitions=2)
        while not (schemas := await orders.read()).tables:
            pass
        assert schemas.tables[0].name == "cpu"
        told = await next_orders(orders)
        assert [o.region_id for o in told.orders] == list(table.region_ids)
        assert {o.kind for o in told.orders} == {nodes_pb2.OPEN}
        assert told.revision >= (await node.beat()).grant.assignment_revision
        epoch = told.orders[0].epoch
        await node.serve(*table.region_ids, epoch=epoch)

        async def serving() -> bool:
            found = [routes.route(r) for r in table.region_ids]
            return all(r is not None and r.phase is Phase.SERVING and r.epoch == epoch for r in found)

        await eventually(serving)
        orders.cancel()


async def test_a_shorter_lease_is_granted_at_once_and_judged_by_later(tmp_path: Path) -> None:
    """A replica whose configuration has a shorter lease keeps in the state that datanodes may hold the longer one."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as node:
        service.config = replace(service.config, timing=Timing(lease_ms=1_000, beat_ms=100, tick_ms=20))

        async def shorter() -> bool:
            return (await node.beat()).grant.lease_ms == 1_000

        await eventually(shorter)
        assert service.machine.state.config.lease_ms_max == LEASE_MS
        assert (await AdminClient(routes.calls).status()).lease_held_ms == LEASE_MS


@pytest.mark.slow
async def test_a_quiet_stream_says_that_it_lives(tmp_path: Path) -> None:
    """Nothing happens, and orders and routes go on: else their readers would take the replica for a hung one."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as node:
        channel = routes.calls.channel(service.config.listen)
        watch = RoutesStub(channel).Watch(routes_pb2.WatchRequest(sender=routes.calls.sender))
        async with asyncio.timeout(20):
            for stream in (node.orders(), watch):
                assert (await _not_empty(stream)).snapshot
                assert not (await stream.read()).snapshot
                stream.cancel()


async def test_grants_name_the_revision_to_apply(tmp_path: Path) -> None:
    """A grant's assignment revision grows with the node's orders and is covered by the stream that carries them."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as node:
        before = (await node.beat()).grant.assignment_revision
        await routes.create_table("cpu", CPU)
        after = (await node.beat()).grant.assignment_revision
        assert after > before
        stream = node.orders()
        assert (await next_orders(stream)).revision >= after
        stream.cancel()


async def test_unknown_and_superseded_incarnations_get_no_lease(tmp_path: Path) -> None:
    """A beat of a node that never registered, and of an older incarnation, is refused by name."""
    async with solo(tmp_path) as (service, _):
        stranger = Datanode(service.config.listen, "dn-9")
        assert (await stranger.beat()).refusal == heartbeat_pb2.UNKNOWN_NODE
        async with datanode(service.config.listen, "dn-1") as old, datanode(service.config.listen, "dn-1") as new:
            assert (await old.beat()).refusal == heartbeat_pb2.SUPERSEDED
            assert (await new.beat()).HasField("grant")
            with pytest.raises(grpc.aio.AioRpcError, match="registered again"):
                await old.orders().read()
        await stranger.close()


async def test_another_folder_is_refused_while_the_node_is_heard(tmp_path: Path) -> None:
    """T8's neighbour: a second process with the same node id and another folder needs takeover."""
    async with solo(tmp_path) as (service, _), datanode(service.config.listen, "dn-1"):
        other = Datanode(service.config.listen, "dn-1", folder_id="elsewhere")
        with pytest.raises(grpc.aio.AioRpcError, match="takeover"):
            await other.register()
        assert (await other.register(takeover=True)).incarnation
        await other.close()


async def test_a_copy_of_a_data_folder_waits_until_the_original_has_ended(tmp_path: Path) -> None:
    """The two replaced each other every few seconds."""
    async with solo(tmp_path) as (service, _), datanode(service.config.listen, "dn-1") as original:
        copy = Datanode(service.config.listen, "dn-1")
        with pytest.raises(grpc.aio.AioRpcError, match="a copy of its data folder") as refused:
            await copy.register(address="127.0.0.1:10")
        assert refused.value.code() == grpc.StatusCode.UNAVAILABLE, "its datanode asks again"
        await original.nodes.Release(nodes_pb2.ReleaseRequest(sender=original.sender, witness="itself"))
        assert (await copy.register(address="127.0.0.1:10")).incarnation
        await copy.close()


async def test_tables_are_widened_and_dropped(tmp_path: Path) -> None:
    """Columns are appended once; a table that is there, is not there or clashes is refused with a typed error."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        first = await routes.create_table("cpu", CPU, request_id="same")
        assert (await routes.create_table("cpu", CPU, request_id="same")).table_id == first.table_id
        assert (await routes.create_table("cpu", CPU, if_not_exists=True)).table_id == first.table_id
        with pytest.raises(Refused, match="already") as refused:
            await routes.create_table("cpu", CPU)
        assert refused.value.kind == "exists"
        wider = await routes.widen_table("cpu", [*CPU, Column("idle", "float64", ColumnRole.FIELD)])
        assert wider.schema.version == 2
        assert wider.schema.at(1) == first.schema
        with pytest.raises(BadInput, match="usage"):
            await routes.widen_table("cpu", [Column("usage", "string", ColumnRole.FIELD)])
        with pytest.raises(BadInput, match="4,001 is not 1 to 4,000"):
            await routes.create_table("wide", CPU, partitions=4_001)
        with pytest.raises(BadInput, match="one time column"):
            await routes.create_table("odd", CPU[:1])
        for long in (
            replace(CPU[0], name="more", comment="é" * 1_001),
            replace(CPU[0], name="more", default="x" * 2_001),
        ):
            with pytest.raises(BadInput, match="at most 2,000"):
                await routes.widen_table("cpu", [long])
        with pytest.raises(BadInput, match="at most 2,000"):
            await routes.create_table("long", CPU, comment="x" * 2_001)
        await routes.drop_table("cpu")
        assert routes.table("cpu") is None
        assert await routes.refresh("cpu") is None
        with pytest.raises(Refused, match="no table"):
            await routes.drop_table("cpu")
        await routes.drop_table("cpu", if_exists=True)


async def test_no_datanode_means_no_table(tmp_path: Path) -> None:
    """Without a datanode a table is refused, with the reason, instead of waiting for one."""
    async with solo(tmp_path) as (_, routes):
        with pytest.raises(Refused) as refused:
            await routes.create_table("cpu", CPU)
        assert refused.value.kind == "no_node"


async def test_a_beat_that_is_relayed_late_does_not_replace_a_newer_one(tmp_path: Path) -> None:
    """The first one says that no lane is open yet. So a cluster that was ready refused its first table."""
    async with (
        solo(tmp_path) as (service, routes),
        datanode(service.config.listen, "dn-1") as node,
    ):
        await node.beat()
        late = replica_pb2.RelayRequest(cluster_id=node.sender.cluster_id)
        closed = [heartbeat_pb2.LaneHealth(index=index, open=False) for index in range(2)]
        late.beats.add(beat=heartbeat_pb2.BeatRequest(sender=node.sender, beat=1, lanes=closed))
        assert (await ReplicasStub(node.channel).Relay(late, timeout=20)).answers
        await routes.create_table("cpu", CPU)
        assert routes.table("cpu") is not None


async def test_a_witnessed_death_moves_regions_at_once(tmp_path: Path) -> None:
    """Released by a witness, a datanode's regions have another owner without waiting for any lease."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        table = await routes.create_table("cpu", CPU)
        async with datanode(service.config.listen, "dn-2"):
            before = routes.route(table.region_ids[0])
            assert before is not None
            await one.nodes.Release(nodes_pb2.ReleaseRequest(sender=one.sender, witness="systemd"))
            after = await routes.wait_newer(table.region_ids[0], before.epoch, deadline_ms=20_000)
            assert after.node_id == "dn-2"
            assert (await one.beat()).refusal == heartbeat_pb2.SUPERSEDED


async def test_a_restart_supersedes_and_recovers(tmp_path: Path) -> None:
    """T8: a registration of the same folder proves the old process gone: its regions open under a new epoch at once."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        table = await routes.create_table("cpu", CPU)
        before = routes.route(table.region_ids[0])
        assert before is not None
        async with datanode(service.config.listen, "dn-1") as again:
            after = await routes.wait_newer(table.region_ids[0], before.epoch, deadline_ms=20_000)
            assert after.incarnation == again.sender.incarnation
            orders = again.orders()
            order = (await next_orders(orders)).orders[0]
            assert order.kind == nodes_pb2.OPEN
            assert [lane.incarnation for lane in order.over] == [before.incarnation]
            orders.cancel()


async def test_who_registers_late_is_not_suspect(tmp_path: Path) -> None:
    """A datanode that registers long after the leader's election is not held silent since then."""
    async with solo(tmp_path) as (service, routes):
        service.book.elected(service.clock.now_ms() - 2 * LEASE_MS)
        node = Datanode(service.config.listen, "dn-1")
        await node.register()
        await asyncio.sleep(0.2)  # some ticks
        kinds = [e.kind async for e in AdminClient(routes.calls).events()]
        assert kinds == ["bootstrap", "leader", "register"]
        assert (await node.beat()).HasField("grant")
        await node.close()


async def test_a_loss_is_accepted_by_name(tmp_path: Path) -> None:
    """Refused while nothing is damaged; a dry run changes nothing; then the order carries it."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as node:
        admin = AdminClient(routes.calls, who="ann")
        table = await routes.create_table("cpu", CPU)
        region_id = table.region_ids[0]
        with pytest.raises(Refused, match="no loss to accept"):
            await admin.accept_loss(region_id)
        with pytest.raises(Refused, match="no region"):
            await admin.accept_loss(99)
        orders = node.orders()
        epoch = (await next_orders(orders)).orders[0].epoch
        damaged = nodes_pb2.RegionReport(region_id=region_id, epoch=epoch)
        damaged.failed.kind, damaged.failed.message, damaged.failed.read_only = "damaged", "1 place, at 7", True
        await node.nodes.Report(nodes_pb2.ReportRequest(sender=node.sender, regions=[damaged]), timeout=20)
        plan = await admin.accept_loss(region_id, dry_run=True)
        assert not plan.committed and "1 place, at 7" in plan.summary
        assert (await admin.accept_loss(region_id, request_id="once")).committed
        assert (await admin.accept_loss(region_id, request_id="once")).committed, "a repeat is answered the same"
        assert not (await admin.accept_loss(region_id, request_id="once")).procedure_id, "it begins no procedure"
        while (told := await next_orders(orders)).orders[0].epoch == epoch:
            pass
        assert told.orders[0].accepted == ["1 place, at 7"] and told.orders[0].kind == nodes_pb2.OPEN
        orders.cancel()


async def test_what_one_request_may_ask_for(tmp_path: Path) -> None:
    """A lane costs every replica a record, and an answer about regions is made in one piece."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as node:
        request = routes_pb2.RoutesRequest(sender=routes.calls.sender, region_ids=range(REGIONS_ASKED_MAX + 1))
        with pytest.raises(grpc.RpcError, match="at most 10000 at once"):
            await RoutesStub(routes.calls.channel(service.config.listen)).Get(request)
        with pytest.raises(grpc.RpcError, match="not from 1 to 64"):
            await node.nodes.Register(
                nodes_pb2.RegisterRequest(
                    sender=node.sender, address="127.0.0.1:9", locality="site-1/zone-a", lanes=LANES_MAX + 1
                )
            )


async def test_who_takes_no_answers_gets_no_others(tmp_path: Path) -> None:
    """A datanode that beats and does not read would fill the memory of every replica; it is still heard."""
    async with solo(tmp_path) as (service, _), datanode(service.config.listen, "dn-1") as node:
        here = node._beats
        assert isinstance(here, TcpStream)
        mine = here._transport.get_extra_info("sockname")
        (there,) = (s for s in service._server._streams if s._transport.get_extra_info("peername") == mine)
        here.message_bytes_max = 32 << 20  # more than lies between the two
        here._transport.pause_reading()
        there.send(bytes(here.message_bytes_max))
        waits, heard = there.waiting_bytes, service.metrics.beats.labels("direct")._value
        assert waits > heartbeat.UNTAKEN_BYTES_MAX

        async def all_heard() -> bool:
            return heard.get() > before

        for number in range(100, 120):
            before = heard.get()
            here.send(heartbeat_pb2.BeatRequest(sender=node.sender, beat=number).SerializeToString())
            await eventually(all_heard)
        assert there.waiting_bytes < waits + 100  # so many answers have more; a sign of life has four
        here._transport.resume_reading()
        assert await node._answers.get() == bytes(here.message_bytes_max)
        assert (await node.beat()).HasField("grant")


async def test_p1_a_late_repetition_drops_nothing_that_was_made_since(tmp_path: Path) -> None:
    """P1: DROP ... IF EXISTS had found nothing, and the same request comes once more, by way of a slow replica."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        who, change = routes.calls.sender, catalog_pb2.DatabaseRequest.Drop()
        table = catalog_pb2.DropTableRequest(sender=who, name="cpu", if_exists=True, request_id="a")
        database = catalog_pb2.DatabaseRequest(sender=who, name="plant", quietly=True, request_id="b", drop=change)

        async def ask_for_both() -> None:
            reply = await routes.calls.call(lambda c: CatalogStub(c).DropTable, table, 20_000)
            assert not reply.HasField("table"), "its client would forget the table that has the name now"
            await routes.calls.call(lambda c: CatalogStub(c).ChangeDatabase, database, 20_000)

        await ask_for_both()
        made = await routes.create_table("cpu", CPU)
        await routes.create_database("plant")
        await ask_for_both()
        assert not service.machine.state.tables[made.table_id].dropping
        assert "plant" in service.machine.state.databases


async def test_a_paused_table_keeps_its_name(tmp_path: Path) -> None:
    """Also one with a slash in it, whose pause is kept with `public/` before it."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        await routes.create_table("http/requests", CPU)
        await AdminClient(routes.calls).pause("table/http/requests", 60_000, "")
        with pytest.raises(Refused, match="end the pause first"):
            await routes.rename_table("http/requests", "archive")
        await AdminClient(routes.calls).resume("table/http/requests")
        assert (await routes.rename_table("http/requests", "archive")).name == "archive"

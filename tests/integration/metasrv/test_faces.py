"""What one replica shows: HTTP, errors, foreign clusters, operators' changes."""

from pathlib import Path
from typing import Any

import grpc
import httpx
import msgspec
import pytest

from groundwork.client.routes import RouteClient
from groundwork.core.errors import BadInput, ForeignCluster, Refused
from groundwork.core.ids import region_text
from groundwork.objects import generations
from groundwork.objects.directory import DirectoryStore
from groundwork.protos.metasrv.v1 import admin_pb2, heartbeat_pb2, nodes_pb2, replica_pb2, routes_pb2, types_pb2
from groundwork.protos.metasrv.v1.replica_pb2_grpc import ReplicasStub
from groundwork.protos.metasrv.v1.routes_pb2_grpc import RoutesStub
from groundwork.runtime.rpc import aio_channel
from groundwork.runtime.workers import ThreadWorkers
from metasrv.config import MetasrvConfig
from tests.integration.metasrv.world import (
    CLUSTER,
    CPU,
    Datanode,
    beating,
    configs,
    datanode,
    eventually,
    replica,
    solo,
)
from tests.sim.admin import AdminClient
from tests.sim.solo import SoloConsensus

OTHER = "f" * 32


def _http(config: MetasrvConfig) -> httpx.AsyncClient:
    return httpx.AsyncClient(base_url=f"http://{config.http_listen}", timeout=20, trust_env=False, verify=False)


async def test_routes_over_http(tmp_path: Path) -> None:
    """Routes by table, key and region; a stale epoch gets 409 with the current owner; every error is typed."""
    async with (
        solo(tmp_path) as (service, routes),
        datanode(service.config.listen, "dn-1"),
        _http(service.config) as http,
    ):
        table = await routes.create_table("cpu", CPU, partitions=4)
        every = (await http.get("/v1/routes", params={"table": "cpu"})).json()
        assert [r["region_id"] for r in every["routes"]] == list(table.region_ids)
        one = (await http.get("/v1/routes", params={"table": "cpu", "tag.host": "a"})).json()
        assert [r["region_id"] for r in one["routes"]] == [table.region_of({"host": "a"})]
        epoch = one["routes"][0]["epoch"]
        path = f"/v1/routes/regions/{one['routes'][0]['region_id']:#x}"
        assert (await http.get(path, params={"epoch": epoch})).status_code == 200
        stale = await http.get(path, params={"epoch": epoch - 1})
        assert stale.status_code == 409
        assert (await http.get(path, params={"epoch": epoch + 1})).status_code == 503, "never back to an older route"
        assert stale.json()["error"]["kind"] == "stale_epoch"
        assert stale.json()["error"]["route"] == one["routes"][0]
        for url, code, kind in [
            ("/v1/routes", 400, "bad_input"),
            ("/v1/routes?table=mem", 404, "not_found"),
            ("/v1/routes?table=cpu&tag.rack=1", 400, "bad_input"),
            ("/v1/routes?table=cpu&host=a", 400, "bad_input"),
            ("/v1/routes/regions/x", 400, "bad_input"),
            ("/v1/routes/regions/7", 404, "not_found"),
            ("/v2", 404, "not_found"),
        ]:
            reply = await http.get(url)
            assert (reply.status_code, reply.json()["error"]["kind"]) == (code, kind), url


@pytest.mark.parametrize("path", ["/v1/routes/regions/{}?", "/v1/explain?region_id={}&"])
async def test_a_region_is_named_as_people_do(tmp_path: Path, path: str) -> None:
    """1.0 and cpu.0 are answered as the number is, and a name that leads nowhere is told why."""
    async with (
        solo(tmp_path) as (service, routes),
        datanode(service.config.listen, "dn-1"),
        _http(service.config) as http,
    ):
        await routes.create_table("cpu", CPU, partitions=2)
        await routes.create_database("lab")
        await routes.create_table("cpu", CPU, database="lab")
        for name, more, region in (("1.1", "", "1.1"), ("cpu.1", "", "1.1"), ("cpu.0", "database=lab", "2.0")):
            reply = await http.get(path.format(name) + more)
            assert reply.status_code == 200, reply.text
            found = reply.json()
            assert region in (
                found["sentences"][0] if "explain" in path else region_text(found["routes"][0]["region_id"])
            )
        for name, code, why in (
            ("mem.0", 404, "there is no table 'mem' in public"),
            ("cpu.2", 404, "the last region of cpu is cpu.1"),
            ("1.2", 404, "there is no region 1.2"),
            ("cpu", 400, "such as 1.0 or cpu.0"),
            (".0", 400, "such as 1.0 or cpu.0"),
        ):
            reply = await http.get(path.format(name))
            assert reply.status_code == code and why in reply.json()["error"]["message"], reply.text


async def test_documents_match_the_openapi(tmp_path: Path) -> None:
    """/openapi.json names every path, and the documents have exactly the fields that it says."""
    async with (
        solo(tmp_path) as (service, _),
        datanode(service.config.listen, "dn-1") as node,
        _http(service.config) as http,
    ):
        await node.beat(directory_room_bytes=8 << 30)  # a datanode on another kind of store has no such field
        openapi = (await http.get("/openapi.json")).json()
        schemas = openapi["components"]["schemas"]
        cluster = (await http.get("/v1/cluster")).json()
        assert set(cluster) == set(schemas["StatusReply"]["properties"])
        assert set(cluster["nodes"][0]) == set(schemas["Node"]["properties"])
        assert cluster["nodes"][0]["status"] == "up"
        starting = Datanode(service.config.listen, "dn-2")
        await starting.register()
        assert (await http.get("/v1/cluster")).json()["nodes"][1]["status"] == "opening"
        await starting.beat()
        assert (await http.get("/v1/cluster")).json()["nodes"][1]["status"] == "up"
        await starting.close()
        for path in ("/health", "/ready", "/v1/cluster", "/metrics"):
            assert path in openapi["paths"]
            assert (await http.get(path)).status_code == 200
        assert 'metasrv_commands_total{kind="Register"} 2.0' in (await http.get("/metrics")).text


async def test_ready_says_what_a_replica_waits_for(tmp_path: Path) -> None:
    """Who replaces one replica after the other may go on when /ready says yes: with a majority that counts."""
    async with solo(tmp_path) as (service, _), _http(service.config) as http:
        consensus = service.consensus
        assert isinstance(consensus, SoloConsensus)
        assert (await http.get("/ready")).json()["why"] == ""
        consensus.counted = False
        refused = await http.get("/ready")
        assert (refused.status_code, "copies everything" in refused.json()["why"]) == (503, True)
        consensus.set_leader(False)
        assert "it hears no leader" in (await http.get("/ready")).json()["why"]


async def test_events_go_on_as_they_happen(tmp_path: Path) -> None:
    """P6: the audit trail is a stream of sentences, over HTTP and gRPC, and is taken up where it was left."""
    async with solo(tmp_path) as (service, routes), _http(service.config) as http:
        admin = AdminClient(routes.calls)
        before = await eventually(lambda: _told(admin, 2))
        assert [e.kind for e in before] == ["bootstrap", "leader"]
        async with (
            http.stream("GET", "/v1/events", params={"from_revision": before[-1].revision}) as sse,
            datanode(service.config.listen, "dn-1"),
        ):
            lines = sse.aiter_lines()
            data = ""
            while not data.startswith("data: "):
                data = await anext(lines)
            assert msgspec.json.decode(data.removeprefix("data: "))["kind"] == "register"
            after = [e async for e in admin.events(before[-1].revision)]
            assert after[0].kind == "register"
            assert "dn-1" in after[0].sentence


async def _told(admin: AdminClient, at_least: int) -> list[admin_pb2.Event]:
    found = [event async for event in admin.events()]
    return found if len(found) >= at_least else []


async def test_a_change_with_several_events_is_taken_up_within_it(tmp_path: Path) -> None:
    """A browser that lost its connection names the last event that it had: the others of that change still come."""
    async with (
        solo(tmp_path) as (service, routes),
        datanode(service.config.listen, "dn-1"),
        _http(service.config) as http,
    ):
        admin = AdminClient(routes.calls)
        await routes.create_database("lab")
        await routes.create_table("cpu", CPU, database="lab")
        await routes.drop_database("lab")
        first, second = [e async for e in admin.events() if e.kind in ("drop_database", "drop_table")]
        assert first.revision == second.revision
        for last_id, told in ((f"{first.revision - 1}", first), (f"{first.revision}.1", second)):
            async with http.stream("GET", "/v1/events", headers={"last-event-id": last_id}) as sse:
                lines = sse.aiter_lines()
                shown = [await anext(lines) for _ in range(3)]
            assert shown[0] == f"id: {first.revision}.{1 if told is first else 2}"
            assert msgspec.json.decode(shown[2].removeprefix("data: "))["sentence"] == told.sentence
        refused = await http.get("/v1/events", headers={"last-event-id": "1.x"})
        assert refused.status_code == 400


async def test_a_foreign_cluster_is_refused(tmp_path: Path) -> None:
    """T20: another cluster id is refused on every kind of call, and said on the heartbeat's stream."""
    async with solo(tmp_path) as (service, _):
        stranger = Datanode(service.config.listen, "dn-1")
        stranger.sender.cluster_id = OTHER
        assert (await stranger.beat()).refusal == heartbeat_pb2.FOREIGN_CLUSTER
        for call in (stranger.register(), stranger.serve(1, epoch=1), stranger.orders().read()):
            with pytest.raises(grpc.aio.AioRpcError, match="this is cluster") as refused:
                await call
            assert refused.value.code() is grpc.StatusCode.FAILED_PRECONDITION
        lost = RouteClient([service.config.listen], OTHER)
        with pytest.raises(ForeignCluster, match=CLUSTER):
            await lost.refresh("cpu")
        await lost.stop()
        async with aio_channel(service.config.listen, None) as channel:
            with pytest.raises(grpc.aio.AioRpcError, match="this is cluster"):
                await ReplicasStub(channel).Relay(replica_pb2.RelayRequest(cluster_id=OTHER, replica_id="metasrv-2"))
        await stranger.close()
        assert service.machine.state.nodes == {}


async def test_a_watch_without_a_cluster_is_told_which_field_to_fill(tmp_path: Path) -> None:
    """A program in another language was told to give an option of metactl."""
    async with solo(tmp_path) as (service, _), aio_channel(service.config.listen, None) as channel:
        watch = RoutesStub(channel).Watch
        with pytest.raises(grpc.aio.AioRpcError, match=f"this is cluster {CLUSTER}.* as sender.cluster_id"):
            await watch(routes_pb2.WatchRequest()).read()
        first = await watch(routes_pb2.WatchRequest(sender=types_pb2.Sender(cluster_id=CLUSTER))).read()
        assert first.snapshot


async def test_an_object_store_of_another_cluster_is_refused(tmp_path: Path) -> None:
    """T20: the generation marker in the store says whose it is; a replica of another cluster does not start."""
    config = configs(tmp_path, 1)[0]
    workers = ThreadWorkers("store", 1)
    store = DirectoryStore(Path(config.object_store.directory), workers)
    await generations.begin(store, OTHER, 1)
    with pytest.raises(ForeignCluster, match=OTHER):
        async with replica(config):
            pass
    await store.delete([generations.key_of(1)])
    await generations.begin(store, CLUSTER, 1)
    await generations.begin(store, CLUSTER, 1)  # a bootstrap that was interrupted is taken up
    await store.create("lanes/dn-1/0000010000000001/0/open", b"")
    with pytest.raises(BadInput, match="no replica has the metadata of cluster"):
        await generations.begin(store, CLUSTER, 1)  # all disks of metasrv were lost
    with pytest.raises(BadInput, match="keeps its state elsewhere has begun generation 1"):
        await generations.begin(store, CLUSTER, 1, "etcd")
    for _ in range(2):  # an interrupted one may be repeated, by the same replica
        await generations.begin(store, CLUSTER, 2, "metasrv-3")
    with pytest.raises(BadInput, match="metasrv-3 has begun generation 2"):
        await generations.begin(store, CLUSTER, 2, "metasrv-1")
    with pytest.raises(BadInput, match="goes on without"):
        async with replica(config):
            pass
    workers.close()


async def test_operators_plan_first(tmp_path: Path) -> None:
    """Drain, pause, migrate: a dry run changes nothing, a change is in the audit trail with its author."""
    async with (
        solo(tmp_path) as (service, routes),
        datanode(service.config.listen, "dn-1") as one,
        datanode(service.config.listen, "dn-2", site="site-2") as two,
        beating(one, two),
    ):
        admin = AdminClient(routes.calls, who="ann")
        table = await routes.create_table("cpu", CPU, partitions=2)
        state = service.machine.state
        for node in (one, two):
            for lane in state.open_lanes(node.sender.node_id):
                await node.serve(*state.regions_of(lane), epoch=routes.route(table.region_ids[0]).epoch)  # type: ignore[union-attr]
        region = table.region_ids[0]
        owner = state.regions[region].lane.node_id
        other = {"dn-1": "dn-2", "dn-2": "dn-1"}[owner]
        dry = await admin.migrate([region], other, dry_run=True)
        assert not dry.committed
        assert [(s.region_id, s.from_node, s.to_node) for s in dry.steps] == [(region, owner, other)]
        assert not state.migrations
        wet = await admin.migrate([region], other, request_id="m")
        assert wet.committed
        assert (await admin.migrate([region], other, request_id="m")).procedure_id == wet.procedure_id
        assert [p.kind for p in await admin.procedures()] == ["migration"]
        await admin.cancel(wet.procedure_id)
        assert not await admin.procedures()
        assert (await admin.pause("node/dn-1", 60_000, "new disk")).committed
        assert [p.scope for p in (await admin.status()).pauses] == ["node/dn-1"]
        await admin.resume("node/dn-1")
        with pytest.raises(Refused, match="not paused"):
            await admin.resume("node/dn-1")
        with pytest.raises(BadInput, match="scope"):
            await admin.pause("dn-1", 60_000, "")
        drain = await admin.drain("dn-2", dry_run=True)
        assert not drain.committed
        assert (await admin.drain("dn-2")).committed
        assert {n.node_id: n.status for n in (await admin.status()).nodes}["dn-2"].startswith("drain")
        await admin.drain("dn-2", undo=True)
        sentences = list(await admin.explain(region_id=region))
        assert any("migration" in s or "move" in s for s in sentences), sentences
        assert await admin.explain(node_id="dn-1")
        told = [e.sentence async for e in admin.events()]
        assert any("ann" in s and "new disk" in s for s in told)
        assert isinstance(service.consensus, SoloConsensus)
        service.consensus.set_leader(False)
        assert (await admin.explain(region_id=region))[0].startswith("No replica of metasrv leads")


async def test_a_datanode_that_left_can_be_forgotten(tmp_path: Path) -> None:
    """Whoever lives stays on the books; whoever released its last incarnation is taken off them, once, after a plan."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        admin, nodes = AdminClient(routes.calls, who="ann"), service.machine.state.nodes
        with pytest.raises(Refused, match="dn-1 is up: stop it first"):
            await admin.forget("dn-1", dry_run=True)
        await one.nodes.Release(nodes_pb2.ReleaseRequest(sender=one.sender))
        assert not (await admin.forget("dn-1", dry_run=True)).committed
        assert "dn-1" in nodes
        assert (await admin.forget("dn-1", request_id="f")).committed
        assert "dn-1" not in nodes
        assert (await admin.forget("dn-1", request_id="f")).committed, "a repeat gets the first answer"
        with pytest.raises(Refused, match="no datanode 'dn-1'"):
            await admin.forget("dn-1")


async def test_regions_are_evened_out_at_once_where_an_operator_asks(tmp_path: Path) -> None:
    """A datanode that has just come gets its share without having settled; a dry run shows that, and moves nothing."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        admin, state = AdminClient(routes.calls, who="ann"), service.machine.state
        table = await routes.create_table("cpu", CPU, partitions=2)
        await one.serve(*table.region_ids, epoch=routes.route(table.region_ids[0]).epoch)  # type: ignore[union-attr]
        async with datanode(service.config.listen, "dn-2") as two, beating(two):

            async def planned() -> Any:
                return list((await admin.rebalance(dry_run=True)).steps)

            assert [(s.from_node, s.to_node) for s in await eventually(planned)] == [("dn-1", "dn-2")]
            assert not state.migrations
            assert (await admin.rebalance()).committed

            async def moving() -> Any:
                return [m.target.node_id for m in state.migrations.values()]

            assert await eventually(moving) == ["dn-2"]
            again = await admin.rebalance()
            assert again.committed and again.summary.startswith("1 region on the move already")


async def test_a_pause_outlives_silence(tmp_path: Path) -> None:
    """Maintenance: a paused node that falls silent is not failed over, and metasrv says so (P6)."""
    async with solo(tmp_path, lease_ms=1_000) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        admin = AdminClient(routes.calls, who="ann")
        async with beating(one):
            await routes.create_table("cpu", CPU)
            await admin.pause("node/dn-1", 60_000, "new disk")
        async with datanode(service.config.listen, "dn-2") as two, beating(two):

            async def explained() -> Any:
                return [e.sentence async for e in admin.events() if e.kind == "not_failed_over"]

            assert "ann" in (await eventually(explained))[0]
            assert (await one.beat()).HasField("grant")


async def test_bad_reports_and_addresses_are_typed(tmp_path: Path) -> None:
    """A request that makes no sense is refused by field, and nothing is committed for it."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as node:
        before = service.machine.state.revision
        empty = types_pb2.Sender(cluster_id=CLUSTER, node_id="dn-1", incarnation=node.sender.incarnation)
        report = nodes_pb2.ReportRequest(sender=empty, regions=[nodes_pb2.RegionReport(region_id=5)])
        [refused] = (await node.nodes.Report(report)).refused
        assert (refused.kind, "says nothing" in refused.message) == ("unknown_report", True)
        with pytest.raises(BadInput, match="scope"):
            await AdminClient(routes.calls).pause("site", 1, "")
        bad = Datanode(service.config.listen, "DN 1")
        with pytest.raises(grpc.aio.AioRpcError, match="not 1 to 63"):
            await bad.register()
        await bad.close()
        assert [outcome.kind for outcome in service.machine.changes_since(before) or ()] == ["Decline"]

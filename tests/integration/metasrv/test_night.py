"""What `metactl` tells somebody at night is there to be read, and true."""

import asyncio
import threading
from contextlib import closing
from pathlib import Path

import grpc
import pytest
from click.testing import CliRunner, Result
from msgspec.structs import force_setattr, replace
from structlog.testing import capture_logs

from groundwork.core.errors import StoreUnavailable
from groundwork.protos.metasrv.v1.admin_pb2 import OperateRequest, PlanReply
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from groundwork.protos.metasrv.v1.nodes_pb2 import RegionReport, ReleaseRequest, ReportRequest
from groundwork.runtime.rpc import aio_channel
from metactl.asking import Metasrv
from metactl.commands import backup
from metactl.following import NotDone, follow
from metactl.main import cli
from metasrv.core.commands import DropTable, encode
from metasrv.service import Service
from tests.integration.metasrv.world import (
    CLUSTER,
    CPU,
    beating,
    client,
    configs,
    datanode,
    eventually,
    leader_of,
    replica,
    solo,
    trio,
)
from tests.integration.raft.cluster import until
from tests.integration.sites.test_healing import damage, filled


async def _metactl(service: Service, *typed: str) -> Result:
    """With `color`, or click would take out what a terminal gets."""
    named = [f"--metasrv={service.config.listen}", f"--cluster-id={CLUSTER}", *typed]
    with capture_logs():  # those of the replica, which has the same stdout
        return await asyncio.to_thread(CliRunner().invoke, cli, named, color=True, catch_exceptions=False)


def _progress(waited: Result) -> str:
    """What `--wait` said before its time ran out. The error repeats the last of that."""
    before, error, _ = waited.stderr.partition("not done within")
    assert error, waited.output
    return before


async def test_names_and_reasons_are_shown_as_they_are(tmp_path: Path) -> None:
    """Brackets are no markup, and what a terminal would obey is spelled out."""
    name, shown, reason = "a[/b]\x1b[2J", r"a[/b]\x1b[2J", "disk [/dev/sda], see [ticket] :fire:"
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        await routes.create_table(name, CPU)
        paused = await _metactl(service, "pause", f"table/{name}", "--for=1h", f"--reason={reason}", "--yes")
        assert paused.output.count(shown) == 2
        for typed in (["tables"], ["status"], ["doctor"], ["events"], ["explain", "1.0"], ["explain", "no.0"]):
            said = (await _metactl(service, *typed)).output
            assert (shown in said, "\x1b" in said) == (True, False), said
            assert reason in said or typed[0] not in ("status", "doctor", "events"), said


async def test_json_has_nothing_that_a_terminal_would_obey(tmp_path: Path) -> None:
    """JSON itself spells out only the first 32 characters, and U+009B begins a command as ESC [ does."""
    async with solo(tmp_path) as (service, routes):
        await routes.create_database("å\x9b2J")
        for typed in (["-o", "json", "tables"], ["audit"]):
            said = (await _metactl(service, *typed)).output
            assert (r"å\u009b2J" in said, "\x9b" in said) == (True, False), said
    assert backup.as_json("å\x9b2J") == r'"å\u009b2J"', "backups and restores print names, too"


async def test_a_table_on_a_dead_datanode_is_not_said_to_take_writes(tmp_path: Path) -> None:
    """Under a pause nobody is suspected, and the routes go on saying that its regions serve."""
    async with solo(tmp_path, lease_ms=1_000) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        async with beating(one):
            await routes.calls.operate("pause", {"scope": "node/dn-1", "for_ms": 600_000}, "ann", 20_000)
            for region_id in (await routes.create_table("cpu", CPU, partitions=2)).region_ids:
                await one.serve(region_id, epoch=service.machine.state.regions[region_id].epoch)

        async def silent() -> bool:
            return service.machine.state.audit[-1].kind == "not_failed_over"

        await eventually(silent)
        assert (await _metactl(service, "explain", "cpu")).output.splitlines()[:2] == [
            "0 of 2 regions of cpu take reads and writes.",
            "Region 1.0 takes no writes: dn-1, which has it, is silent.",
        ]
        assert "The silent ones have 2 regions." in (await _metactl(service, "explain", "site-1")).output


async def test_a_site_is_explained_by_its_datanodes(tmp_path: Path) -> None:
    """The dashboard names a site, and `explain` knew no such thing."""
    async with solo(tmp_path, lease_ms=60_000) as (service, _), datanode(service.config.listen, "dn-1", site="near"):
        for name in ("dn-2", "dn-3"):
            async with datanode(service.config.listen, name, site="far") as gone:
                await gone.nodes.Release(ReleaseRequest(sender=gone.sender, witness="its host"))
        near, far = [(await _metactl(service, "explain", site)).output for site in ("near", "far")]
    assert near.startswith("In near, metasrv hears 1 of 1 datanode, with 0 regions.\ndn-1 "), near
    assert far.startswith("far is lost: nothing there answers (dn-2, dn-3)"), far
    assert ("\ndn-2 " in far, "\ndn-3 " in far, "dn-1" in far) == (True, True, False), far


async def test_explain_says_first_that_the_directory_is_full(tmp_path: Path) -> None:
    """It said that all regions take writes, while each row was refused."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        await routes.create_table("cpu", CPU, partitions=2)
        for room_bytes in (1, 0):
            await one.beat(directory_room_bytes=room_bytes)
            for subject in ("cpu", "cpu.0", "dn-1"):
                said = (await _metactl(service, "explain", subject)).output
                assert said.startswith("Rows are refused") is (not room_bytes), said


async def test_who_waits_for_no_time_is_not_told_that_it_is_done(tmp_path: Path) -> None:
    """A script goes on to stop the datanode where the drain ends with 0."""
    async with (
        solo(tmp_path) as (service, routes),
        datanode(service.config.listen, "dn-1"),
        datanode(service.config.listen, "dn-2"),
    ):
        await routes.create_table("cpu", CPU, partitions=2)
        waited = await _metactl(service, "drain", "dn-1", "--yes", "--wait", "--timeout=0s")
        assert (waited.exit_code, "1 region to go" in _progress(waited)) == (1, True), waited.output


async def test_routes_takes_the_name_that_other_commands_take(tmp_path: Path) -> None:
    """That of a table in another database than public."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        await routes.create_database("lab")
        await routes.create_table("cpu", CPU, partitions=2, database="lab")
        assert (await _metactl(service, "routes", "lab/cpu")).output.startswith("2 regions at revision")


async def test_a_damaged_region_is_not_counted_as_taking_writes(tmp_path: Path) -> None:
    """It stays open for reads, so its route says that it serves."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        for region_id in (await routes.create_table("cpu", CPU, partitions=2)).region_ids:
            epoch = service.machine.state.regions[region_id].epoch
            await one.serve(region_id, epoch=epoch)
        failed = RegionReport.Failed(kind="damaged", message="a file is gone", read_only=True)
        report = RegionReport(region_id=region_id, epoch=epoch, failed=failed)
        await one.nodes.Report(ReportRequest(sender=one.sender, regions=[report]), timeout=20)
        count, why, *_ = (await _metactl(service, "explain", "cpu")).output.splitlines()
        assert count == "1 of 2 regions of cpu take reads and writes."
        assert why.startswith("Region 1.1 ")


async def test_no_plan_is_shown_of_what_would_be_refused(tmp_path: Path) -> None:
    """To end a drain that there is not, and to pause a scope with a slash too many."""
    async with solo(tmp_path) as (service, _), datanode(service.config.listen, "dn-1"):
        for typed, why in (("drain dn-1 --undo", "not being drained"), ("pause cluster/ --for=1h", "there is cluster")):
            refused = await _metactl(service, *typed.split(), "--dry-run")
            assert (refused.exit_code, why in refused.output) == (2, True), refused.output


async def test_a_kind_of_events_that_is_mistyped_is_told(tmp_path: Path) -> None:
    """With the kinds that there are. It is not refused: it may be one that has not happened yet."""
    async with solo(tmp_path) as (service, _):
        said = await _metactl(service, "events", "--kind=bootstrap", "--kind=failovr")
        assert said.stderr.startswith("so far there is none of the kind failovr; there are bootstrap")
        assert (said.exit_code, said.stdout.count("\n")) == (0, 1)
        assert not (await _metactl(service, "events", "--kind=bootstrap")).stderr


async def test_a_table_whose_store_is_away_is_not_said_to_take_writes(tmp_path: Path) -> None:
    """Its datanode beats, and is not failed over: no other would do better."""
    async with solo(tmp_path, lease_ms=60_000) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        for region_id in (await routes.create_table("cpu", CPU, partitions=2)).region_ids:
            await one.serve(region_id, epoch=service.machine.state.regions[region_id].epoch)
        one.probe_age_ms = 3_600_000
        await one.beat()
        count, why = (await _metactl(service, "explain", "cpu")).output.splitlines()[:2]
        assert count == "0 of 2 regions of cpu take reads and writes."
        assert why.startswith("Region 1.0 may take no writes: dn-1, which has it, cannot work")


async def test_a_table_whose_lanes_hang_is_not_said_to_take_writes(tmp_path: Path) -> None:
    """One lane of each datanode hangs. So what they share is down, and nothing is moved."""
    async with (
        solo(tmp_path, lease_ms=60_000) as (service, routes),
        datanode(service.config.listen, "dn-1") as one,
        datanode(service.config.listen, "dn-2") as two,
    ):
        for region_id in (await routes.create_table("cpu", CPU, partitions=4)).region_ids:
            region = service.machine.state.regions[region_id]
            await (one if region.lane.node_id == "dn-1" else two).serve(region_id, epoch=region.epoch)
        await routes.calls.operate("set", {"setting": "breaker_fraction", "value": "0.4"}, "ann", 20_000)
        for node in (one, two):
            node.first_lane_age_ms = 3_600_000
            await node.beat()
        count, why = (await _metactl(service, "explain", "cpu")).output.splitlines()[:2]
        assert count == "Up to 4 of 4 regions of cpu take no writes."
        assert why.endswith("works only in part: the appends to 1 of its lanes hang.")
        assert "dn-2 is unwell" in (await _metactl(service, "doctor")).output


@pytest.mark.parametrize(("level", "said"), [(1, "1 region did not arrive"), (2, "a lane of dn-2 has ended")])
async def test_a_move_whose_target_starts_again_is_not_called_done(tmp_path: Path, level: int, said: str) -> None:
    """A script went on as if the region had left. At feature level 1 no event says that the move has ended."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as owner, beating(owner):
        service.machine.state.feature_level = level
        (region_id,) = (await routes.create_table("cpu", CPU, partitions=1)).region_ids
        await owner.serve(region_id, epoch=service.machine.state.regions[region_id].epoch)
        async with datanode(service.config.listen, "dn-2") as target, beating(target):
            waiting = asyncio.create_task(_metactl(service, "migrate", "1.0", "--to=dn-2", "--yes", "--wait"))

            async def moves() -> bool:
                return bool(service.machine.state.migrations)

            await eventually(moves)
            await target.register()
            waited = await waiting
        assert (waited.exit_code, said in waited.output) == (1, True), waited.output


async def test_a_move_whose_table_is_dropped_is_not_called_done(tmp_path: Path) -> None:
    """Its regions have no route any more, so none of them seemed to be in the wrong place."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as owner, beating(owner):
        (region_id,) = (await routes.create_table("cpu", CPU, partitions=1)).region_ids
        await owner.serve(region_id, epoch=service.machine.state.regions[region_id].epoch)
        async with datanode(service.config.listen, "dn-2") as target, beating(target):
            waiting = asyncio.create_task(_metactl(service, "migrate", "1.0", "--to=dn-2", "--yes", "--wait"))
            await until(lambda: service.machine.state.migrations, "it moves")
            await service.consensus.propose(encode(DropTable(name="cpu")), 20_000)
            waited = await waiting
        assert (waited.exit_code, "since a table was dropped" in waited.output) == (1, True), waited.output


async def test_routes_of_more_regions_than_one_request_takes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`migrate --wait` moved them all, and then ended as if nothing had been changed."""
    for module in ("metactl.asking", "metasrv.api.routes"):
        monkeypatch.setattr(f"{module}.REGIONS_ASKED_MAX", 2)
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        region_ids = [*(await routes.create_table("cpu", CPU, partitions=5)).region_ids]
        with closing(Metasrv([service.config.listen], CLUSTER, None)) as metasrv:
            reply = await asyncio.to_thread(metasrv.routes, region_ids=region_ids)
        assert [route.region_id for route in reply.routes] == region_ids


async def test_a_move_that_is_typed_again_is_waited_for(tmp_path: Path) -> None:
    """It is on its way, so there is nothing to do. A script went on as if the region had arrived."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as owner, beating(owner):
        (region_id,) = (await routes.create_table("cpu", CPU, partitions=1)).region_ids
        await owner.serve(region_id, epoch=service.machine.state.regions[region_id].epoch)
        async with datanode(service.config.listen, "dn-2") as target, beating(target):
            assert (await _metactl(service, "migrate", "1.0", "--to=dn-1", "--yes", "--wait")).exit_code == 0
            assert (await _metactl(service, "migrate", "1.0", "--to=dn-2", "--yes")).exit_code == 0
            waited = await _metactl(service, "migrate", "1.0", "--to=dn-2", "--yes", "--wait", "--timeout=0s")
        assert (waited.exit_code, "1 region to arrive" in _progress(waited)) == (1, True), waited.output


async def test_a_region_that_was_there_and_has_left_is_not_said_to_have_failed_to_arrive(tmp_path: Path) -> None:
    """It was on dn-2 when the move of its table began, and rebalancing took it away. No move of it has failed."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        asked = {"region_ids": (await routes.create_table("cpu", CPU, partitions=1)).region_ids, "to": "dn-2"}
        with (
            closing(Metasrv([service.config.listen], CLUSTER, None)) as metasrv,
            pytest.raises(NotDone, match=r"dn-2 lacks 1 region .* rebalancing has undone it"),
        ):
            await asyncio.to_thread(follow, metasrv, "migrate", asked, PlanReply(), 20_000)


@pytest.mark.slow
async def test_the_audit_says_that_leadership_was_not_taken(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The replica answers, but its disk hangs. The record said only "committed". Each retry has its own record."""
    async with trio(tmp_path) as (services, routes):
        leader, go_on = await leader_of(services), threading.Event()
        await until(lambda: not any(service.waits_for() for service in services), "all are ready")
        other = next(service for service in services if service is not leader)
        monkeypatch.setattr(other.consensus._replica._storage.disk, "sync", lambda _: go_on.wait(60))
        body = f'{{"to": "{other.config.node_id}"}}'
        same = OperateRequest(sender=routes.calls.sender, name="transfer-leader", body=body, request_id="1", who="ann")
        try:
            async with aio_channel(leader.config.listen, None) as channel:
                for _ in range(2):
                    with pytest.raises(grpc.aio.AioRpcError, match="did not take over in time"):
                        await AdminStub(channel).Operate(same, timeout=30)
            assert (await _metactl(leader, "--deadline=4", "transfer-leader", other.config.node_id, "-y")).exit_code
            await until(lambda: set(_not_taken(leader)) - {"ann"}, "the failure is on record")
            assert _not_taken(leader).count("ann") == 2
        finally:
            go_on.set()


def _not_taken(leader: Service) -> list[str]:
    """Who asked, for each transfer that is on record as failed."""
    refused = [act.fields for act in leader.machine.state.acts if act.fields["outcome"].startswith("refused")]
    return [act["who"] for act in refused if "take over in time" in act["outcome"]]


async def test_who_waits_for_a_rebalance_is_told_how_far_it_is(tmp_path: Path) -> None:
    """It is done while the regions are even, and not while one of them is on its way."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one, beating(one):
        for region_id in (await routes.create_table("cpu", CPU, partitions=8)).region_ids:
            await one.serve(region_id, epoch=service.machine.state.regions[region_id].epoch)
        typed = ("rebalance", "--yes", "--wait", "--timeout=0s")
        assert (await _metactl(service, *typed)).exit_code == 0
        async with datanode(service.config.listen, "dn-2") as two, beating(two):
            waited = await _metactl(service, *typed)
            assert (waited.exit_code, " move" in _progress(waited)) == (1, True), waited.output
            await until(lambda: bool(service.machine.state.migrations), "regions are on the move")
            waited = await _metactl(service, *typed)
            assert (waited.exit_code, "to move" in _progress(waited)) == (1, True), waited.output


async def test_who_waits_for_a_rebalance_hears_that_it_was_turned_off(tmp_path: Path) -> None:
    """He waited for ten minutes, and was then told that it goes on."""
    async with solo(tmp_path) as (service, _):
        assert (await _metactl(service, "rebalance", "--off", "--yes", "--wait")).exit_code == 0
        with (
            closing(Metasrv([service.config.listen], CLUSTER, None)) as metasrv,
            pytest.raises(NotDone, match=r"^regions are not evened out now: that is turned off.*--on\)$"),
        ):
            await asyncio.to_thread(follow, metasrv, "rebalance", {}, PlanReply(procedure_id=1), 1)


async def test_explain_knows_the_replicas(tmp_path: Path) -> None:
    """It said that there is no such datanode."""
    config = configs(tmp_path, 3)[0]
    async with replica(config) as service:
        await until(lambda: not service.waits_for(), "it is ready")
        here, away = [await _metactl(service, "explain", f"metasrv-{n}") for n in (1, 2)]
    assert here.exit_code == away.exit_code == 0
    assert f"metasrv-1 ({config.listen}) is a replica of metasrv, and leads." in here.output
    assert "is a replica of metasrv, and does not answer." in away.output


@pytest.mark.slow
async def test_explain_tells_of_files_that_only_an_absent_site_has(tmp_path: Path) -> None:
    """It said only that all regions take reads, while queries failed."""
    [config] = configs(tmp_path, 1)
    async with filled(tmp_path) as stores, replica(config) as service, client([config.listen]) as routes:
        force_setattr(config.object_store, "sites", tuple(one.listen for one in stores.configs.values()))
        await routes.ready()
        async with datanode(config.listen, "dn-1") as one, beating(one):
            await routes.create_table("cpu", CPU, partitions=2)
            leader = stores.running["store-1"].status().leader_id
            await stores.stop(next(name for name in stores.running if name != leader))
            assert "reads may fail" not in (await _metactl(service, "explain", "cpu")).output
            for name in stores.running:
                damage(stores, name)
            with pytest.raises(StoreUnavailable):
                await stores.client(leader).get("large")
            for subject in ("cpu", "cpu.0"):
                assert (await _metactl(service, "explain", subject)).output.startswith("Some reads may fail")
            await stores.stop(leader)
            for subject in ("cpu", "dn-1"):
                assert (await _metactl(service, "explain", subject)).output.startswith("Of the stores, nothing can be")


@pytest.mark.slow
async def test_explain_tells_of_all_that_have_the_name(tmp_path: Path) -> None:
    """Operators may call each process by its host. Only the first that was found was told of."""
    [config] = configs(tmp_path, 1)
    config = replace(config, node_id="store-1", peers={"store-1": config.listen})
    async with filled(tmp_path) as stores, replica(config) as service, client([config.listen]) as routes:
        force_setattr(config.object_store, "sites", tuple(one.listen for one in stores.configs.values()))
        await routes.ready()
        said = (await _metactl(service, "explain", "store-1")).output
        assert ("is a replica of metasrv" in said, "Of all stores" in said) == (True, True), said
        async with datanode(config.listen, "store-1"):
            said = (await _metactl(service, "explain", "store-1")).output
            assert "Of all stores" in (await _metactl(service, "explain", "site-1")).output, "a site has a store, too"
        assert all(part in said for part in ("open lanes", "is a replica of metasrv", "Of all stores")), said

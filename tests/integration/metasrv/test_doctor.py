"""What a real replica knows reaches `metactl doctor`, `metactl explain` and the dashboard."""

import asyncio
import re
import time
from contextlib import closing, suppress
from pathlib import Path

import httpx
import pytest
from msgspec.structs import replace
from rich.console import Console

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.client.routes import RouteClient
from groundwork.core.heartbeat import Heartbeat
from groundwork.core.reports import Prepared, RegionFailed, Stopped
from groundwork.etcd.node import EtcdConsensus
from groundwork.objects import open_object_store
from groundwork.protos.metasrv.v1.admin_pb2 import StatusReply
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import Access, EtcdConfig
from groundwork.runtime.workers import ThreadWorkers
from metactl import views
from metactl.asking import Metasrv, Unreachable
from metasrv.config import VetoConfig
from metasrv.core.commands import Reports
from metasrv.core.cures import DEV_STATE_FILE, Finding
from metasrv.core.findings import findings
from metasrv.core.overview import overview
from metasrv.core.spread import Spread
from metasrv.service import Service
from tests.integration.metasrv.world import CLUSTER, CPU, configs, datanode, eventually, replica, solo
from tests.integration.raft.cluster import until
from tests.sim.admin import AdminClient
from tests.sim.solo import SoloConsensus


async def _found(address: str, later_s: float = 0) -> list[Finding]:
    calls = ReplicaCalls([address], CLUSTER)
    try:
        return findings(await AdminClient(calls).status(), None, {}, time.time() + later_s)
    finally:
        await calls.close()


async def _metrics(service: Service) -> list[str]:
    async with httpx.AsyncClient(timeout=20, trust_env=False, verify=False) as http:
        return (await http.get(f"http://{service.config.http_listen}/metrics")).text.splitlines()


async def test_etcd_is_named_where_it_keeps_all_from_leading(tmp_path: Path) -> None:
    """No replica is away, so it would not help to start one."""
    config, why = configs(tmp_path, 1)[0], "etcd at e1:2379: database space exceeded"
    async with replica(config) as service:
        await until(lambda: bool(service.machine.state.cluster_id), "the cluster has begun")
        assert isinstance(service.consensus, SoloConsensus)
        service.consensus.set_leader(False, why_none=why)
        first, *_ = await _found(config.listen)
    assert f"metasrv-1 says: {why}" in first.what
    assert "start the replicas" not in first.cure


@pytest.mark.slow
async def test_an_operator_is_led_to_why_a_replica_that_waits_for_etcd_is_silent(tmp_path: Path) -> None:
    """So it is where he asks that replica, another one that leads, or another one that does not."""
    other, config, _ = configs(tmp_path, 3)
    away, clock = EtcdConfig(("127.0.0.1:1",)), SystemClock()
    with closing(ThreadWorkers("store", 1)) as workers, closing(Metasrv([config.listen])) as silent:
        waiting = Service(
            config, clock, open_object_store(config.object_store, workers, None),
            lambda machine, *_: EtcdConsensus(away, CLUSTER, config.node_id, config.peers, machine, clock),
        )  # fmt: skip
        starting = asyncio.create_task(waiting.start())
        try:
            await until(lambda: "etcd at" in waiting.waits_for(), "it waits for etcd")
            with pytest.raises(Unreachable, match=r"waits for etcd.*systemctl status metasrv"):
                await asyncio.to_thread(silent.status, 0.5)
            async with replica(other) as service:
                await until(lambda: bool(service.machine.state.cluster_id), "the cluster has begun")
                with closing(Metasrv([other.listen])) as asked:
                    assert "metactl doctor" in str(views.status(await asyncio.to_thread(asked.status), 0)[0])
                assert isinstance(service.consensus, SoloConsensus)
                for leads in (True, False):
                    service.consensus.set_leader(leads)
                    assert any("systemctl status metasrv" in one.cure for one in await _found(other.listen))
        finally:
            starting.cancel()
            with suppress(asyncio.CancelledError):
                await starting
            await waiting.stop()


async def test_a_drain_that_does_not_end_is_found(tmp_path: Path) -> None:
    """Not at once, since every drain takes some time. The command that it advises says why."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        address, admin = service.config.listen, AdminClient(routes.calls)
        await routes.create_table("cpu", CPU)
        async with datanode(address, "dn-2"):
            await admin.pause("table/cpu", 7_200_000, "an import")
            await admin.drain("dn-1")
            assert not [one for one in await _found(address) if "drain" in one.what]
            [stuck] = [one for one in await _found(address, later_s=3_600) if "drain" in one.what]
            assert stuck.what == "the drain of dn-1 began 60 minutes ago, and is not over"
            assert "`metactl drain dn-1 --dry-run`" in stuck.cure
            assert "table/cpu" in (await admin.drain("dn-1", dry_run=True)).summary


@pytest.mark.parametrize("then", ["takes long", "fails"])
async def test_a_planned_move_is_no_outage_until_it_is_stuck(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, then: str
) -> None:
    """A healthy drain had the doctor say that nothing is written, and kept the gauge of a critical alert above 0."""
    monkeypatch.setattr("metasrv.core.replicated.state.ARRIVE_MS", 600_000)  # this machine may be busy
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        state, address = service.machine.state, service.config.listen

        async def is_told(opening: int) -> bool:
            assert f'metasrv_regions{{phase="opening"}} {opening}.0' in await _metrics(service)
            return any(f"have to open {opening or ''}" in found.what for found in await _found(address))

        def shown() -> list[str]:
            with closing(Metasrv([address], CLUSTER)) as client, (console := Console()).capture() as said:
                console.print(views.routes(client.routes("cpu")))
            return re.findall("ARRIVING|OPENING|SERVING", said.get())

        moved, other = (await routes.create_table("cpu", CPU, partitions=2)).region_ids
        was = state.regions[moved]
        await one.serve(moved, epoch=was.epoch)
        async with datanode(address, "dn-2") as two:
            await two.beat()
            await routes.calls.operate("migrate", {"region_ids": [moved], "to": "dn-2"}, "ann", 20_000)
            attempt, source, target = state.migrations[moved].attempt, one.sender, two.sender
            prepared = Prepared("dn-2", target.incarnation, moved, was.epoch, attempt)
            stopped = Stopped("dn-1", source.incarnation, moved, was.epoch, attempt, was.lane, was.stay_epoch, 0)
            assert not (await service._proposer.commit(Reports(items=(prepared, stopped)))).rejected
            assert await is_told(1), "the other region opens for another reason"
            assert await asyncio.to_thread(shown) == ["ARRIVING", "OPENING"], "`metactl routes` has the same words"
            await one.serve(other, epoch=was.epoch)
            assert not await is_told(0)
            assert state.shown_phases(state.audit[-1].wall_ms)["arriving"] == 1
            list((spread := Spread()).count(service.machine))
            [table] = overview(StatusReply(), state, spread, "", True, state.audit[-1].wall_ms).tables
            assert (table.opening, table.arriving) == (0, 1), "the dashboard has the same word for its table"
            verdict, place, *_ = await AdminClient(routes.calls).explain(region_id=moved)
            assert verdict.endswith("handed over to dn-2 in a planned move.")
            assert " is arriving on dn-2" in place
            if then == "fails":
                epoch = state.regions[moved].epoch
                failed = RegionFailed("dn-2", target.incarnation, moved, epoch, "store_unavailable", "it hangs")
                await service._proposer.commit(Reports(items=(failed,)))
            else:
                monkeypatch.setattr("metasrv.core.replicated.state.ARRIVE_MS", 0)
            assert await is_told(1)
            assert await asyncio.to_thread(shown) == ["OPENING", "SERVING"]
            assert " is opening on dn-2" in (await AdminClient(routes.calls).explain(region_id=moved))[1]


async def test_explain_says_what_keeps_a_region_from_opening(tmp_path: Path) -> None:
    """P6: in the words of the object store, and not of a region that serves."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as node:
        admin = AdminClient(routes.calls)
        [region_id] = (await routes.create_table("cpu", CPU)).region_ids
        node.hindrance = "403 AccessDenied"
        await node.beat()
        assert node.hindrance in str(await admin.explain(region_id=region_id))
        assert node.hindrance in str(await admin.explain(node_id="dn-1"))
        await node.serve(region_id, epoch=service.machine.state.regions[region_id].epoch)
        assert node.hindrance not in str(await admin.explain(region_id=region_id))


@pytest.mark.parametrize("by_dev_up", [False, True])
async def test_dev_start_is_advised_only_where_it_works(tmp_path: Path, by_dev_up: bool) -> None:
    """Replicas on loopback may have been started by hand, too."""
    if by_dev_up:
        (tmp_path / DEV_STATE_FILE).touch()
    config = configs(tmp_path, 3)[0]
    async with replica(config):
        [away] = [one for one in await _found(config.listen) if "do not answer" in one.what]
    assert ("`metactl dev start metasrv-2`" in away.cure) is by_dev_up


async def test_it_is_noticed_that_no_frontend_is_left(tmp_path: Path) -> None:
    """The doctor said that all is well, while no client got an answer."""
    async with solo(tmp_path) as (service, _):

        async def is_noticed() -> bool:
            return any("no frontend" in one.what for one in await _found(service.config.listen))

        assert not await is_noticed()
        for name in ("fe-1", "fe-2"):
            frontend = RouteClient([service.config.listen], CLUSTER, node_id=name)
            await frontend.start()
            await frontend.ready()
            assert not await is_noticed()
            assert "metasrv_frontends 1.0" in await _metrics(service)
            await frontend.stop()
            await eventually(is_noticed)
            assert "metasrv_frontends 0.0" in await _metrics(service)


async def test_a_replica_counts_the_frontends_of_the_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Prometheus may not reach those others. The third replica is down, and has none."""
    monkeypatch.setattr("metasrv.api.status.LEARN_MS", 10)
    first, second, _ = configs(tmp_path, 3)
    async with replica(first), replica(second) as other:
        sample = other.metrics.registry.get_sample_value
        frontend = RouteClient([first.listen], CLUSTER, node_id="fe-1")
        await frontend.start()
        try:
            await until(lambda: sample("metasrv_frontends_elsewhere") == 1, "it is counted")
        finally:
            await frontend.stop()
        await until(lambda: sample("metasrv_frontends_elsewhere") == 0, "it is gone")


async def test_the_site_of_a_replica_that_is_away_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody has looked before. The third site has no datanode, so nothing else says which one is lost."""
    monkeypatch.setattr("metasrv.api.status.LEARN_MS", 10)
    first, _, third = configs(tmp_path, 3)
    async with replica(first) as service:
        async with replica(third):
            await until(lambda: service._faces._admin._status._localities, "it has asked by itself")
        assert any(one.what.startswith("metasrv-2 and metasrv-3 (site-3) of 3") for one in await _found(first.listen))


async def test_a_veto_roles_or_standbys_that_one_file_lacks_are_found(tmp_path: Path) -> None:
    """While that replica leads, nobody would be asked, others would be let in, and no lane would be followed."""
    first, second, _ = configs(tmp_path, 3)
    (tmp_path / "secret").write_text("s" * 32)
    veto = VetoConfig("http://127.0.0.1:1/", str(tmp_path / "secret"))
    second = replace(second, veto=veto, access=Access(operators=("on-call",)), warm_standby=True)
    async with replica(first), replica(second):

        async def differences() -> list[str]:
            return [one.what for one in await _found(first.listen) if "is not the same" in one.what]

        of_access, of_url, of_veto, of_standby = await eventually(differences)
    assert "[access]" in of_access
    assert "veto.url" in of_url
    assert of_standby.startswith("warm_standby") and of_standby.endswith("0 for metasrv-1, 1 for metasrv-2")
    assert of_veto.startswith("veto.within_ms") and of_veto.endswith("0 for metasrv-1, 2000 for metasrv-2")


async def test_a_backup_grows_old_although_the_clock_of_its_host_is_ahead(tmp_path: Path) -> None:
    """If its host were lost, nobody would be told for a year that no backup is taken."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        await routes.create_table("cpu", CPU)
        noted = {"kind": "backup", "number": 1, "ended_ms": int(time.time() + 365 * 86_400) * 1000, "took_ms": 1}
        await routes.calls.operate("note-backup", noted, "test", 20_000)
        assert not any("the last backup" in one.what for one in await _found(service.config.listen))
        assert any("the last backup" in one.what for one in await _found(service.config.listen, 3 * 86_400))


async def test_one_replica_that_hears_no_leader_is_no_outage(tmp_path: Path) -> None:
    """It was asked first, and the doctor said that writes are refused while all of them were taken."""
    three = configs(tmp_path, 3)
    async with replica(three[0]) as cut_off, replica(three[2]) as leader:
        for service, leader_id in ((cut_off, "metasrv-3"), (leader, "")):
            assert isinstance(service.consensus, SoloConsensus)
            service.consensus.set_leader(False)
            with closing(Metasrv([config.listen for config in three])) as asked:
                assert (await asyncio.to_thread(asked.status)).leader_id == leader_id


async def test_the_only_replica_on_etcd_is_no_standalone(tmp_path: Path) -> None:
    """Its way out of etcd was refused."""
    config = replace(configs(tmp_path, 1)[0], state="etcd", etcd=EtcdConfig(("127.0.0.1:1",)))
    async with replica(config):
        with closing(Metasrv([config.listen], CLUSTER)) as asked:
            assert (await asyncio.to_thread(asked.status)).in_etcd
            plan = await asyncio.to_thread(asked.operate, "meta-export", {}, "test", dry_run=True)
    assert plan.summary.startswith("The cluster gives up")


async def test_the_only_replica_on_its_disk_is_no_standalone(tmp_path: Path) -> None:
    """A standalone asked for the export, and that was refused: this was said to be one already."""
    config = configs(tmp_path, 1)[0]
    async with replica(config):
        with closing(Metasrv([config.listen], CLUSTER)) as asked:
            plan = await asyncio.to_thread(asked.operate, "meta-export", {}, "test", dry_run=True)
    assert plan.summary.startswith("The cluster gives up")


async def test_a_cut_between_the_followers_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Any one site may be lost, said the doctor. After the loss of the leader nobody was elected."""
    monkeypatch.setattr("metasrv.api.status.LEARN_MS", 10)
    first, *others = configs(tmp_path, 3)
    second, third = (
        replace(one, peers={**one.peers, other.node_id: "127.0.0.1:1"}) for one, other in (others, others[::-1])
    )

    async def is_found() -> bool:
        return any("metasrv-2 and metasrv-3 do not reach each other" in one.what for one in await _found(first.listen))

    async with replica(first), replica(second) as two, replica(third) as three:
        for follower in (two, three):
            assert isinstance(follower.consensus, SoloConsensus)
            follower.consensus.set_leader(False)
        await eventually(is_found)
        assert two.metrics.registry.get_sample_value("metasrv_replicas_unreached")


async def test_a_datanode_that_one_replica_does_not_hear_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One that reaches only the leader serves well, until that is lost. The finding ends with the first heartbeat."""
    monkeypatch.setattr("metasrv.api.status.LEARN_MS", 10)
    first, second, _ = configs(tmp_path, 3, lease_ms=60_000)

    async def is_found() -> bool:
        return any("metasrv-2 gets no heartbeats from dn-1" in one.what for one in await _found(first.listen))

    async with replica(first) as leader, replica(second) as follower:
        await until(lambda: leader.machine.state.cluster_id and follower.machine.state.cluster_id, "both have begun")
        assert isinstance(follower.consensus, SoloConsensus)
        follower.consensus.set_leader(False)
        async with datanode(first.listen, "dn-1"):
            node = follower.machine.state.nodes["dn-1"] = leader.machine.state.nodes["dn-1"]
            await eventually(is_found)
            follower._faces._admin._book.heard(Heartbeat("dn-1", node.incarnation), follower.clock.now_ms())
            assert not await is_found()

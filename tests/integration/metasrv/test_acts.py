"""`metactl audit`: what operators did."""

import asyncio
import copy
import json
import os
import subprocess
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner

from groundwork.client.catalog import USER
from groundwork.client.replica_calls import ReplicaCalls
from groundwork.client.routes import RouteClient
from groundwork.core.errors import BadInput, PermissionDenied, Refused
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from groundwork.protos.metasrv.v1.nodes_pb2_grpc import NodesStub
from groundwork.runtime.config import ObjectStoreConfig, Role
from groundwork.runtime.rpc import aio_channel
from metactl.main import cli
from metasrv.config import MetasrvConfig
from metasrv.core.acts import A_WEEK_MAX, WEEK_MS, has_room
from metasrv.service import Service
from tests.authority import Authority
from tests.integration.cluster.metactl_runner import METACTL, environment
from tests.integration.metasrv.world import (
    CLUSTER,
    CPU,
    Datanode,
    client,
    configs,
    datanode,
    embedded,
    eventually,
    leader_of,
    replica,
)
from tests.integration.raft.cluster import until
from tests.sim.admin import AdminClient
from tests.stores import Stores


@asynccontextmanager
async def alone(folder: Path, **settings: Any) -> AsyncIterator[tuple[MetasrvConfig, Service]]:
    """One replica that has begun its cluster."""
    config = msgspec.structs.replace(configs(folder, 1)[0], **settings)
    async with replica(config) as service:
        await until(lambda: bool(service.machine.state.cluster_id), "the cluster has begun")
        yield config, service


@pytest.mark.slow
async def test_each_act_is_told_with_whom_the_certificate_names(tmp_path: Path) -> None:
    """Whatever he calls himself, and also where he was refused. A plan that was only looked at is no act."""
    authority = Authority(tmp_path)
    async with alone(tmp_path, tls=authority.issue("metasrv-1")) as (config, service):
        mine = authority.issue("on-call", "operator")
        calls = ReplicaCalls([config.listen], CLUSTER, mine)
        admin = AdminClient(calls, who="root")
        await admin.pause("cluster", 60_000, "new disk", dry_run=True)
        await admin.pause("cluster", 60_000, "new disk")
        await AdminClient(calls, who="on-call").resume("cluster")
        with pytest.raises(Refused, match="not paused"):
            await admin.resume("cluster")
        reader = ReplicaCalls([config.listen], CLUSTER, authority.issue("looks", "reader"))
        with pytest.raises(PermissionDenied):
            await AdminClient(reader, who="root").pause("cluster", 1, "", dry_run=True)
        await reader.close()
        await calls.close()

        async def noted() -> bool:
            return len(service.machine.state.acts) == 4

        await eventually(noted)
        options = {"metasrv": config.listen, "tls-certificate": mine.certificate, "tls-key": mine.key,
                   "tls-authority": mine.authority}  # fmt: skip
        paused, resumed, *refused = await _audit(tmp_path, *(f"--{name}={value}" for name, value in options.items()))
        assert (paused["who"], paused["what"], paused["outcome"]) == ("on-call (root)", "pause", "committed")
        assert paused["arguments"] == {"scope": "cluster", "for_ms": 60_000, "reason": "new disk"}
        assert "for 60 s" in paused["plan"]
        assert (resumed["who"], resumed["what"]) == ("on-call", "resume")
        why = {act["who"]: act["outcome"] for act in refused}
        assert why["on-call (root)"] == "refused: cluster is not paused"
        assert why["looks (root)"].startswith("refused: the certificate of")


async def test_who_acts_with_the_certificate_of_a_replica_is_named_by_it(tmp_path: Path) -> None:
    """He was taken for a replica that passes a request on, so the act had only what he called himself."""
    tls = Authority(tmp_path).issue("metasrv-1")
    async with alone(tmp_path, tls=tls) as (config, service):
        calls = ReplicaCalls([config.listen], CLUSTER, tls)
        await AdminClient(calls, who="on-call").pause("cluster", 60_000, "")
        await calls.close()
        assert [act.fields["who"] for act in service.machine.state.acts] == ["metasrv-1 (on-call)"]


def _answered(folder: Path, answer: bytes, *typed: str) -> "subprocess.CompletedProcess[str]":
    """metactl at a terminal, on which somebody types that."""
    keyboard, terminal = os.openpty()
    with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(terminal, "rb") as stdin:
        keys.write(answer)
        return subprocess.run(
            [METACTL, *typed], env=environment(folder), stdin=stdin, capture_output=True, text=True, check=False
        )


async def _audit(folder: Path, *options: str) -> list[Any]:
    """By another process: in this one, what the replica logs meanwhile would be among the lines."""
    done = await asyncio.to_thread(_answered, folder, b"", *options, "audit")
    assert done.returncode == 0, done
    return [json.loads(line) for line in done.stdout.splitlines()]


@pytest.mark.slow
async def test_at_a_terminal_only_a_yes_makes_an_act(tmp_path: Path) -> None:
    """The plan comes before the question. The act names its procedure, by which one finds out how that ended."""
    async with alone(tmp_path) as (config, service):
        state, nodes = service.machine.state, [Datanode(config.listen, name) for name in ("dn-1", "dn-2")]
        for node in nodes:
            await node.register()
            await node.channel.close()
        cluster = (f"--metasrv={config.listen}", f"--cluster-id={CLUSTER}")
        for answer in (b"n\n", b"\n"):
            done = await asyncio.to_thread(_answered, tmp_path, answer, *cluster, "drain", "dn-1")
            assert (done.returncode, "nothing was changed" in done.stderr) == (1, True), done
            assert done.stdout.index("plan: ") < done.stdout.index("do it?")
            assert not state.acts and not state.drains
        before_ms = service.clock.wall_ms()
        done = await asyncio.to_thread(_answered, tmp_path, b"y\n", *cluster, "drain", "dn-1")
        assert done.returncode == 0, done
        [act] = await _audit(tmp_path, *cluster)
        assert before_ms <= datetime.fromisoformat(act["at"]).timestamp() * 1000 <= service.clock.wall_ms()
        assert (act["what"], act["procedure"]) == ("drain", f"{state.drains['dn-1'].procedure_id:#x}")


async def test_who_drops_a_database_is_told_and_pushes_out_no_act(tmp_path: Path) -> None:
    """A frontend names its user. Once half of the record is younger than a week, it takes only acts of operators."""
    authority = Authority(tmp_path)
    async with alone(tmp_path, tls=authority.issue("metasrv-1")) as (config, service):
        acts = service.machine.state.acts
        routes = RouteClient([config.listen], CLUSTER, authority.issue("frontend-1", "frontend"))
        calls = ReplicaCalls([config.listen], CLUSTER, authority.issue("on-call", "operator"))
        USER.set("ann")
        await routes.create_database("old")
        await routes.drop_database("old")
        told = {"who": "frontend-1 (ann)", "arguments": '{"name":"old"}', "outcome": "committed"}
        assert (acts[-1].kind, acts[-1].fields) == ("drop-database", told)
        assert service.machine.state.audit[-1].sentence.startswith("frontend-1 (ann) drops database old")

        acts.extend([acts[-1]] * (A_WEEK_MAX - len(acts)))
        await routes.create_database("new")
        with pytest.raises(PermissionDenied):
            await AdminClient(routes.calls).pause("cluster", 1, "")
        await AdminClient(calls).pause("cluster", 60_000, "new disk")
        assert [act.kind for act in list(acts)[A_WEEK_MAX:]] == ["pause"]
        assert has_room(acts, acts[-1].wall_ms + WEEK_MS + 1)
        assert has_room(acts, acts[0].wall_ms - WEEK_MS - 1), "they were recorded under a clock that was far ahead"
        await routes.calls.close()
        await calls.close()


@pytest.mark.slow
async def test_who_leads_the_stores_is_told(tmp_path: Path) -> None:
    """The stores keep no record of their own. What they did not do stands there as refused, behind what was asked."""
    stores = Stores(tmp_path)
    await stores.start()
    try:
        sites = tuple(config.listen for config in stores.configs.values())
        objects = ObjectStoreConfig(directory=configs(tmp_path, 1)[0].object_store.directory, sites=sites)
        async with alone(tmp_path, object_store=objects) as (config, service):

            def lead(name: str) -> int:
                typed = [f"--metasrv={config.listen}", f"--cluster-id={CLUSTER}", "stores", "--lead", name, "--yes"]
                return CliRunner().invoke(cli, typed).exit_code

            while await asyncio.to_thread(lead, "store-2"):  # a store that is busy may not answer in time
                pass
            await until(lambda: stores.running["store-1"].status().leader_id == "store-2", "store-2 leads")
            led = service.machine.state.acts[0]
            said = "store-2 is to lead the stores of the three sites."
            assert (led.kind, led.sentence, led.fields["outcome"]) == ("lead-store", said, "committed")
            assert led.fields["who"]
            assert await asyncio.to_thread(lead, "store-9")

            async def refused() -> bool:
                last = service.machine.state.acts[-1].fields
                return "store-9" in last["arguments"] and last["outcome"].startswith("refused: store: 'store-9'")

            await eventually(refused)
            assert not any("store-9" in event.sentence for event in service.machine.state.audit)
    finally:
        await stores.stop()


@pytest.mark.slow
async def test_leadership_is_not_handed_to_a_replica_that_is_away(tmp_path: Path) -> None:
    """The leader would commit nothing while it waits. The record has one refusal, however often the request came."""
    first, second, away = configs(tmp_path, 3)
    async with (
        replica(first, embedded(first)) as one,
        replica(second, embedded(second)) as two,
        client([first.listen, second.listen]) as routes,
    ):
        async with replica(away, embedded(away)):
            await routes.ready(20_000)
        state = (await leader_of([one, two])).machine.state
        for who in ("ann", "ann", "bob"):
            with pytest.raises(Refused, match="metasrv-3 does not answer"):
                await routes.calls.operate("transfer-leader", {"to": away.node_id}, who, 20_000, request_id=who)
        await until(lambda: any(act.fields["who"] == "bob" for act in state.acts), "the last refusal is noted")
        assert [act.fields["outcome"].partition(":")[0] for act in state.acts] == ["refused", "refused"]


async def test_a_datanode_that_drains_itself_again_and_again_pushes_out_no_act(tmp_path: Path) -> None:
    """It may always stop, but it is recorded only while there is room."""
    async with (
        alone(tmp_path) as (config, service),
        datanode(config.listen, "dn-1"),
        datanode(config.listen, "dn-2"),
    ):
        acts, calls = service.machine.state.acts, ReplicaCalls([config.listen], CLUSTER, node_id="dn-1")
        await AdminClient(calls).drain("dn-1")
        acts.extend([acts[-1]] * (A_WEEK_MAX - len(acts)))
        assert (await AdminClient(calls).drain("dn-1")).committed
        assert len(acts) == A_WEEK_MAX
        await calls.close()


async def test_nobody_passes_for_what_he_is_not(tmp_path: Path) -> None:
    """A program that does not name itself would count as a person, and a reader with a name as a frontend."""
    authority = Authority(tmp_path)
    async with alone(tmp_path, tls=authority.issue("metasrv-1")) as (config, _):
        calls = ReplicaCalls([config.listen], CLUSTER, authority.issue("dn-1", "node"))
        with pytest.raises(PermissionDenied):
            await AdminClient(calls).drain("dn-1")
        await calls.close()
        calls = ReplicaCalls([config.listen], CLUSTER, authority.issue("frontend-1", "frontend"))
        with pytest.raises(BadInput, match="unnamed"):
            await AdminClient(calls).migrate([1])
        await calls.close()
        watchers = [
            RouteClient([config.listen], CLUSTER, authority.issue(f"a-{role}", role), None, f"a-{role}", lambda: 5)
            for role in ("reader", "frontend")
        ]
        for watcher in watchers:
            await watcher.start()
            await watcher.ready(20_000)
        status = await AdminClient(watchers[0].calls).status()
        assert [one.node_id for one in status.replicas[0].frontends] == ["a-frontend"]
        for watcher in watchers:
            await watcher.stop()


@pytest.mark.slow
async def test_no_arguments_hide_an_act(tmp_path: Path) -> None:
    """Those that cannot be printed as JSON are shown as text, and spaces do not take the room of the others."""
    async with alone(tmp_path) as (config, _):
        odd, asked = ['"\\ud800"', "[" * 1_990, "NaN"], {"scope": "cluster", "for_ms": 1}
        calls = ReplicaCalls([config.listen], CLUSTER)
        for body in odd:
            await calls.operate("note-refusal", {"name": "pause", "body": body, "why": "no role"}, "eve", 20_000)
        padded = admin_pb2.OperateRequest(
            sender=calls.sender, name="pause", body=" " * 5_000 + json.dumps(asked), request_id="once"
        )
        await calls.call(lambda c: AdminStub(c).Operate, padded, 20_000)
        await calls.close()
        assert [act["arguments"] for act in await _audit(tmp_path, f"--metasrv={config.listen}")] == [*odd, asked]


@pytest.mark.slow
async def test_a_plan_that_has_changed_needs_another_yes(tmp_path: Path) -> None:
    """Somebody pauses the cluster for hours, while another one is asked about his pause of seconds."""
    async with alone(tmp_path) as (config, service), client([config.listen]) as routes:
        keyboard, terminal = os.openpty()
        with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(terminal, "rb") as stdin:
            asking = await asyncio.create_subprocess_exec(
                METACTL, f"--metasrv={config.listen}", f"--cluster-id={CLUSTER}", "pause", "cluster", "--for=2s",
                env=environment(tmp_path), stdin=stdin, stdout=subprocess.PIPE,
            )  # fmt: skip
            assert asking.stdout is not None
            await asking.stdout.readuntil(b"do it?")
            await AdminClient(routes.calls, who="bob").pause("cluster", 7_200_000, "new switch")
            keys.write(b"y\nn\n")
            shown, _ = await asking.communicate()
        assert b"bob" in shown and b"has changed meanwhile" in shown
        assert (asking.returncode, service.machine.state.pauses["cluster"].who) == (1, "bob")


@pytest.mark.parametrize(
    "body",
    [
        " " * 5_000 + '{"scope": "cluster", "for_ms": 1}',
        json.dumps({"reason": " " * 1_990, "scope": "cluster", "for_ms": 1}),
        " " * 5_000 + '{"scope":"cluster", and no JSON',
    ],
    ids=["before them", "in one of them", "no JSON"],
)
async def test_no_spaces_hide_the_arguments_of_a_refused_act(tmp_path: Path, body: str) -> None:
    """Only the beginning of long ones is kept."""
    authority = Authority(tmp_path)
    async with alone(tmp_path, tls=authority.issue("metasrv-1")) as (config, service):
        acts, calls = (
            service.machine.state.acts,
            ReplicaCalls([config.listen], CLUSTER, authority.issue("eve", "reader")),
        )
        padded = admin_pb2.OperateRequest(sender=calls.sender, name="pause", body=body)
        with pytest.raises((PermissionDenied, BadInput)):
            await calls.call(lambda c: AdminStub(c).Operate, padded, 20_000)
        await calls.close()
        await until(lambda: bool(acts), "it is noted")
        assert '"scope":"cluster"' in acts[-1].fields["arguments"]


@asynccontextmanager
async def _movable(folder: Path, role: Role) -> AsyncIterator[tuple[Service, AdminClient, int]]:
    """Two datanodes, somebody of that role who names himself as a program does, and a region that serves."""
    authority = Authority(folder)
    async with alone(folder, tls=authority.issue("metasrv-1")) as (config, service), AsyncExitStack() as stack:
        nodes = {name: Datanode(config.listen, name) for name in ("dn-1", "dn-2")}
        for name, node in nodes.items():
            await node.channel.close()
            node.tls = authority.issue(name)
            node.channel = aio_channel(config.listen, node.tls)
            node.nodes = NodesStub(node.channel)
            stack.push_async_callback(node.close)
            await node.register()
            await node.beat()
        routes = RouteClient([config.listen], CLUSTER, authority.issue("root", "administrator"))
        stack.push_async_callback(routes.stop)
        [region_id] = (await routes.create_table("cpu", CPU)).region_ids
        region = service.machine.state.regions[region_id]
        await nodes[region.lane.node_id].serve(region_id, epoch=region.epoch)
        calls = ReplicaCalls([config.listen], CLUSTER, authority.issue("eve", role), node_id="eve")
        stack.push_async_callback(calls.close)
        yield service, AdminClient(calls), region_id


@pytest.mark.parametrize(("role", "recorded"), [("operator", True), ("frontend", False)])
async def test_the_move_of_an_operator_is_always_recorded(tmp_path: Path, role: Role, recorded: bool) -> None:
    """Also where he names himself as a frontend does, whose moves are recorded only while there is room."""
    async with _movable(tmp_path, role) as (service, admin, region_id):
        state = service.machine.state
        state.acts.extend([state.audit[-1]] * A_WEEK_MAX)
        assert (await admin.migrate([region_id])).committed
        assert (state.acts[-1].kind == "migrate") is recorded


async def test_a_cancel_names_no_procedure(tmp_path: Path) -> None:
    """It begins none, neither the first time nor as a repeat. The repeat of a move still names its own."""
    async with _movable(tmp_path, "operator") as (_, admin, region_id):
        move, again = [await admin.migrate([region_id], request_id="move") for _ in range(2)]
        assert move.procedure_id == again.procedure_id != 0
        answers = [await admin.cancel(move.procedure_id, request_id="cancel") for _ in range(2)]
        assert [(one.committed, one.procedure_id) for one in answers] == [(True, 0), (True, 0)]


async def test_a_datanode_that_was_replaced_cannot_drain_the_one_in_its_place(tmp_path: Path) -> None:
    """It asks for that when it is stopped, and the drain stayed."""
    async with (
        alone(tmp_path) as (config, service),
        datanode(config.listen, "dn-1") as one,
        datanode(config.listen, "dn-2"),
    ):
        replaced, calls = copy.copy(one.sender), ReplicaCalls([config.listen], CLUSTER, node_id="dn-1")
        await one.register()
        with pytest.raises(Refused, match="another process is dn-1"):
            await calls.operate("drain", {"node_id": "dn-1"}, "dn-1", 20_000, sender=replaced)
        assert not service.machine.state.drains
        assert (await calls.operate("drain", {"node_id": "dn-1"}, "dn-1", 20_000, sender=one.sender)).committed
        await calls.close()


@pytest.mark.slow
async def test_who_is_refused_while_nobody_leads_is_recorded_once_somebody_does(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    first, *others = [msgspec.structs.replace(one, tls=authority.issue(one.node_id)) for one in configs(tmp_path, 3)]
    async with AsyncExitStack() as stack:
        service = await stack.enter_async_context(replica(first, embedded(first)))
        calls = ReplicaCalls([first.listen], CLUSTER, authority.issue("eve", "reader"))
        stack.push_async_callback(calls.close)
        with pytest.raises(PermissionDenied):
            await calls.operate("forget", {"node_id": "dn-1"}, "", 20_000)
        for other in others:
            await stack.enter_async_context(replica(other, embedded(other)))
        await until(lambda: [act.kind for act in service.machine.state.acts] == ["forget"], "it is recorded")

"""`metactl audit`: what operators did."""

import asyncio
import json
import os
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner

from groundwork.client.catalog import USER
from groundwork.client.replica_calls import ReplicaCalls
from groundwork.client.routes import RouteClient
from groundwork.core.errors import PermissionDenied, Refused
from groundwork.runtime.config import ObjectStoreConfig
from metactl.main import cli
from metasrv.config import MetasrvConfig
from metasrv.core.acts import A_WEEK_MAX, WEEK_MS, has_room
from metasrv.service import Service
from tests.authority import Authority
from tests.integration.cluster.metactl_runner import METACTL, environment
from tests.integration.metasrv.world import CLUSTER, Datanode, client, configs, embedded, eventually, leader_of, replica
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
        typed = [*(f"--{name}={value}" for name, value in options.items()), "audit"]
        shown = await asyncio.to_thread(CliRunner().invoke, cli, typed)
        paused, resumed, *refused = map(json.loads, shown.output.splitlines())
        assert (paused["who"], paused["what"], paused["outcome"]) == ("on-call (root)", "pause", "committed")
        assert paused["arguments"] == {"scope": "cluster", "for_ms": 60_000, "reason": "new disk"}
        assert "for 60 s" in paused["plan"]
        assert (resumed["who"], resumed["what"]) == ("on-call", "resume")
        why = {act["who"]: act["outcome"] for act in refused}
        assert why["on-call (root)"] == "refused: cluster is not paused"
        assert why["looks (root)"].startswith("refused: the certificate of")


def _answered(folder: Path, answer: bytes, *typed: str) -> "subprocess.CompletedProcess[str]":
    """metactl at a terminal, on which somebody types that."""
    keyboard, terminal = os.openpty()
    with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(terminal, "rb") as stdin:
        keys.write(answer)
        return subprocess.run(
            [METACTL, *typed], env=environment(folder), stdin=stdin, capture_output=True, text=True, check=False
        )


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
        done = await asyncio.to_thread(_answered, tmp_path, b"y\n", *cluster, "drain", "dn-1")
        assert done.returncode == 0, done
        act = json.loads((await asyncio.to_thread(CliRunner().invoke, cli, [*cluster, "audit"])).output)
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
        await routes.calls.close()
        await calls.close()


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

"""The cluster begins again from an older state, while clients and regions know a newer one."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc.aio
import msgspec
import pytest
from msgspec.structs import replace

from groundwork.core.consensus import StateMachine
from groundwork.core.errors import BadInput
from groundwork.core.ids import first_token
from groundwork.core.manifest import Manifest, encode_manifest, manifest_key
from groundwork.core.table import Column, ColumnRole
from groundwork.objects import generations
from metasrv.core import commands
from metasrv.service import ConsensusFactory, Service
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
)
from tests.sim.solo import SoloConsensus

MORE = [Column("more", "float64", ColumnRole.FIELD)]


def begun_again_from(service: Service) -> ConsensusFactory:
    """The consensus of generation 2, which begins with the state that this replica has now."""
    state, revision = list(service.machine.snapshot()), service.machine.state.revision

    def make(machine: StateMachine, *_: Any) -> SoloConsensus:
        machine.restore(state)
        machine.apply(revision + 1, commands.encode(commands.Bootstrap(cluster_id=CLUSTER, generation=2)))
        return SoloConsensus(machine, first_revision=revision + 2)

    return make


async def test_a_client_forgets_what_the_next_generation_has_lost(tmp_path: Path) -> None:
    """It holds a higher revision, a wider table, a table too many and one too few."""
    config = configs(tmp_path, 1)[0]
    async with client([config.listen]) as routes:
        async with replica(config) as service:
            await routes.ready()
            async with datanode(config.listen, "dn-1"):
                for name in ("widened", "dropped"):
                    await routes.create_table(name, CPU)
            begun_again = begun_again_from(service)
            await routes.widen_table("widened", MORE)
            await routes.drop_table("dropped")
            await routes.create_table("made", CPU)
            await routes.create_database("lost")

            async def heard_all() -> bool:
                return routes.revision == service.machine.state.revision

            await eventually(heard_all)

        async def heard_anew() -> bool:
            return routes.table("made") is None

        async with replica(replace(config, generation=2), begun_again):
            await eventually(heard_anew, seconds=10)
        assert {table.name: len(table.schema.columns) for table in routes.tables()} == {"dropped": 3, "widened": 3}
        assert list(routes.databases()) == ["public"]


async def test_nothing_is_decided_before_the_changes_that_regions_know_are_made_again(tmp_path: Path) -> None:
    """One region has a lost column, one a damaged manifest, and that of the third cannot be read for a while.

    The first was opened under a token that followed those of a backup, whose restore is lost, too.
    """
    config = configs(tmp_path, 1)[0]
    async with replica(config) as service, client([config.listen]) as routes:
        await routes.ready()
        async with datanode(config.listen, "dn-1"):
            await routes.create_table("cpu", CPU, partitions=3)
        begun_again = begun_again_from(service)
        wide = await routes.widen_table("cpu", MORE)
    knows, damaged, away = (Path(config.object_store.directory, manifest_key(r, 1)) for r in wide.region_ids)
    for path in (knows, damaged, away):
        path.parent.mkdir(parents=True)
    region, epoch = wide.region_ids[0], first_token(3) + 7
    stored = Manifest(region=region, version=1, epoch=epoch, owner="dn-1", nonce="n", table=wide.as_stored())
    knows.write_bytes(encode_manifest(stored))
    damaged.write_bytes(b"no manifest")
    away.parent.rmdir()
    away.parent.symlink_to(away.parent)  # whoever lists it gets an error
    async with replica(replace(config, generation=2), begun_again) as service:

        async def says_why() -> bool:
            return service.waits_for().startswith("generation 2 has not begun: list regions/")

        await eventually(says_why, seconds=5)
        with pytest.raises(grpc.aio.AioRpcError, match="reads the manifests of all regions first"):
            async with datanode(config.listen, "dn-1"):
                pass
        away.parent.unlink()
        async with client([config.listen]) as routes:
            wider = await routes.widen_table("cpu", [Column("other", "float64", ColumnRole.FIELD)])
        assert [(column.name, column.since_version) for column in wider.schema.columns[3:]] == [
            ("more", 2),
            ("other", 3),
        ]
        assert service.waits_for() == ""
        assert service.machine.state.next_token == first_token(4)


@pytest.mark.parametrize("interrupted", [False, True])
async def test_p1_a_database_keeps_a_time_to_live_that_was_raised(tmp_path: Path, interrupted: bool) -> None:
    """P1: one region knows of it. That saves the rows of a table whose regions do not, and of one that is made later.

    A leader that was interrupted has made the lost change of the first table, and no more.
    """
    config = configs(tmp_path, 1)[0]
    async with replica(config) as service, client([config.listen]) as routes:
        await routes.ready()
        await routes.set_database_options("public", ttl_ms=1_000)
        async with datanode(config.listen, "dn-1"):
            for name in ("knows", "unaware"):
                await routes.create_table(name, CPU)
        begun_again = begun_again_from(service)
        knows = replace(await routes.set_options("knows", ttl_ms=9_000), own_ttl=False)  # as if by its database
        if interrupted:
            begun_again = begun_again_from(service)
    region = knows.region_ids[0]
    path = tmp_path / "objects" / manifest_key(region, 1)
    path.parent.mkdir(parents=True)
    path.write_bytes(encode_manifest(Manifest(region=region, version=1, epoch=1, owner="dn-1", nonce="n", table=knows)))
    async with replica(replace(config, generation=2), begun_again) as service, client([config.listen]) as routes:
        await routes.create_database("other")  # it waits until the generation has begun
        async with datanode(config.listen, "dn-2"):
            await routes.create_table("later", CPU)
        kept = {table.name: (table.ttl_ms, table.own_ttl) for table in service.machine.state.tables.values()}
    assert kept == dict.fromkeys(("knows", "unaware", "later"), (9_000, False))


@pytest.mark.parametrize("when", ["the store answers", "it is elected"])
async def test_p2_a_replica_that_was_given_up_ends(tmp_path: Path, when: str) -> None:
    """P2: two of them, which had started while the store was away, made tables and took rows beside the cluster."""
    config, markers = configs(tmp_path, 1)[0], tmp_path / "objects" / generations.PREFIX
    async with replica(config) as service, client([config.listen]) as routes:
        await routes.ready()
        state, revision = list(service.machine.snapshot()), service.machine.state.revision

    def as_it_was(machine: StateMachine, *_: Any) -> SoloConsensus:
        machine.restore(state)
        follower = SoloConsensus(machine, first_revision=revision + 1)
        follower.set_leader(True)  # it has had a term, so it does not take one at its start
        follower.set_leader(False)
        return follower

    markers.rename(tmp_path / "aside")
    if when == "the store answers":
        markers.symlink_to(markers)  # to list it fails
    second = generations.Marker(generations.FORMAT, generations.VERSION, CLUSTER, 2, "metasrv-2")
    (tmp_path / "aside" / Path(generations.key_of(2)).name).write_bytes(msgspec.json.encode(second))
    async with replica(config, as_it_was) as service:
        markers.unlink(missing_ok=True)
        (tmp_path / "aside").rename(markers)
        if when == "it is elected":
            assert isinstance(service.consensus, SoloConsensus)
            service.consensus.set_leader(True)
        with pytest.raises(BadInput, match=r"2 has begun.*`begin-again` made for it, keep that"):
            async with asyncio.timeout(20):
                await service.failed()


@pytest.mark.slow
async def test_p2_two_replicas_that_were_given_up_and_kept_their_leader(tmp_path: Path) -> None:
    """P2: they were only cut off from the third, which began again. No election made them ask the object store."""
    async with AsyncExitStack() as stack:
        lives = {c.node_id: (c, await stack.enter_async_context(AsyncExitStack())) for c in configs(tmp_path, 3)}
        services = [await life.enter_async_context(replica(c, embedded(c))) for c, life in lives.values()]
        async with client([service.config.listen for service in services]) as routes:
            await routes.ready(30_000)
        leader = await leader_of(services)

        async def misses(a_follower: bool) -> bool:
            return leader.consensus.misses_a_follower() is a_follower

        await eventually(lambda: misses(False))
        third = next(service.config.node_id for service in services if service is not leader)
        await lives[third][1].aclose()
        await eventually(lambda: misses(True))
        await generations.begin(leader._store, CLUSTER, 2, third)
        with pytest.raises(BadInput, match="2 has begun"):
            async with asyncio.timeout(30):
                await leader.failed()

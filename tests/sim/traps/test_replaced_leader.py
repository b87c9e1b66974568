"""A leader that has not heard of its end is asked about what its successor has changed."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from groundwork.client.routes import RouteClient
from groundwork.core.errors import Unknown
from groundwork.protos.metasrv.v1 import nodes_pb2, nodes_pb2_grpc, types_pb2
from tests.sim.admin import AdminClient
from tests.sim.changing import COLUMNS
from tests.sim.clock import SimClock
from tests.sim.hosts import CLUSTER, Host
from tests.sim.traps.stage import Stage
from tests.sim.traps.told import told

DEADLINE_MS = 300


def _client(stage: Stage, *replicas: Host) -> RouteClient:
    return RouteClient([f"{replica.name}:4001" for replica in replicas], CLUSTER, None, SimClock(loop=stage.loop))


async def _changes_tables(stage: Stage) -> None:
    old = stage.leader
    behind, current = _client(stage, old), _client(stage, *stage.followers)
    await behind.create_table("gone", COLUMNS)
    await behind.create_table("narrow", COLUMNS)
    await behind.create_database("emptied")
    stage.clocks_lie = True
    old.clock.set_rate(0.01)
    stage.cut(old, *stage.followers, *stage.datanodes, *stage.frontends)
    await stage.elected(but=[old])
    await current.drop_table("gone")
    await current.drop_columns("narrow", ["a"])
    await current.drop_database("emptied")
    await current.create_table("new", COLUMNS)
    questions: list[Callable[[], Awaitable[object]]] = [
        lambda: behind.create_table("gone", COLUMNS, deadline_ms=DEADLINE_MS),
        lambda: behind.create_table("gone", COLUMNS, if_not_exists=True, deadline_ms=DEADLINE_MS),
        lambda: behind.widen_table("narrow", COLUMNS[2:], deadline_ms=DEADLINE_MS),
        lambda: behind.widen_table("new", COLUMNS[2:], deadline_ms=DEADLINE_MS),
        lambda: behind.create_database("emptied", if_not_exists=True, deadline_ms=DEADLINE_MS),
    ]
    for question in questions:
        assert stage.leads(old)
        with pytest.raises(Unknown):
            await question()
    await asyncio.gather(behind.calls.close(), current.calls.close())


@told(seed=1)
async def test_t4_a_replaced_leader_does_not_answer_from_its_old_tables(stage: Stage) -> None:
    """T4: it said "done" to CREATE TABLE IF NOT EXISTS of a table that was dropped, and "it exists" without that."""
    await stage.asks(_changes_tables(stage))


async def _looks_for_a_table(stage: Stage) -> None:
    old, others = stage.leader, stage.followers
    behind, current = _client(stage, old, *others), _client(stage, *others)
    stage.cut(old, *others)
    await stage.elected(but=[old])
    made = await current.create_table("new", COLUMNS)
    assert stage.leads(old)
    assert await behind.refresh("new") == made
    assert await behind.refresh("never") is None
    await behind.calls.close()
    await current.calls.close()


@told(seed=1)
async def test_t22_a_replaced_leader_does_not_say_that_there_is_no_such_table(stage: Stage) -> None:
    """T22: a frontend then refused a query, an INSERT or a DELETE for good."""
    await stage.asks(_looks_for_a_table(stage))


def _admin(stage: Stage, *replicas: Host) -> AdminClient:
    return AdminClient(_client(stage, *replicas).calls, "ann")


async def _asks_for_a_plan(stage: Stage) -> None:
    old, others = stage.leader, stage.followers
    behind, current = _admin(stage, old, *others), _admin(stage, *others)
    stage.cut(old, *others)
    await stage.elected(but=[old])
    await current.pause("cluster", 60_000, "work on the network")
    assert stage.leads(old)
    await behind.resume("cluster", dry_run=True)
    assert (await behind.resume("cluster")).committed
    await behind.calls.close()
    await current.calls.close()


@told(seed=1)
async def test_t4_a_replaced_leader_does_not_refuse_a_plan(stage: Stage) -> None:
    """T4: `metactl resume` said that nothing is paused, and ended there. The pause stayed."""
    await stage.asks(_asks_for_a_plan(stage))


@told(seed=1)
async def test_t4_a_replaced_leader_does_not_swallow_a_release(stage: Stage) -> None:
    """T4: it said "released" and did nothing, so the regions waited for the end of the lease."""
    old, others, node = stage.leader, stage.followers, stage.an_owner()
    before = stage.state.nodes[node.name].incarnation
    stage.clocks_lie = True
    old.clock.set_rate(0.01)
    stage.cut(old, *others, *stage.datanodes, *stage.frontends)
    await stage.elected(but=[old])
    stage.kill(node, again=True)
    await stage.until(lambda: stage.state.nodes[node.name].incarnation > before, 10, "it registers again")
    stage.kill(node)
    sender = types_pb2.Sender(
        cluster_id=CLUSTER, node_id=node.name, incarnation=stage.state.nodes[node.name].incarnation
    )

    async def witness() -> None:
        calls = _client(stage, old, *others).calls
        request = nodes_pb2.ReleaseRequest(sender=sender, witness="a process beside it")
        await calls.call(lambda channel: nodes_pb2_grpc.NodesStub(channel).Release, request, 2_000)
        await calls.close()

    assert stage.leads(old)
    await stage.asks(witness())
    assert not stage.state.is_alive(node.name, sender.incarnation)

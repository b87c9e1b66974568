"""A leader that has not heard of its end is asked about tables and databases that its successor has changed."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from groundwork.client.routes import RouteClient
from groundwork.core.errors import Unknown
from tests.sim.changing import COLUMNS
from tests.sim.clock import SimClock
from tests.sim.hosts import CLUSTER, Host
from tests.sim.traps.stage import Stage
from tests.sim.traps.told import told

DEADLINE_MS = 300


def _client(stage: Stage, *replicas: Host) -> RouteClient:
    return RouteClient([f"{replica.name}:4001" for replica in replicas], CLUSTER, None, SimClock(loop=stage.loop))


async def _asks_the_old_leader(stage: Stage) -> None:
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
    await stage.asks(_asks_the_old_leader(stage))

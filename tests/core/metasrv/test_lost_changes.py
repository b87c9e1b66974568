"""A generation that began from an older state: it makes lost changes of tables again, and trusts no old position."""

import random

import pytest

from groundwork.core.ids import region_id
from groundwork.core.orders import OrderKind
from groundwork.core.table import Column, ColumnRole, Table
from metasrv.core import commands as c
from metasrv.core.lost_changes import for_databases, next_change
from metasrv.core.replicated.orders import order_for
from tests.core.metasrv.world import World

NAMES = ("a", "b", "c")


def _world() -> World:
    world = World()
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 1)
    return world


def _change(chance: random.Random, number: int) -> c.Command:
    """Names come again, so that many columns are called otherwise in files. Some of these are refused."""
    name = chance.choice(NAMES)
    fields = tuple(Column(n, "int32", ColumnRole.FIELD, default="1") for n in chance.sample(NAMES, 2))
    return chance.choice(
        [
            c.WidenTable(name="cpu", columns=fields),
            c.WidenTable(name="cpu", columns=(Column(f"tag{number}", "string", ColumnRole.TAG),)),
            c.DropColumns(name="cpu", columns=(name,)),
            c.ChangeType(name="cpu", column=name, to="int64"),
            c.RenameColumn(name="cpu", column=name, to=f"renamed{number}"),
            c.RenameColumn(name="cpu", column=name, to=chance.choice(NAMES)),
            c.SetOptions(name="cpu", ttl_ms=chance.choice([None, 0, 1_000])),
            c.SetDatabaseOptions(name="public", ttl_ms=1_000 * number),
        ]
    )


def _for_datanodes(table: Table) -> tuple[object, ...]:
    return table.as_stored().schema, table.ttl_ms


@pytest.mark.parametrize("seed", range(40))
def test_each_version_means_the_same_columns_again(seed: int) -> None:
    """Whatever was lost. A column has the name that it was made with, too, where no new name was lost."""
    chance, before, after = random.Random(seed), _world(), _world()
    changes, known = [_change(chance, number) for number in range(16)], chance.randrange(12)
    for number, change in enumerate(changes):
        for world in (before, after) if number < known else (before,):
            world.propose(change)
    was, state = before.machine.state.tables[1], after.machine.state
    for _ in range(was.schema.version - state.tables[1].schema.version):
        assert not after.propose(next_change(state, state.tables[1], was.as_stored())).refused
    assert _for_datanodes(state.tables[1]) == _for_datanodes(was)
    if not any(isinstance(change, c.RenameColumn) for change in changes[known:]):
        assert state.tables[1].schema == was.schema


@pytest.mark.parametrize("first_name", ["a", "b"])
def test_a_column_that_took_a_freed_name_has_it_again(first_name: str) -> None:
    """Its writers go on using that name. The new name of the other column is lost."""
    before, after = _world(), _world()
    for world in (before, after):
        world.propose(c.WidenTable(name="cpu", columns=(Column(first_name, "int32", ColumnRole.FIELD),)))
        world.propose(c.RenameColumn(name="cpu", column=first_name, to="a"))
    before.propose(c.RenameColumn(name="cpu", column="a", to="old"))
    before.propose(c.WidenTable(name="cpu", columns=(Column("a", "string", ColumnRole.FIELD),)))
    was, state = before.machine.state.tables[1], after.machine.state
    for _ in range(2):
        assert not after.propose(next_change(state, state.tables[1], was.as_stored())).refused
    assert _for_datanodes(state.tables[1]) == _for_datanodes(was)
    assert [(one.name, one.type) for one in state.tables[1].schema.columns[-2:]] == [
        ("a_renamed_4", "int32"),
        ("a", "string"),
    ]


@pytest.mark.parametrize(
    ("former_ms", "lost", "then_ms"),
    [
        (5_000, c.SetDatabaseOptions(name="public", ttl_ms=9_000), 9_000),
        (5_000, c.SetDatabaseOptions(name="public", ttl_ms=0), 0),
        (5_000, c.SetDatabaseOptions(name="public", ttl_ms=1_000), 5_000),
        (0, c.SetDatabaseOptions(name="public", ttl_ms=1_000), 0),
        (5_000, c.SetOptions(name="cpu", ttl_ms=9_000), 5_000),
    ],
)
def test_a_database_gets_only_a_longer_time_to_live_back(former_ms: int, lost: c.Command, then_ms: int) -> None:
    """A table's own one says nothing of its database, and no manifest undoes what an operator sets afterwards."""
    before, after = _world(), _world()
    for world in (before, after):
        world.propose(c.SetDatabaseOptions(name="public", ttl_ms=former_ms))
    before.propose(lost)
    stored, state = before.machine.state.tables[1].as_stored(), after.machine.state
    after.propose(next_change(state, state.tables[1], stored))
    for change in for_databases(state, [stored]):
        assert not after.propose(change).refused
    assert (state.databases["public"].ttl_ms, state.tables[1].ttl_ms) == (then_ms, stored.ttl_ms)
    after.propose(c.SetDatabaseOptions(name="public", ttl_ms=500))
    assert for_databases(state, [stored]) == []


def test_a_seal_says_where_a_stay_of_an_older_generation_ends() -> None:
    """The position of a hand-over may lie behind all that the last site's store has of that lane."""
    world = _world()
    target = world.add("dn-2", "site-2/zone-a")
    world.run(600)
    state, region = world.machine.state, region_id(1, 0)
    source = state.regions[region].lane
    command = world.plan(c.MigrateRequest((region,), "dn-2")).command
    assert command is not None
    world.propose(command)
    world.run(600)
    assert [end.lane for end in order_for(state, "dn-2", region).ends] == [source]
    world.propose(c.Bootstrap(cluster_id="c1", generation=2))
    target.register()
    world.run(600)
    order = order_for(state, "dn-2", region)
    assert (order.kind, order.ends, source in order.over) == (OrderKind.OPEN, (), True)

"""A table of a backup gets an id that nobody had, and its new rows are newer than the old ones."""

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput, Refused, Unknown
from groundwork.core.ids import region_id
from groundwork.core.routes import Phase
from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv.core import commands as c
from metasrv.core.commands.restore_table import RestoreTableRequest
from tests.core.metasrv.world import lane_of, three_nodes

OLD = 7 << 40  # a token of another cluster, far ahead of this one
COLUMNS = (Column("ts", "timestamp_ms", ColumnRole.TIME, number=1),)
TABLE = Table(9, "old", Schema(4, COLUMNS, past=(Column("gone", "int64", ColumnRole.FIELD, until_version=4),)))


def test_it_is_as_it_was_and_its_epoch_is_above_its_rows() -> None:
    """Its columns keep their past; tokens go forward only, also where the backup is behind."""
    world = three_nodes()
    state, lanes = world.machine.state, (lane_of(world, "dn-1"),)
    table_id = world.propose(c.ReserveTable(newest_token=OLD)).value
    table = replace(TABLE, table_id=table_id)
    assert not world.propose(c.RestoreTable(table=table, lanes=lanes, placement=(0,))).refused
    world.run(500)
    assert state.tables[table_id].schema == TABLE.schema
    region = state.regions[region_id(table_id, 0)]
    assert region.phase is Phase.SERVING
    assert region.epoch > OLD
    before = state.next_token
    assert world.propose(c.ReserveTable(newest_token=5)).value == table_id + 1
    assert state.next_token >= before


@pytest.mark.parametrize(("own", "ttl_ms"), [(False, 0), (True, 30_000)])
def test_it_follows_a_database_that_was_changed_while_it_came_back(own: bool, ttl_ms: int) -> None:
    """Its rows were deleted by the time to live that the database had when the restore began."""
    world = three_nodes()
    world.propose(c.Activate(to=c.FEATURE_LEVEL))
    table = replace(TABLE, table_id=world.propose(c.ReserveTable(newest_token=OLD)).value, ttl_ms=30_000, own_ttl=own)
    assert not world.propose(c.RestoreTable(table=table, lanes=(lane_of(world, "dn-1"),), placement=(0,))).refused
    assert world.machine.state.tables[table.table_id].ttl_ms == ttl_ms


def test_an_id_that_was_not_set_aside_is_refused() -> None:
    """Else it would be given to another table later."""
    world = three_nodes()
    lanes, state = (lane_of(world, "dn-1"),), world.machine.state
    for table_id in (0, state.next_table_id, next(iter(state.tables))):
        table = replace(TABLE, table_id=table_id)
        refused = world.propose(c.RestoreTable(table=table, lanes=lanes, placement=(0,))).refused
        assert "was not set aside" in refused


@pytest.mark.parametrize("wrong", [{"ttl_ms": -1}, {"priority": 1 << 40}, {"schema": Schema(-4, COLUMNS)}])
def test_a_table_that_no_message_can_carry_is_refused(wrong: dict[str, object]) -> None:
    """It broke the streams of orders."""
    world = three_nodes()
    assert world.plan(RestoreTableRequest(TABLE)).command is not None
    with pytest.raises(BadInput, match="no datanode could be told"):
        world.plan(RestoreTableRequest(replace(TABLE, **wrong)))


def test_a_name_that_is_still_being_dropped_is_refused_with_what_to_do() -> None:
    """No listing shows that table any more, and its drop waits for as long as its owner is away."""
    world = three_nodes()
    world.propose(c.DropTable(name="cpu"))
    with pytest.raises(Refused, match=r"still being dropped.*type the same again"):
        world.plan(RestoreTableRequest(replace(TABLE, name="cpu")))


def test_t23_it_waits_for_datanodes_that_are_not_heard_for_a_moment() -> None:
    """T23: the whole restore ended, and told to start a datanode and to create the table."""
    world = three_nodes()
    for agent in world.agents.values():
        agent.running = False
    world.run(world.machine.state.config.dubious_ms + 100)
    with pytest.raises(Unknown, match="not heard for a moment"):
        world.plan(RestoreTableRequest(TABLE))

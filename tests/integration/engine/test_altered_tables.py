"""What a datanode reads of rows that were written before their table was changed."""

from msgspec.structs import replace

from groundwork.core.orders import OrderKind
from groundwork.core.table import Column, ColumnRole, Schema
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metasrv.core import commands as c
from metasrv.core.machine import Machine
from tests.integration.engine.cluster import QUIET, V2, Node, R, order
from tests.sim.objects import Bucket

COLUMNS = (
    Column("host", "string", ColumnRole.TAG),
    Column("ts", "timestamp_ns", ColumnRole.TIME),
    Column("value", "int32", ColumnRole.FIELD),
    Column("note", "string", ColumnRole.FIELD),
)


class Catalog:
    """The table as metasrv changes it, and as it tells datanodes."""

    def __init__(self) -> None:
        self.machine, self.revision = Machine(), 0
        self.do(c.Bootstrap(cluster_id="c1", generation=1))
        node = c.Register(node_id="a", folder_id="a", locality="s/z", address="a:1", lanes=1, capacity_regions=9)
        lane = replace(Node(Bucket(), "a", self.do(node), QUIET).lane)
        self.do(c.CreateTable(name="t", columns=COLUMNS, lanes=(lane,), placement=(0,)))

    def do(self, command: c.Command) -> int:
        """Commit a change."""
        self.revision += 1
        outcome = self.machine.apply(self.revision, c.encode(command))
        assert not outcome.refused
        return outcome.value

    @property
    def schema(self) -> Schema:
        """As the datanode is told."""
        table = self.machine.state.table_named("t")
        assert table is not None
        return table.as_stored().schema


async def test_a_column_that_is_made_anew_shows_no_old_values(bucket: Bucket) -> None:
    """Neither from memory nor from files, whenever the writes came that still had it; and a wider type reads all."""
    catalog = Catalog()
    a = await Node(bucket, "a", 1, QUIET).start()
    first = catalog.schema
    await a.open(5, schema=first)
    await a.put(5, [("h", 1, 7, "old")], schema=first)
    assert (await a.engine.flush([R]))[0].outcome == pb.DONE
    await a.put(5, [("h", 2, 8, "old")], schema=first)
    catalog.do(c.DropColumns(name="t", columns=("note",)))
    catalog.do(c.ChangeType(name="t", column="value", to="int64"))
    catalog.do(c.WidenTable(name="t", columns=(Column("note", "string", ColumnRole.FIELD),)))
    catalog.do(c.RenameColumn(name="t", column="host", to="machine"))
    last = catalog.schema
    a.tell(schema=last)
    await a.put(5, [("h", 3, 9, "late")], schema=first)  # of a frontend that has not heard of it
    await a.put(5, [("h", 4, 1 << 40, "new")], schema=last)
    wanted = [("h", 1, 7, None), ("h", 2, 8, None), ("h", 3, 9, None), ("h", 4, 1 << 40, "new")]
    assert await a.rows(5) == wanted
    assert (await a.engine.flush([R]))[0].outcome == pb.DONE
    assert await a.rows(5) == wanted
    refused = await a.scan(5, columns=["note"], schema_version=1)
    assert isinstance(refused, pb.RegionOutcome) and "dropped since" in refused.message
    await a.kill()


async def test_entries_of_before_a_change_are_replayed(bucket: Bucket) -> None:
    """The log has batches of every version: the next owner reads them as the table is now."""
    catalog = Catalog()
    a, first = await Node(bucket, "a", 1, QUIET).start(), catalog.schema
    await a.open(5, schema=first)
    await a.put(5, [("h", 1, 7, "old")], schema=first)
    catalog.do(c.DropColumns(name="t", columns=("note",)))
    catalog.do(c.ChangeType(name="t", column="value", to="float64"))
    await a.kill()
    b = await Node(bucket, "b", 2, QUIET).start()
    b.tell(order(OrderKind.OPEN, 6, over=[a.lane]), schema=catalog.schema)
    await b.until(lambda: b.state() == "serving")
    assert await b.rows(6) == [("h", 1, 7.0)]
    await b.kill()


async def test_a_deletion_that_does_not_know_a_tag_deletes_no_other_row(bucket: Bucket) -> None:
    """Who found the row with the new tag, and names it without, would delete the one that has no such tag."""
    a = await Node(bucket, "a", 1, QUIET).start()
    await a.open(5, schema=V2)
    rows = [("h", 1, 1.0, None, None), ("h", 1, 2.0, None, "r")]
    await a.put(5, rows, schema=V2)
    assert (await a.write(5, [("h", 1, None)], deletes=True)).outcome == pb.BAD_REQUEST
    assert await a.rows(5) == rows
    await a.kill()


async def test_a_new_incarnation_forgets_a_version_that_metasrv_has_lost(bucket: Bucket) -> None:
    """No row was written under it, so no manifest has it. A new generation gives that version to another change."""
    catalog = Catalog()
    first = catalog.schema
    catalog.do(c.DropColumns(name="t", columns=("note",)))
    a = await Node(bucket, "a", 1, QUIET).start()
    a.tell(schema=catalog.schema)
    await a.engine.abandon()
    a.token = 2
    await a.start()
    await a.open(5, schema=first)
    await a.put(5, [("h", 1, 7, "kept")], schema=first)
    assert await a.rows(5) == [("h", 1, 7, "kept")]

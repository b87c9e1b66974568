"""What an operator looks at fits a terminal of 80 columns: one line each, and no word is folded."""

import msgspec
import pytest
from rich.console import Console, Group

from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.core.wire import table_to_wire
from groundwork.protos.metasrv.v1 import admin_pb2, catalog_pb2, types_pb2
from groundwork.protos.metasrv.v1.routes_pb2 import RoutesReply
from groundwork.protos.sitestore.v1 import sitestore_pb2
from metactl import backup_views, render, views
from metactl.commands import cost
from metactl.commands.operate import _show_plan
from metasrv_backup.core.documents import Record
from metasrv_backup.core.returning import Return

TOKEN, NOW_MS = 1 << 40 | 7, 1_797_000_000_000
STATUS = admin_pb2.StatusReply(
    revision=1_234_567,
    leader_id="metasrv-1",
    replicas=[admin_pb2.Replica(node_id=f"metasrv-{n}", locality=f"site-{n}/zone-a", address=f"s{n}.example.net:4001",
                                leader=n == 1, reachable=True, answer_ms=123, applied_revision=123_456,
                                feature_level=1, waits_for="it copies" * (n == 3))
              for n in (1, 2, 3)],
    nodes=[admin_pb2.Node(node_id=f"dn-{n}", locality=f"site-{n}/zone-a", address=f"s{n}.example.net:4002",
                          status="suspect", silent_ms=3_100, regions=234, capacity_regions=10_000,
                          unflushed_bytes=123 << 20, incarnation=TOKEN) for n in (1, 2)],
    backups=[admin_pb2.Backup(kind="backup", number=123, ended_wall_ms=NOW_MS, took_ms=12_300)],
    pauses=[admin_pb2.Pause(scope="site/site-1", reason="new switch", who="on-call", expires_wall_ms=NOW_MS)],
)  # fmt: skip
ROUTES = RoutesReply(routes=[
    types_pb2.Route(region_id=1 << 32, node_id="dn-1", locality="site-1/zone-a", address="s1.example.net:4002",
                    phase=types_pb2.SERVING, epoch=TOKEN)
])  # fmt: skip
MOVES = admin_pb2.ProceduresReply(procedures=[
    admin_pb2.Procedure(procedure_id=TOKEN, kind="migration", state="preparing", region_id=(1 << 32) + n,
                        from_node="dn-1", to_node="dn-2", why="drain of dn-1, 12 regions to go", started_wall_ms=NOW_MS)
    for n in range(256)
])  # fmt: skip
STORES = {
    f"s{n}.example.net:4003": sitestore_pb2.StatusReply(node_id=f"store-{n}", leader_id="store-1", objects=21_400,
                                                        bytes=38 << 20, free_bytes=41 << 30)
    for n in (1, 2, 3)
}  # fmt: skip
COLUMNS = (Column("instance", "string", ColumnRole.TAG), Column("ts", "timestamp_ns", ColumnRole.TIME))
TABLE = Table(1_234, "http_request_duration_seconds_bucket", Schema(12, COLUMNS), partitions=128, database="metrics")
BACKUP = Record(number=123_456, cluster_id="c", contents="c", began_ms=NOW_MS, ended_ms=NOW_MS + 234_500, tables=120,
                regions=1_000, rows=4_320_000_000, files=9_000, bytes=379 << 30, copied_files=90,
                copied_bytes=1_023 << 20, incomplete=12)  # fmt: skip
COSTS = cost.costs({"put": 12_345_678, "get": 123_456_789, "list": 1_234, "delete": 1_234_567}, cost.PRICES)


@pytest.mark.parametrize(
    "shown",
    [*views.status(STATUS, NOW_MS / 1000)[-4:], views.nodes(STATUS), views.routes(ROUTES), views.procedures(MOVES),
     views.of_stores(STORES), views.tables(catalog_pb2.ListTablesReply(tables=[table_to_wire(TABLE)])),
     backup_views.listing([BACKUP]), backup_views.tables_in([Return(TABLE, ())]), cost.shown(COSTS, 9)],
    ids=["replicas", "datanodes", "backups", "pauses", "nodes", "routes", "procedures", "stores", "tables",
         "backup list", "backup show", "cost"],
)  # fmt: skip
def test_a_table_fits(shown: Group) -> None:
    """As wide as it is with all the room there is: nothing had to give way."""
    table = shown.renderables[-1]
    narrow, wide = (Console(width=width) for width in (80, 400))
    with narrow.capture() as here, wide.capture() as there:
        narrow.print(table)
        wide.print(table)
    lines = [[line.rstrip() for line in found.get().splitlines()] for found in (here, there)]
    assert lines[0] == lines[1]
    assert len(lines[0]) > 1


def test_regions_that_move_together_are_one_procedure() -> None:
    """Those that are stopped already are told apart. A drain filled ten screens."""
    reply, console = admin_pb2.ProceduresReply(procedures=MOVES.procedures), Console(width=80)
    reply.procedures[0].state = "stopping"
    with console.capture() as shown:
        console.print(views.procedures(reply))
    stopping, preparing = (line for line in shown.get().splitlines() if "migration" in line)
    assert "migration 1.0 dn-1 -> dn-2" in stopping and "migration 255 regions dn-1 -> dn-2" in preparing


def test_status_begins_with_regions_whose_owner_is_silent_under_a_pause() -> None:
    """Nobody suspects it there, so the tables call it up, and its regions serving."""
    dead = admin_pb2.Node(node_id="dn-1", status="up", silent_ms=60_000, regions=3)
    reply = admin_pb2.StatusReply(revision=9, leader_id="metasrv-1", lease_ms=3_000, nodes=[dead])
    assert (
        views.status(reply, 0)[0] == "dn-1 has been silent for 60.0 s: 3 regions may take no writes: `metactl doctor`"
    )
    reply.nodes[0].regions = 0
    assert isinstance(views.status(reply, 0)[0], Group)


@pytest.mark.parametrize(
    ("up_s", "said"), [(60, "metasrv-3 runs, but metasrv-1 does not reach it"), (1, "not every replica")]
)
def test_status_tells_a_cut_link_from_a_replica_that_is_away(up_s: int, said: str) -> None:
    """One that has just started may not have been dialled again yet."""
    cut = admin_pb2.Replica(node_id="metasrv-3", cut_from="metasrv-1", up_s=up_s)
    first, table = views.status(admin_pb2.StatusReply(leader_id="metasrv-1", replicas=[cut]), 0)
    assert str(first).startswith(said) and isinstance(table, Group)


def test_many_columns_wrap_between_words() -> None:
    """The name of their table stays whole, and so does each of theirs."""
    fields = [Column(f"usage_guest_nice_{n}", "float64", ColumnRole.FIELD) for n in range(20)]
    table = msgspec.structs.replace(TABLE, schema=Schema(12, (*COLUMNS, *fields)))
    console = Console(width=80)
    with console.capture() as shown:
        console.print(views.tables(catalog_pb2.ListTablesReply(tables=[table_to_wire(table)])))
    assert {f"metrics/{table.name}", *(field.name for field in fields)} <= set(shown.get().replace(",", " ").split())


def test_a_plan_fits(capsys: pytest.CaptureFixture[str]) -> None:
    """Also in a pipe, which has more room, a step takes one line of at most 80 columns."""
    step = admin_pb2.PlanStep(region_id=1_234 << 32 | 127, from_node="dn-site1-12", to_node="dn-site2-12",
                              why="asked for by on-call@ops.example.net")  # fmt: skip
    _show_plan("table", admin_pb2.PlanReply(summary="1 region to move", steps=[step]))
    _, head, line = capsys.readouterr().out.splitlines()
    assert max(len(head), len(line)) <= 80 and step.why in line


def test_an_incomplete_backup_is_listed_as_such() -> None:
    """A whole one has no word of it."""
    console = Console(width=80)
    with console.capture() as shown:
        console.print(backup_views.listing([msgspec.structs.replace(BACKUP, incomplete=0), BACKUP]))
    assert [line.strip() for line in shown.get().splitlines()[3:]] == ["incomplete: 12 regions"]


def test_a_title_is_not_folded_to_the_width_of_its_table() -> None:
    """It was, so that a long one above narrow columns took many lines."""
    console, title = Console(width=80), "settings that an operator changed"
    with console.capture() as found:
        console.print(render.grid(title, ["a"], [["1"]]))
    assert found.get().splitlines()[0].rstrip() == title


def test_a_witness_is_not_shown_as_a_site_that_has_everything() -> None:
    """It has hardly any object. A store that is away has the name that the others know it by."""
    witness = sitestore_pb2.StatusReply(node_id="store-3", witness=True, away=[{"node_id": "store-1", "address": "s1"}])
    console = Console(width=200)
    with console.capture() as shown:
        console.print(views.of_stores({"s1": None, "s3": witness}))
    away, third = (line.split() for line in shown.get().splitlines()[-2:])
    assert away == ["store-1", "s1", "away"]
    assert "(witness)" in third and "nothing" not in third


def test_a_store_without_a_leader_is_not_shown_as_empty() -> None:
    """It has not applied its log yet, and may be the last copy."""
    waiting = sitestore_pb2.StatusReply(node_id="store-1", waits_for="it hears no leader")
    console = Console(width=200)
    with console.capture() as shown:
        console.print(views.of_stores({"s1": waiting}))
    assert shown.get().splitlines()[-1].split()[:6] == ["store-1", "s1", "waits", "?", "?", "?"]

"""Answers of metasrv as tables that fit 80 columns: on a laptop in the night there is no more."""

from collections import Counter
from datetime import UTC, datetime

from rich.console import Group

from groundwork.core.words import counted
from groundwork.protos.metasrv.v1 import admin_pb2, catalog_pb2, routes_pb2, types_pb2
from metactl import regions
from metactl.render import bytes_text, grid, show_region, styled
from metasrv.core.cures import NO_STATE
from metasrv.core.findings import CLUSTER_GIVEN_UP, of_losses
from metasrv.core.silence import of_silence
from metasrv.core.sites import cut_from
from metasrv.core.stores import Found, knows_its_objects, summary


def status(reply: admin_pb2.StatusReply, now_s: float) -> list[Group | str]:
    """The cluster at a glance, with where to go."""
    replicas = [
        (r.node_id, r.locality, r.address, "leader" if r.leader else "waits" if r.waits_for else "",
         f"{r.answer_ms} ms" if r.reachable else "cut off" if cut_from(r) else "no", r.applied_revision,
         r.feature_level or "")
        for r in reply.replicas
    ]  # fmt: skip
    phases = ", ".join(f"{count} {phase}" for phase, count in sorted(reply.regions_by_phase.items()))
    title = (
        f"cluster {reply.cluster_id}: {counted(reply.tables, 'table')}, {counted(reply.regions, 'region')}"
        f" ({phases or 'none'}), "
        f"lease {reply.lease_ms} ms, term {reply.term}, revision {reply.revision}, feature level {reply.feature_level}"
    )
    if not reply.revision:
        title = f"cluster {reply.cluster_id}: {NO_STATE}"
    datanodes = [
        (n.node_id, n.locality, n.address, styled(n.status), _silent(n), f"{n.regions}/{n.capacity_regions}")
        for n in _sorted(reply)
    ]
    found: list[Group | str] = []
    if reply.closed:
        found.append(f"{CLUSTER_GIVEN_UP}: `metactl doctor`")
    elif not reply.leader_id:
        found.append("no replica of metasrv leads: `metactl doctor`")
    elif not all(r.reachable or cut_from(r) for r in reply.replicas):
        found.append("not every replica of metasrv answers: `metactl doctor`")
    for one in filter(cut_from, reply.replicas):
        found.append(f"{one.node_id} runs, but {one.cut_from} does not reach it: `metactl doctor`")
    found += [f"{one.what}: `metactl doctor`" for one in (*of_silence(reply), *of_losses(reply)) if one.level == "down"]
    columns = ["replica", "locality", "address", "role", "answers", "revision", "level"]
    found.append(grid(title, columns, replicas, ["revision"]))
    if reply.revision:
        columns = ["datanode", "locality", "address", "status", "silent", "regions"]
        found.append(grid("datanodes", columns, datanodes, ["silent", "regions"]))
    if reply.backups:
        ago = [
            (b.kind, b.number, b.incomplete, when(b.ended_wall_ms)[:19], f"{b.took_ms / 1000:,.1f} s",
             age(now_s - b.ended_wall_ms / 1000)) for b in reply.backups
        ]  # fmt: skip
        columns = ["last", "backup", "incomplete", "ended", "took", "age"]
        found.append(grid("backups", columns, ago, ["backup", "incomplete", "took", "age"]))
    if reply.pauses:
        pauses = [(p.scope, p.reason, p.who, when(p.expires_wall_ms)[:19]) for p in reply.pauses]
        found.append(grid("pauses", ["scope", "reason", "who", "until"], pauses))
    if reply.settings:
        changed = [(name, f"{value:.10g}") for name, value in sorted(reply.settings.items())]
        found.append(grid("settings that an operator changed", ["setting", "value"], changed))
    return found


def nodes(reply: admin_pb2.StatusReply) -> Group:
    """What the datanodes have."""
    rows = [
        (n.node_id, n.locality, styled(n.status), _silent(n), f"{n.regions}/{n.capacity_regions}",
         bytes_text(n.unflushed_bytes), f"{n.incarnation:#x}") for n in _sorted(reply)
    ]  # fmt: skip
    columns = ["datanode", "locality", "status", "silent", "regions", "unflushed", "incarnation"]
    return grid("datanodes", columns, rows, ["silent", "regions", "unflushed"])


def _sorted(reply: admin_pb2.StatusReply) -> list[admin_pb2.Node]:
    return sorted(reply.nodes, key=lambda n: (n.locality, n.node_id))


def _silent(node: admin_pb2.Node) -> str:
    return f"{node.silent_ms / 1000:,.1f} s"


def tables(reply: catalog_pb2.ListTablesReply) -> Group:
    """Each name has a line to itself. Its columns are below it, and take as many lines as they need."""
    rows = [(t.table_id, t.partitions, t.schema_version, _described(t)) for t in reply.tables]
    return grid("tables", ["id", "regions", "version", "table"], rows, ["id", "regions", "version"])


def _described(table: types_pb2.Table) -> str:
    columns = ", ".join(f"{c.name} {c.type} {types_pb2.ColumnRole.Name(c.role).lower()}" for c in table.columns)
    return f"{regions.title(table)}\nhash of: {', '.join(table.partition_columns) or 'all tags'}\ncolumns: {columns}"


def routes(reply: routes_pb2.RoutesReply) -> Group:
    """Where regions are."""
    words = dict.fromkeys(reply.arriving, "ARRIVING") | dict.fromkeys(reply.read_only, "READ-ONLY")
    rows = [
        (show_region(r.region_id), r.node_id, r.locality, r.address,
         styled(words.get(r.region_id) or types_pb2.Phase.Name(r.phase)), f"{r.epoch:#x}")
        for r in reply.routes
    ]  # fmt: skip
    spread = Counter(route.node_id or "no owner" for route in reply.routes)
    told = ", ".join(f"{count} at {node}" for node, count in sorted(spread.items()))
    title = f"{counted(len(rows), 'region')} at revision {reply.revision}: {told}"
    return grid(title, ["region", "datanode", "locality", "address", "phase", "epoch"], rows)


def procedures(reply: admin_pb2.ProceduresReply) -> Group:
    """Two lines for each: which regions of whom, and why. Regions that move together share them."""
    alike: dict[tuple[int | str, ...], list[admin_pb2.Procedure]] = {}
    for at, p in enumerate(reply.procedures):
        moves = p.kind == "migration" and not p.ended_wall_ms
        alike.setdefault((p.procedure_id, p.state, p.from_node, p.to_node) if moves else (at,), []).append(p)
    rows = [
        (f"{p.procedure_id:#x}", _what(p, 1 + len(others)), styled(p.state), when(p.started_wall_ms)[5:19])
        for p, *others in alike.values()
    ]
    return grid("procedures", ["id", "what", "state", "began"], rows)


def _what(p: admin_pb2.Procedure, regions: int) -> str:
    region = counted(regions, "region") if regions > 1 else show_region(p.region_id) if p.region_id else ""
    way = f"{p.from_node} -> {p.to_node}" if p.to_node else p.from_node
    ended = f"ended {when(p.ended_wall_ms)[5:19]}" if p.ended_wall_ms else ""
    return f"{' '.join(filter(None, (p.kind, region, way, ended)))}\n{p.why}".rstrip()


def of_stores(found: Found, cluster: admin_pb2.StatusReply | None = None) -> Group:
    """What each store of the sites has, by its address."""
    names = {site.address: site.node_id for r in found.values() if r is not None for site in r.away}
    rows = [
        (r.node_id, address, "leader" if r.leader_id == r.node_id else "", r.objects, bytes_text(r.bytes),
         "(witness)" if r.witness else f"{r.lacking} ({bytes_text(r.lacking_bytes)})" if r.lacking else "nothing",
         bytes_text(max(0, r.free_bytes - r.reserve_bytes)))
        if r is not None and knows_its_objects(r)
        else (r.node_id, address, "waits", "?", "?", "?", bytes_text(max(0, r.free_bytes - r.reserve_bytes)))
        if r is not None else (names.get(address, "?"), address, "away", "", "", "", "") for address, r in found.items()
    ]  # fmt: skip
    columns = ["store", "address", "role", "objects", "size", "lacks", "room"]
    reserves = {reply.reserve_bytes for reply in found.values() if reply is not None}
    kept = f"{'up to ' if len(reserves) > 1 else ''}{bytes_text(max(reserves, default=0))}"
    room = f"room is for new objects; beside it each store keeps {kept} free, to be able to delete"
    return grid(f"{summary(found, cluster)}\n{room}", columns, rows, ["objects", "size", "room"])


def age(seconds: float) -> str:
    """How long ago something was."""
    return f"{seconds:,.0f} s" if seconds < 600 else f"{seconds / 3600:,.1f} h"


def when(wall_ms: int) -> str:
    """A moment, in UTC."""
    return datetime.fromtimestamp(wall_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S.%f")[:-3] if wall_ms else ""

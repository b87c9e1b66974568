"""What the dashboard shows: one document for all who look, whose size does not grow with the cluster.

Where something is left out, the worst comes first, and the document says how much there is.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from heapq import nsmallest
from itertools import groupby, islice, takewhile
from types import MappingProxyType

from msgspec import Struct

from groundwork.core.ids import region_text, table_of
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.protos.sitestore.v1 import sitestore_pb2
from metasrv.core import procedures
from metasrv.core.cures import Finding
from metasrv.core.findings import findings, well
from metasrv.core.replicated.audit import AuditEvent, regions_said
from metasrv.core.replicated.state import ClusterState
from metasrv.core.silence import silent_nodes
from metasrv.core.sites import AWAY, cut_from, lost_sites, site_of
from metasrv.core.spread import Spread, TableSpread
from metasrv.core.stores import FOR_OPERATORS, at_risk, told
from metasrv.core.verdicts import BACK, is_about

SITES_MAX, NODES_MAX, FINDINGS_MAX, WORK_MAX, EVENTS_MAX = 20, 60, 12, 20, 50
FAILOVERS_MAX = 4
SENTENCE_CHARS_MAX = 600  # of an event, which may name a thousand columns
FAILOVERS_MS = 15 * 60_000  # for how long one is shown among what happens now; and until who was lost is back
DECISIVE = frozenset({"not_failed_over", "failover", "release", "suspect"})
OF_FAILOVERS = DECISIVE | BACK | {"serving"}
STORES_NOT_SEEN = "nothing to mend here, but the stores do not tell this page how they are"


class SeenNode(Struct, frozen=True):
    """A datanode. `late`: its heartbeats are missing, and its lease runs out. `why`: the last decision about it."""

    node_id: str
    address: str
    status: str
    silent_ms: int
    late: bool
    regions: int
    capacity_regions: int
    lanes: int  # that are open
    unflushed_bytes: int
    why: str
    why_wall_ms: int


class SeenSite(Struct, frozen=True):
    """The datanodes of a site: how many there are, and the worst of them."""

    name: str
    lost: bool
    datanodes: int
    away: int
    regions: int
    nodes: Sequence[SeenNode]


class SeenReplica(Struct, frozen=True):
    """A replica of metasrv. Where one that does not answer is, only itself could say."""

    node_id: str
    address: str
    site: str
    leads: bool
    answers: bool
    cut_from: str  # the replica that it does not answer, where it answers a third one


class SeenTable(Struct, frozen=True):
    """A table: its regions by site, and the one to look at first, as 1.0."""

    name: str
    regions: int
    opening: int
    arriving: int
    lost: int
    sites: Mapping[str, int]
    first: str


class SeenStore(Struct, frozen=True):
    """The object store of a site. Where it does not answer, only its address is known."""

    node_id: str
    address: str
    answers: bool
    leads: bool
    objects: int
    bytes: int
    lacking: int
    room_bytes: int  # for new objects
    witness: bool = False  # then it has the names of its objects, and hardly any bodies


class SeenBackup(Struct, frozen=True):
    """The last backup, or the last proof of one."""

    kind: str
    number: int
    ended_wall_ms: int
    took_ms: int
    incomplete: int  # what it lacks, or what the proof found wrong


class Work(Struct, frozen=True):
    """What is under way: migrations of one kind put together, a drain, a drop, a failover that waits."""

    procedure_id: int
    kind: str
    state: str
    from_node: str
    to_node: str
    why: str
    started_wall_ms: int


class Failover(Struct, frozen=True):
    """A failover of late. Its phases: last heard, suspected, given to others, served by them; 0 where unknown."""

    sentence: str
    heard_wall_ms: int
    suspected_wall_ms: int
    decided_wall_ms: int
    served_wall_ms: int
    regions: int
    serving: int


class Told(Struct, frozen=True):
    """An event of the audit trail; `more` of its kind came right before it."""

    revision: int
    wall_ms: int
    kind: str
    sentence: str
    more: int


class Overview(Struct, frozen=True):
    """All that the dashboard shows. `as_leader`: the leader sees it so; else one replica, which knows of no lease."""

    cluster_id: str
    revision: int
    wall_ms: int
    replica_id: str
    leader_id: str
    as_leader: bool
    lease_ms: int
    well: str
    findings_all: int
    findings: Sequence[Finding]
    replicas: Sequence[SeenReplica]
    sites: Sequence[SeenSite]
    stores_told: str
    stores_hidden: bool  # they are those of a standalone, and do not answer `metactl stores`
    stores: Sequence[SeenStore]
    backups: Sequence[SeenBackup]
    phases: Mapping[str, int]
    silent_regions: int  # on datanodes that are silent: their phases are those of before
    tables_all: int
    tables: Sequence[SeenTable]
    work: Sequence[Work]
    failovers: Sequence[Failover]
    pauses: Sequence[str]
    events: Sequence[Told]


def overview(
    status: admin_pb2.StatusReply, state: ClusterState, spread: Spread, replica_id: str,
    as_leader: bool, wall_ms: int, stores: Mapping[str, sitestore_pb2.StatusReply | None] = MappingProxyType({}),
    certificates: Mapping[str, float | str] = MappingProxyType({}),
) -> Overview:  # fmt: skip
    """`status` as the leader sees it, where it can be reached; all else is in any replica's `state`."""
    found = findings(status, at_risk(stores), certificates, wall_ms / 1000)
    decided = [event for event in reversed(state.audit) if event.kind in OF_FAILOVERS]
    away = {node.node_id for node in status.nodes if node.status in AWAY}
    arriving = state.arriving(wall_ms)
    return Overview(
        cluster_id=status.cluster_id,
        revision=state.revision,
        wall_ms=wall_ms,
        replica_id=replica_id,
        leader_id=status.leader_id,
        as_leader=as_leader,
        lease_ms=status.lease_ms,
        well="" if found else STORES_NOT_SEEN if status.stores and not stores else well(status),
        findings_all=len(found),
        findings=found[:FINDINGS_MAX],
        replicas=[
            SeenReplica(
                r.node_id, r.address, site_of(r.locality), r.node_id == status.leader_id, r.reachable, cut_from(r)
            )
            for r in status.replicas
        ],
        sites=_sites(status, state, decided),
        stores_told=told(stores, status) if stores else FOR_OPERATORS if status.stores else "",
        stores_hidden=bool(stores) and not status.stores,
        stores=[_store(address, reply) for address, reply in stores.items()],
        backups=[SeenBackup(b.kind, b.number, b.ended_wall_ms, b.took_ms, b.incomplete) for b in status.backups],
        phases=dict(status.regions_by_phase),
        silent_regions=sum(node.regions for node in silent_nodes(status)),
        tables_all=len(spread.tables),
        tables=[_table(table, arriving[table_of(table.first)]) for table in spread.worst],
        work=_work(state),
        failovers=_failovers(decided, away, wall_ms),
        pauses=[pause.scope for pause in status.pauses],
        events=list(islice(_told(reversed(state.audit)), EVENTS_MAX)),
    )


def _sites(status: admin_pb2.StatusReply, state: ClusterState, decided: Sequence[AuditEvent]) -> list[SeenSite]:
    by_site: dict[str, list[admin_pb2.Node]] = {}
    for node in status.nodes:
        by_site.setdefault(site_of(node.locality), []).append(node)
    lost, late_ms = lost_sites(status), state.config.late_ms

    def badness(node: admin_pb2.Node) -> tuple[bool, bool, str]:
        return node.status == "up", node.silent_ms < late_ms, node.node_id

    sites = []
    shown = NODES_MAX // max(1, min(len(by_site), SITES_MAX))
    for name, nodes in nsmallest(SITES_MAX, by_site.items(), key=lambda site: (site[0] not in lost, site[0])):
        worst = sorted(nsmallest(shown, nodes, key=badness), key=lambda node: node.node_id)
        sites.append(
            SeenSite(
                name, name in lost, len(nodes), sum(n.status in AWAY for n in nodes), sum(n.regions for n in nodes),
                [_node(node, node.silent_ms if status.leader_id else 0, state, decided) for node in worst],
            )
        )  # fmt: skip
    return sorted(sites, key=lambda site: site.name)


def _node(node: admin_pb2.Node, silent_ms: int, state: ClusterState, decided: Iterable[AuditEvent]) -> SeenNode:
    late, status = silent_ms >= state.config.late_ms, node.status
    if silent_ms >= state.config.lease_ms_max and status not in AWAY:
        status = "silent"
    why, why_ms = node.why, 0
    if status == "silent" or status in AWAY:  # what was decided since it was last back says more than the status
        kinds = BACK | (DECISIVE if status in AWAY else {"not_failed_over"})  # a failover names its targets, too
        last = next((e for e in decided if e.kind in kinds and is_about(state, node.node_id, e)), None)
        if last is not None and last.kind not in BACK:
            why, why_ms = last.sentence, last.wall_ms
    return SeenNode(
        node.node_id, node.address, status, silent_ms, late, node.regions, node.capacity_regions,
        len(state.open_lanes(node.node_id)), node.unflushed_bytes, why, why_ms,
    )  # fmt: skip


def _table(one: TableSpread, arriving: int) -> SeenTable:
    opening = max(0, one.opening - arriving)  # it may have been counted before the last hand-over
    return SeenTable(one.title, one.regions, opening, arriving, one.lost, one.sites, region_text(one.first))


def _store(address: str, reply: sitestore_pb2.StatusReply | None) -> SeenStore:
    if reply is None:
        return SeenStore("", address, False, False, 0, 0, 0, 0)
    leads = reply.leader_id == reply.node_id
    room = max(0, reply.free_bytes - reply.reserve_bytes)
    return SeenStore(
        reply.node_id, address, True, leads, reply.objects, reply.bytes, reply.lacking, room, reply.witness
    )


def _work(state: ClusterState) -> list[Work]:
    """Regions that move together are one line."""
    moving: Counter[tuple[int, str, str, str, str]] = Counter()
    since: dict[int, int] = {}
    out = []
    for p in procedures.running(state):
        if p.kind == "migration":
            moving[p.procedure_id, p.state, p.from_node, p.to_node, p.why] += 1
            since[p.procedure_id] = p.started_wall_ms
        else:
            out.append(Work(p.procedure_id, p.kind, p.state, p.from_node, p.to_node, p.why, p.started_wall_ms))
    for (number, how, source, target, why), regions in moving.items():
        out.append(Work(number, "migration", f"{regions_said(regions)} {how}", source, target, why, since[number]))
    return nsmallest(WORK_MAX, out, key=lambda work: (work.kind == "migration", work.procedure_id))


def _told(events: Iterable[AuditEvent]) -> Iterator[Told]:
    """The last first. What follows from a decision, region after region, would hide it."""
    for kind, alike in groupby(events, key=lambda event: event.kind):
        if kind in ("serving", "handover"):
            first, *others = alike
            yield Told(first.revision, first.wall_ms, kind, first.sentence, len(others))
        else:
            yield from (Told(e.revision, e.wall_ms, e.kind, _short(e.sentence), 0) for e in alike)


def _short(sentence: str) -> str:
    return sentence if len(sentence) <= SENTENCE_CHARS_MAX else f"{sentence[:SENTENCE_CHARS_MAX]}..."


def _failovers(decided: Sequence[AuditEvent], away: Set[str], wall_ms: int) -> list[Failover]:
    """Those of late, and of datanodes that are still away, the last first: with what is known of their phases."""
    out: list[Failover] = []
    for at, event in enumerate(decided):
        long_ago = wall_ms - event.wall_ms > FAILOVERS_MS
        if event.kind != "failover" or (long_ago and away.isdisjoint(event.node_ids)):
            continue
        served = [e for e in decided[:at] if e.kind == "serving" and e.token == event.token]
        suspected = _suspicion(event, decided[at + 1 :])
        silent_ms = int(suspected.fields.get("silent_ms", "0")) if suspected else 0
        out.append(
            Failover(
                event.sentence, suspected.wall_ms - silent_ms if suspected else 0,
                suspected.wall_ms if suspected else 0, event.wall_ms, served[0].wall_ms if served else 0,
                int(event.fields.get("moved", "0")), sum(int(e.fields.get("count", "0")) for e in served),
            )
        )  # fmt: skip
        if len(out) == FAILOVERS_MAX:
            break
    return out


def _suspicion(failover: AuditEvent, before: Iterable[AuditEvent]) -> AuditEvent | None:
    """The suspicion that led to this failover, if any. `before` has the earlier events, the newest first.

    A suspicion is over when its datanode was cleared, or has both been failed over and started again.
    """
    since = {node_id: set[str]() for node_id in failover.node_ids}
    for event in takewhile(lambda event: failover.wall_ms - event.wall_ms < FAILOVERS_MS, before):
        for kinds in (since[node_id] for node_id in event.node_ids if node_id in since):
            if event.kind == "suspect" and not ("clear" in kinds or {"failover", "register"} <= kinds):
                return event
            kinds.add(event.kind)
    return None

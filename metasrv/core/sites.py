"""What the status of a cluster says of its sites: which are lost, and whether the others have room for one more."""

from collections.abc import Iterator

from groundwork.protos.metasrv.v1 import admin_pb2

GONE = frozenset({"lost", "released"})
AWAY = GONE | {"suspect"}
ABLE = frozenset({"up", "opening"})  # to take regions
STARTED_S = 20  # by then the others have looked twice for a replica that was away


def site_of(locality: str) -> str:
    """The site of a site/zone."""
    return locality.partition("/")[0]


def has_started(replica: admin_pb2.Replica) -> bool:
    """Whether it has run for so long that the others must have dialled it again."""
    return replica.up_s > STARTED_S


def cut_from(replica: admin_pb2.Replica) -> str:
    """Who does not reach this replica although it runs; else ""."""
    return replica.cut_from if has_started(replica) else ""


def lost_sites(status: admin_pb2.StatusReply) -> dict[str, list[str]]:
    """Sites of which nothing answers, with their datanodes. One datanode alone may be just that."""
    gone = {site_of(node.locality) for node in status.nodes if node.status in AWAY}
    sites: dict[str, list[admin_pb2.Node]] = {site: [] for site in gone}
    for node in status.nodes if gone else ():
        if (site := site_of(node.locality)) in gone:
            sites[site].append(node)
    heard = {site_of(r.locality) for r in status.replicas if r.reachable}
    away = {site_of(r.locality) for r in status.replicas if not r.reachable}  # "" for one that has never said where
    return {
        site: [node.node_id for node in nodes]
        for site, nodes in sites.items()
        if site not in heard and (len(nodes) > 1 or away & {site, ""}) and all(n.status in AWAY for n in nodes)
    }


def takers(status: admin_pb2.StatusReply) -> list[admin_pb2.Node]:
    """Datanodes that may be given regions. One that is off under a pause stays up: only a leader knows its silence."""
    return [n for n in status.nodes if n.status in ABLE and (n.silent_ms <= status.lease_ms or not status.leader_id)]


def regions_in(status: admin_pb2.StatusReply, site: str) -> int:
    """How many regions a site has, also on datanodes that take no more."""
    return sum(node.regions for node in status.nodes if node.status not in AWAY and site_of(node.locality) == site)


def without_room(status: admin_pb2.StatusReply, site: str) -> int:
    """How many regions of a site would fit nowhere, were it lost."""
    room = sum(max(0, n.capacity_regions - n.regions) for n in takers(status) if site_of(n.locality) != site)
    return max(0, regions_in(status, site) - room)


def without_heirs(status: admin_pb2.StatusReply) -> Iterator[tuple[str, str]]:
    """Why the regions of some site would not fit into the others, and what to do."""
    able = takers(status)
    sites = {site_of(node.locality) for node in able}
    cure = "bring one back or end its drain, or start a new one"
    if len(able) == 1 and len(status.replicas) > 1:
        yield f"{able[0].node_id} is the only datanode that can have regions", f"beside it, {cure}"
    elif len(sites) == 1 and len(status.replicas) > 1:
        what = f"only datanodes in {sites.pop()} can have regions: without that site nobody serves the data"
        yield what, f"in another site, {cure}"
    for site in sorted({site_of(node.locality) for node in status.nodes}) if len(sites) > 1 else ():
        if homeless := without_room(status, site):
            what = f"were {site} lost, {homeless:,} of its {regions_in(status, site):,} regions would fit nowhere"
            yield what, "start another datanode, or raise `capacity_regions`"


def replicas_needed(status: admin_pb2.StatusReply) -> int:
    """How many replicas of metasrv it takes to decide anything."""
    return 1 if status.in_etcd else len(status.replicas) // 2 + 1

"""What is wrong with a cluster or soon will be, the worst first, and what to do about each.

`metactl doctor` and the dashboard say it, in these same words.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from typing import get_args

from groundwork.core.clocks import CLOCK_OFF_MS
from groundwork.core.ids import region_text
from groundwork.core.words import counted
from groundwork.protos.metasrv.v1 import admin_pb2
from metasrv.core import chores
from metasrv.core.cures import Finding, Level, dev_start, for_a_leader, is_here, pasted
from metasrv.core.links import of_distances, of_leader_links, of_links
from metasrv.core.replicated.audit import listed, regions_said
from metasrv.core.silence import of_silence
from metasrv.core.sites import (
    AWAY,
    GONE,
    cut_from,
    lost_sites,
    replicas_needed,
    site_of,
    without_heirs,
)
from metasrv.core.stores import Risk

DRAIN_S = 15 * 60  # far more than moves take
FLUSH_MS = 120_000  # two attempts; the alert has the same
DISK_BYTES_MIN = 1 << 30
DIRECTORY_BYTES_MIN = 2 << 30  # the alert has the same

CLUSTER_GIVEN_UP = "this cluster was given up (`metactl meta export`): it takes no writes"


def findings(
    status: admin_pb2.StatusReply, stores: Risk | None, certificates: Mapping[str, float | str], now_s: float,
    store_releases: Mapping[str, str] | None = None,
) -> list[Finding]:  # fmt: skip
    """`stores`: what is wrong with them, if anything. Certificates: by whose it is, when it ends, or why it is refused.

    `status` has those of replicas and frontends.
    """
    if status.closed:  # its datanodes are not lost, and nothing of it is to be mended
        return [
            Finding(
                CLUSTER_GIVEN_UP,
                "start a standalone on its store, or whoever else is to go on; then end this one",
                "down",
            )
        ]
    are_down = stores is not None and stores.are_down
    of_certificates = list(chores.of_certificates({**chores.told_ends_s(status), **certificates}, now_s))
    found = [
        *_leader(status, are_down),
        *(_stores(status, stores) if are_down else []),  # before the datanodes and regions that wait for them
        *(one for one in of_certificates if one.level == "down"),  # before all that they keep from working
        *of_silence(status),
        *_regions(status),
        *of_losses(status),
        *_opening(status),
        *_sites(status).values(),
        *_replicas(status),
        *of_leader_links(status),
        *of_links(status),
        *_addresses(status),
        *_clocks(status),
        *_disks(status),
        *([] if are_down else _stores(status, stores)),
        *_datanodes(status),
        *_flushes(status),
        *_drains(status, now_s),
        *_room(status),
        *_frontends(status),
        *_frontend_links(status),
        *_pauses(status, now_s),
        *chores.of_settings(status),
        *chores.of_configured(status),
        *(one for one in of_certificates if one.level != "down"),
        *chores.of_backups(status, now_s),
        *of_distances(status),
        *chores.of_releases(status, store_releases or {}),
        *chores.of_level(status),
    ]
    return sorted(found, key=lambda one: get_args(Level).index(one.level))


def well(status: admin_pb2.StatusReply) -> str:
    """What there is to say where nothing is found."""
    return "nothing to mend: any one site may be lost" if len(status.replicas) > 1 else "all is well"


def _leader(status: admin_pb2.StatusReply, stores_are_down: bool) -> Iterator[Finding]:
    if not status.leader_id:
        why = next((f"; {r.node_id} says: {r.why_no_leader}" for r in status.replicas if r.why_no_leader), "")
        what = f"no replica of metasrv leads, so nothing is failed over, and writes are refused{why}"
        yield Finding(what, for_a_leader(status, stores_are_down), "down")


def _stores(status: admin_pb2.StatusReply, risk: Risk | None) -> Iterator[Finding]:
    """A link to a store is blamed only while the stores themselves are well."""
    if risk:
        cure = "`metactl stores`" if status.stores else "look at their hosts; the dashboard shows each store"
        yield Finding(f"of the stores, {risk.what}", cure, "down" if risk.are_down else "weak")
        if not risk.are_well:
            return
    present = [node for node in status.nodes if node.status not in AWAY]
    for address in sorted({address for node in present for address in node.stores_unreached}):
        names = listed([node.node_id for node in present if address in node.stores_unreached])
        yield Finding(
            f"the store {address} is not reached by {names}, and may be needed once another store is lost",
            "see that `object_store.sites` has the right address there, and that no firewall is in between",
        )


def _regions(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    lost = status.regions_by_phase.get("lost", 0)
    if lost:
        gone = next((n.node_id for n in status.nodes if n.status in GONE and n.regions), "")
        look = f"explain {gone}" if gone else "events --kind not_failed_over"
        have, take = ("has", "takes") if lost == 1 else ("have", "take")
        yield Finding(
            f"{regions_said(lost)} {have} no owner, and {take} no writes", f"`metactl {look}` says why", "down"
        )


def of_losses(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """No retry and no failover helps: what they need is damaged or gone."""
    if status.stuck:
        names = [region_text(region_id) for region_id in status.stuck]
        what = f"region{'s' if len(names) > 1 else ''} {listed(names)}"
        cure = f"`metactl explain {names[0]}` says what is damaged; docs/troubleshooting.md says what may be done"
        yield Finding(f"nothing can be written to {what} until an operator decides", cure, "down")


def _opening(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """After a loss or a new table that takes moments; what stays so has a reason."""
    opening = status.regions_by_phase.get("opening", 0) - status.stuck_opening
    if opening:
        what = f"datanodes still have to open {regions_said(opening)}, and nothing is written there until then"
        cure = "wait while they become fewer; where they do not, `metactl explain TABLE` names one and says why"
        yield Finding(what, cure, "down")


def _frontends(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """One frontend is left, or the last one is gone. That is known only where each replica says how many it has."""
    if not all(replica.HasField("frontends_connected") for replica in status.replicas):
        return
    connected = sum(replica.frontends_connected for replica in status.replicas)
    cure = dev_start(["fe-1", "fe-2"]) if is_here(status) else "`systemctl status metasrv-frontend` on their hosts"
    if connected == 1 and len(status.replicas) > 1:
        what = "only one frontend is connected to metasrv: if its site is lost, clients find nobody to ask"
        yield Finding(what, f"run one in another site, too: {cure}")
    elif not connected and any(replica.had_frontend for replica in status.replicas):
        yield Finding("no frontend is connected to metasrv any more, so clients may find nobody to ask", cure, "down")


def _frontend_links(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """Datanodes that metasrv hears, so that no failover helps a frontend which does not reach them."""
    heard = {n.node_id: n.address for n in status.nodes if n.status not in AWAY and n.silent_ms < status.lease_ms}
    for frontend in (one for replica in status.replicas for one in replica.frontends):
        if cut := sorted(heard.keys() & frontend.unreached):
            yield Finding(
                f"{frontend.node_id} does not reach {listed(cut)}: its requests for the regions there fail",
                f"try {heard[cut[0]]} from the host of {frontend.node_id}, and look at routers and firewalls. "
                "Under TLS, see that both hosts have the other's authority in authority.pem",
                "down",
            )


def of_site(status: admin_pb2.StatusReply, site: str) -> list[str]:
    """The verdict on one site, and what to do if it is lost."""
    if lost := _sites(status).get(site):
        return [f"{lost.what}.", f"What to do: {lost.cure}."]
    nodes = [node for node in status.nodes if site_of(node.locality) == site]
    if not status.leader_id:
        return [f"Nobody knows how {site} is, since no replica of metasrv leads."]
    if not nodes:
        return [f"{site} has no datanodes."]
    heard = [node for node in nodes if node.status not in AWAY and node.silent_ms < status.lease_ms]
    regions = sum(node.regions for node in heard)
    count = f"{len(heard):,} of {counted(len(nodes), 'datanode')}"
    said = [f"In {site}, metasrv hears {count}, with {regions_said(regions)}."]
    silent = sum(node.regions for node in nodes) - regions
    return [*said, f"The silent ones have {regions_said(silent)}."] if silent else said


def _sites(status: admin_pb2.StatusReply) -> dict[str, Finding]:
    found = {}
    without, opening = (status.regions_by_phase.get(phase, 0) for phase in ("lost", "opening"))
    for site, nodes in sorted(lost_sites(status).items()):
        if without or any(node.regions for node in status.nodes if node.node_id in nodes):
            fate = "not all of its regions have a new owner"
        elif to_go := opening - status.stuck_opening:
            fate = f"other sites open its regions, {regions_said(to_go)} to go"
        elif opening or not status.leader_id:
            fate = "other sites own its regions"
        else:
            fate = "other sites serve its regions"
        failed_over = all(node.status == "lost" for node in status.nodes if node.node_id in nodes)
        silent = f", so after at least {status.lease_ms / 1000:,.1f} s without a heartbeat it was failed over"
        why = silent if failed_over else ""
        back = f"here by {dev_start([site])}" if is_here(status) else "and its processes return by themselves"
        found[site] = Finding(
            f"{site} is lost: nothing there answers ({listed(nodes)}){why}; {fate}",
            f"bring its machines or its network back, {back}; `metactl explain {nodes[0]}` says what was decided",
        )
    return found


def _replicas(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    silent = [r for r in status.replicas if not r.reachable and not cut_from(r)]
    away = [r.node_id for r in silent]
    answer = "does not answer" if len(away) == 1 else "do not answer"
    named = (f"{r.node_id} ({site_of(r.locality)})".removesuffix(" ()") for r in silent)
    spare = len(status.replicas) - replicas_needed(status)
    if away and status.leader_id:
        more = "another one" if len(away) >= spare else f"{spare - len(away) + 1} more"
        yield Finding(
            f"{' and '.join(named)} of {len(status.replicas)} replicas of metasrv {answer}: "
            f"lose {more}, and nothing is failed over",
            dev_start(away) if is_here(status) else "`systemctl status metasrv` on that host",
        )
    for replica in (r for r in status.replicas if r.waits_for and status.leader_id):
        first = "mend what it names" if replica.why_no_leader else "wait a moment, or while it copies"
        cure = f"{first}; where that does not help, `journalctl -u metasrv` on that host"
        means = ", so no other one may be lost" if len(status.replicas) > 1 else ""
        yield Finding(f"{replica.node_id} is not ready{means}: {replica.waits_for}", cure)
    sites = Counter(site_of(r.locality) for r in status.replicas if r.locality)
    if len(status.replicas) > 1 and max(sites.values(), default=0) > spare:
        site, count = sites.most_common(1)[0]
        are = "is" if count == 1 else "are"
        yield Finding(
            f"{count} of {len(status.replicas)} replicas of metasrv {are} in {site}: without that site nobody decides",
            "move one of them to another site" if spare else "run three replicas, each in a site of its own",
        )


def _addresses(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """A file was copied to another host, and its address was not changed."""
    named = defaultdict[str, list[str]](list)
    for node in status.nodes:
        if node.address and node.status not in AWAY and node.silent_ms < status.lease_ms:
            named[node.address].append(node.node_id)
    for address, nodes in sorted(named.items()):
        if len(nodes) > 1:
            what = f"{listed(nodes)} name the same address, {address}: frontends reach only one of them"
            yield Finding(what, "correct it in datanode.toml, and restart that datanode", "down")


def _clocks(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """Leases and failovers do without them. What has a time in it does not: rows end by them (`ttl`)."""
    walls_ms = {r.node_id: r.wall_ms for r in status.replicas if r.wall_ms}
    if not walls_ms:
        return
    middle_ms = sorted(walls_ms.values())[len(walls_ms) // 2]
    ahead_ms = {node_id: at_ms - middle_ms for node_id, at_ms in walls_ms.items()}
    others = [(n.node_id, status.leader_id, n.clock_ahead_ms) for n in status.nodes if n.status not in AWAY]
    others += [(f.node_id, r.node_id, f.clock_ahead_ms) for r in status.replicas for f in r.frontends]
    ahead_ms |= {name: ahead_ms[than] + by_ms for name, than, by_ms in others if by_ms and than in ahead_ms}
    sure_ms = CLOCK_OFF_MS + max(replica.answer_ms for replica in status.replicas)
    off = sorted(name for name, by_ms in ahead_ms.items() if abs(by_ms) > sure_ms)
    if off:
        most_ms = max((ahead_ms[name] for name in off), key=abs)
        by, way = f"{abs(most_ms) / 1000:,.1f} s", "ahead of" if most_ms > 0 else "behind"
        one = f"the clock of {off[0]} is {by} {way} that of others"
        said = one if len(off) == 1 else f"the clocks of {listed(off)} are off by up to {by}"
        yield Finding(
            f"{said}: rows get wrong times there or end too early, and S3 refuses who is 15 minutes off",
            "`timedatectl` on that host says whether it is set",
        )


def directory_room_bytes(status: admin_pb2.StatusReply) -> int:
    """The least room that a datanode sees on the disk of `object_store.directory`; enough where none has one."""
    measured = (n for n in status.nodes if n.status not in AWAY and n.HasField("directory_room_bytes"))
    return min((node.directory_room_bytes for node in measured), default=DIRECTORY_BYTES_MIN)


def _disks(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    room_bytes = directory_room_bytes(status)
    disk = "the disk of `object_store.directory`"
    cure = "enlarge it, drop a table, or lower a time to live: room comes back within some minutes"
    if not room_bytes:
        yield Finding(f"{disk} is full, so rows are refused", cure, "down")
    elif room_bytes < DIRECTORY_BYTES_MIN:
        yield Finding(f"{disk} has room for {room_bytes / 2**20:,.0f} MiB: once it is full, rows are refused", cure)
    for replica in status.replicas:
        if 0 < replica.free_bytes < DISK_BYTES_MIN:
            left = f"{replica.free_bytes / 2**20:,.0f} MiB"
            full = "that one has no vote" if len(status.replicas) > 1 else "no write is taken until there is room"
            yield Finding(
                f"the disk of {replica.node_id} has room for {left}: once it is full, {full}",
                "`journalctl --vacuum-size=500M` on that host, or a larger disk",
            )


def _datanodes(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    if status.leader_id and not status.nodes:
        cure = "start one; where one runs, `systemctl status datanode-agent` on its host says what it waits for"
        yield Finding("no datanode is registered, so nothing can be written", cure, "down")
    told = {node_id for nodes in lost_sites(status).values() for node_id in nodes}
    for node in status.nodes:
        if node.node_id in told:
            continue
        if node.status in GONE:
            again = dev_start([node.node_id]) if is_here(status) else "read its log, and start it again"
            yield Finding(
                f"{node.node_id} is gone ({node.status if node.status == 'lost' else 'its process has ended'})",
                f"{again}; if it never comes back, `metactl forget {node.node_id}`",
            )
        elif node.status in ("suspect", "unwell") or node.why:
            how = "suspect" if node.status == "suspect" else "unwell"
            said, cure = f"{node.node_id} is {how}", f"`metactl explain {node.node_id}` says why"
            if how == "unwell" and node.regions:
                yield Finding(f"{said}: {regions_said(node.regions)} may take no writes", cure, "down")
            else:
                yield Finding(said, cure)
        elif node.status == "drained":
            yield Finding(
                f"{node.node_id} is drained, and gets no regions",
                f"`metactl drain {node.node_id} --undo`, when its maintenance is over",
            )


def _flushes(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """The log and the probes of the store may work all the same."""
    late = [node.node_id for node in status.nodes if node.flush_age_ms > FLUSH_MS and node.status not in AWAY]
    if late:
        said = f"a flush has not succeeded for minutes on {listed(late)}: writes stop once the memory is full"
        yield Finding(said, f"`metactl explain {late[0]}` says what the object store answers")


def _drains(status: admin_pb2.StatusReply, now_s: float) -> Iterator[Finding]:
    for node in status.nodes:
        age_s = now_s - node.drain_began_wall_ms / 1000
        if node.status == "draining" and node.drain_began_wall_ms and age_s > DRAIN_S:
            yield Finding(
                f"the drain of {node.node_id} began {age_s / 60:,.0f} minutes ago, and is not over",
                f"`metactl drain {node.node_id} --dry-run` says whether a pause or a lack of room holds it up, "
                f"and `metactl explain {node.node_id}` what became of its moves",
            )


def _room(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    return (Finding(what, cure) for what, cure in without_heirs(status))


def _pauses(status: admin_pb2.StatusReply, now_s: float) -> Iterator[Finding]:
    for pause in status.pauses:
        left = counted(math.ceil((pause.expires_wall_ms / 1000 - now_s) / 60), "minute")
        yield Finding(
            f"{pause.scope} is paused by {pause.who or 'somebody'} ({pause.reason or 'no reason given'}): "
            f"nothing is failed over there for {left} more",
            f"`metactl resume {pasted(pause.scope)}`",
        )

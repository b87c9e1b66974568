"""Links between sites that are slow, or are cut although both ends run."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import permutations

from groundwork.protos.metasrv.v1 import admin_pb2
from metasrv.core.cures import Finding
from metasrv.core.replicated.audit import listed
from metasrv.core.sites import AWAY, cut_from, has_started, site_of

FAR_MS = 100  # promises are measured with sites up to 20 ms apart, where an answer takes 40


def of_leader_links(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """Links between the leader and a follower that are cut, although both ends run."""
    cuts = [(one.cut_from, one) for one in status.replicas if cut_from(one)]
    for leader in (r for r in status.replicas if r.leader and has_started(r)):
        cuts += [(one.node_id, leader) for one in status.replicas if leader.node_id in one.unreached]
    means = "" if status.in_etcd else ": the two need each other once other replicas are lost"
    for name, other in cuts:
        yield Finding(
            f"{name} does not reach {other.node_id}, although both run{means}",
            f"see that its [peers] has the right address of {other.node_id}, and look at the network between the two",
        )


def of_links(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """Links that are cut, although both ends answer. Nobody feels that before the next loss."""
    heard = {node.node_id for node in status.nodes if node.silent_ms < status.lease_ms}
    for replica in status.replicas if status.leader_id else ():
        if unheard := sorted(heard.intersection(replica.unheard)):
            yield Finding(
                f"{replica.node_id} gets no heartbeats from {listed(unheard)}, and needs them once another one is lost",
                f"see that `metasrv` in datanode.toml names {replica.address}, and that no firewall is in between",
            )
    followers = [r for r in status.replicas if not (r.leader or r.cut_from or status.in_etcd)]
    for one, other in permutations(followers, 2):
        if other.node_id not in one.unreached:
            continue
        if one.node_id in other.unreached and one.node_id < other.node_id:
            yield Finding(
                f"{one.node_id} and {other.node_id} do not reach each other, and need to once the leader is lost",
                f"look at the network and the firewalls between {one.address} and {other.address}",
            )
        elif one.node_id not in other.unreached and has_started(other):
            yield Finding(
                f"{one.node_id} does not reach {other.node_id}, and needs to once the leader is lost",
                f"see that its [peers] has {other.address} for {other.node_id}, and that no firewall is in between",
            )


def of_distances(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """Pairs of sites between which answers take long.

    Datanodes and replicas are judged apart: the answer to a heartbeat also waits for a majority of the replicas.
    """
    sites = {replica.node_id: site_of(replica.locality) for replica in status.replicas}
    here = sites.get(status.leader_id, "")
    of_datanodes = [
        (site_of(n.locality), here, n.answer_ms) for n in status.nodes if n.answer_ms and n.status not in AWAY
    ]
    of_replicas = [
        (sites[r.node_id], sites.get(name, ""), ms) for r in status.replicas for name, ms in r.peers_answer_ms.items()
    ]
    for (one, other), ms in sorted((_slow(of_datanodes) | _slow(of_replicas)).items()):
        when = "" if here in (one, other) else ", once one of the two leads"
        yield Finding(
            f"an answer between {one} and {other} takes {ms:,} ms: failovers and writes take longer, too{when}",
            f"`ping` from a host in {one} to one in {other}: where that is much faster, the hosts are too busy. "
            "Where it is as slow only now, the line is full",
            "later",
        )


def _slow(answers: Iterable[tuple[str, str, int]]) -> dict[tuple[str, str], int]:
    """The pairs of sites whose quickest answer took long, whichever of the two asked."""
    took_ms = defaultdict[tuple[str, str], list[int]](list)
    for one, other, ms in answers:
        if one and other and one != other:
            took_ms[min(one, other), max(one, other)].append(ms)
    return {pair: min(times_ms) for pair, times_ms in took_ms.items() if min(times_ms) > FAR_MS}

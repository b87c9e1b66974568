"""Links of replicas that are cut, although both ends run."""

from collections.abc import Iterator
from itertools import permutations

from groundwork.protos.metasrv.v1 import admin_pb2
from metasrv.core.cures import Finding
from metasrv.core.replicated.audit import listed
from metasrv.core.sites import cut_from, has_started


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

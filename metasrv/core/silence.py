"""Datanodes that are silent and not failed over: their regions seem to serve, and may not."""

from collections.abc import Iterator

from groundwork.protos.metasrv.v1 import admin_pb2
from metasrv.core.cures import Finding, pasted
from metasrv.core.replicated.audit import listed, regions_said
from metasrv.core.sites import AWAY, site_of


def silent_nodes(status: admin_pb2.StatusReply) -> list[admin_pb2.Node]:
    """Datanodes that nobody has heard for half a lease, and suspects that keep regions. Only a leader knows that."""
    if not status.leader_id:
        return []
    silent = [n for n in status.nodes if n.status not in AWAY and n.silent_ms > status.lease_ms / 2]
    return silent + [n for n in status.nodes if n.status == "suspect" and n.regions]


def of_silence(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """What that means, and what to do about it."""
    silent = silent_nodes(status)
    if not silent:
        return
    silent = [node for node in silent if node.regions] or silent  # an empty one may be off for another reason
    names, for_ms = listed([node.node_id for node in silent]), max(node.silent_ms for node in silent)
    scopes = {"cluster", *(f"node/{n.node_id}" for n in silent), *(f"site/{site_of(n.locality)}" for n in silent)}
    paused = next((pause.scope for pause in status.pauses if pause.scope in scopes), "")
    lease_ms = max(status.lease_ms, status.lease_held_ms)
    if paused:
        cure = f"`metactl resume {pasted(paused)}`, and others get what it has"
    elif for_ms < 2 * lease_ms:
        cure = f"wait: after {lease_ms / 1000:,.1f} s of silence others get what it has"
    else:
        cure = f"`metactl explain {silent[0].node_id}` says why others do not get what it has"
    regions, have = regions_said(sum(node.regions for node in silent)), "has" if len(silent) == 1 else "have"
    said = f"{names} {have} been silent for {for_ms / 1000:,.1f} s"
    if any(node.regions for node in silent):
        yield Finding(f"{said}: {regions} may take no writes", cure, "down")
    else:
        yield Finding(f"{said}, and no region is there", "unless that is maintenance, look at the host and its network")

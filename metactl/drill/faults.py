"""The faults of a drill: what is killed, stopped, woken or started again. Processes only, by their own groups."""

import contextlib
import shutil
import signal
from collections.abc import Mapping
from typing import NamedTuple

from groundwork.core.errors import BadInput, Refused
from groundwork.protos.metasrv.v1 import routes_pb2
from groundwork.runtime.clock import boottime_ms
from groundwork.runtime.config import TlsConfig
from metactl.asking import Metasrv, Unreachable
from metactl.drill.timeline import Fault
from metactl.drill.waiting import until
from metactl.local.cluster import Cluster
from metactl.stores import lead

LOST_SITE = 1
LEADER_DEADLINE_S = 20.0


class Aim(NamedTuple):
    """What a fault hits, and whether metasrv's leadership is moved to its site first."""

    names: tuple[str, ...]
    leader_first: bool
    signal: signal.Signals
    text: str


AIMS: Mapping[str, Aim] = {
    "site": Aim(("metasrv-1", "dn-1", "dn-2", "fe-1"), True, signal.SIGKILL, "SIGKILL to everything in site 1"),
    "node": Aim(("dn-1",), False, signal.SIGKILL, "SIGKILL to datanode dn-1"),
    "leader": Aim(("metasrv-1", "dn-1"), True, signal.SIGKILL, "SIGKILL to the metasrv leader and dn-1 together"),
    "pause": Aim(("dn-1",), False, signal.SIGSTOP, "SIGSTOP to datanode dn-1: alive, silent, and it will wake"),
    "restart": Aim(("dn-1",), False, signal.SIGKILL, "SIGKILL to datanode dn-1, started again at once"),
    "witnessed": Aim(("dn-1",), False, signal.SIGKILL, "SIGKILL to datanode dn-1; its witness sees it die"),
}


def aim_of(name: str) -> Aim:
    """What the fault of that name does. Raises BadInput."""
    if name not in AIMS:
        raise BadInput("--fault", f"{name!r} is not one of {', '.join(AIMS)}")
    return AIMS[name]


def lead_where_it_hits(cluster: Cluster, metasrv: Metasrv, tls: TlsConfig | None = None) -> str:
    """Have a replica and a store of the site that will be lost lead the others; who they are."""
    to, *stores = (m.name for kind in ("metasrv", "store") for m in cluster.layout.of(kind) if m.site == LOST_SITE)

    def leads() -> bool:
        if metasrv.status().leader_id == to:
            return True
        with contextlib.suppress(Unreachable, Refused):  # whether it went there is looked at, and asked for again
            metasrv.operate("transfer-leader", {"to": to}, "demo")
        return False

    until(f"{to} leads", leads, deadline_s=LEADER_DEADLINE_S)
    for store in stores:
        lead([m.listen for m in cluster.layout.of("store")], tls, store)
    return " and ".join([to, *stores])


def strike(cluster: Cluster, name: str, before: routes_pb2.RoutesReply) -> Fault:
    """Do it, and return what was hit: the regions are those of the nodes in the routes just before.

    A site that has a store of its own loses that too, with everything in it.
    """
    aim = aim_of(name)
    stores = [m.name for m in cluster.layout.of("store") if name == "site" and m.site == LOST_SITE]
    hit = tuple(route.region_id for route in before.routes if route.node_id in aim.names)
    nodes = tuple(n for n in aim.names if cluster.layout.member(n).kind == "datanode")
    began_ms = boottime_ms()
    if name == "witnessed":
        cluster.crash(*aim.names)
    else:
        cluster.signal((*aim.names, *stores), aim.signal)
        if aim.signal == signal.SIGKILL:
            cluster.kill((*aim.names, *stores))
    ended_ms = boottime_ms()
    for store in stores:
        shutil.rmtree(cluster.layout.folder / store)
    if name == "restart":
        for node in aim.names:
            cluster.spawn(node)
    return Fault(name, nodes, began_ms, ended_ms, hit)

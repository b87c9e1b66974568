"""One interceptor before every RPC: foreign clusters are refused, senders are who they say, errors become statuses."""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from functools import cache
from typing import Any

from google.protobuf.descriptor import Descriptor

from groundwork.core.errors import BadInput, ForeignCluster, MetasrvError, NotLeader, PermissionDenied, Unknown
from groundwork.core.ids import NAME_CHARS_MAX
from groundwork.runtime.config import Access
from groundwork.runtime.rpc_checks import CheckedCalls, certificate_names, holder_of
from metasrv.api.roles import OPERATE, check_role
from metasrv.core.replicated.state import ClusterState

SET_UP_ANEW = "the cluster was set up anew, and the program that asks knows the tables of the former one: restart that"
NAMELESS_CHANGE = "A change has to name its cluster: set METASRV_CLUSTER_ID, or give --cluster-id"
NAMELESS_WATCH = "A watch has to name its cluster: send that id as sender.cluster_id"
FORWARDED = "x-forwarded"
WATCH = "/metasrv.v1.Routes/Watch"
# Heartbeats come over plain streams, and are checked as this. A foreign agent is answered, so that it can say why it
# gets no lease.
HEARTBEATS = "/metasrv.v1.Heartbeat/Beat"
# A tool that does not know the cluster yet may look; whoever names another cluster may not even do that.
READS = frozenset(
    f"/metasrv.v1.{method}"
    for method in (
        "Admin/Status",
        "Admin/Procedures",
        "Admin/Explain",
        "Admin/Events",
        "Admin/Overview",
        "Catalog/ListTables",
        "Routes/Get",
    )
)
CHANGES = frozenset(
    f"/metasrv.v1.Catalog/{method}"
    for method in ("CreateTable", "WidenTable", "AlterTable", "DropTable", "ChangeDatabase")
)


@cache
def _names(message: Descriptor) -> frozenset[str]:
    return frozenset(message.fields_by_name)


def claimed(request: Any) -> tuple[str | None, str]:
    """Cluster id and node id that a request names; the cluster id is None for a message that carries none."""
    names = _names(request.DESCRIPTOR)
    if "sender" in names:
        return request.sender.cluster_id, request.sender.node_id
    if "cluster_id" in names:
        named = "replica_id" if "replica_id" in names else "from_id" if "from_id" in names else ""
        return request.cluster_id, getattr(request, named) if named else ""
    return None, ""


class Guard(CheckedCalls):
    """See the module docstring. `peers` are the replicas' addresses by node id.

    `state` is what this replica has applied. `denied` is told of each change that somebody may not ask for: the
    request, its context, and why.
    """

    def __init__(
        self,
        cluster_id: str,
        peers: Mapping[str, str],
        refused: Callable[[str], None],
        access: Access,
        state: Callable[[], ClusterState],
        denied: Callable[[Any, Any, MetasrvError], None] = lambda *_: None,
    ) -> None:
        self._cluster_id = cluster_id
        self._peers = peers
        self._access = access
        self._state = state
        self._refused = refused
        self._denied = denied

    def check(self, method: str, request: Any, context: Any) -> None:
        """Raise ForeignCluster, BadInput for who poses as another, PermissionDenied for who may not ask this.

        Raises Unknown for who has changed something that this replica does not know yet: he would not see his change.
        """
        cluster_id, node_id = claimed(request)
        if cluster_id is None:
            return
        anonymous = not cluster_id and not node_id and method in READS
        if cluster_id != self._cluster_id and not anonymous and method != HEARTBEATS:
            self._refused("foreign_cluster")
            named = cluster_id or f"none. {NAMELESS_WATCH if method == WATCH else NAMELESS_CHANGE}"
            raise ForeignCluster(f"this is cluster {self._cluster_id}, the request names {named}")
        self._check_certificate(method, node_id, request, context)
        if "sender" not in _names(request.DESCRIPTOR):
            return
        sender, state = request.sender, self._state()
        if state.cluster_id and sender.first_token not in (0, state.first_token):
            self._refused("foreign_cluster")
            raise ForeignCluster(SET_UP_ANEW)
        if sender.revision > state.revision:
            raise Unknown(f"this replica is at revision {state.revision}, behind {sender.revision}: ask another")

    def _check_certificate(self, method: str, node_id: str, request: Any, context: Any) -> None:
        names = certificate_names(context.auth_context())
        if names is None:
            return
        try:
            check_role(method, names, node_id, request, self._peers, self._access)
        except (BadInput, PermissionDenied) as error:
            self._refused("certificate")
            if method == OPERATE:
                self._denied(request, context, error)
            raise
        if method == WATCH and names.isdisjoint(self._access.frontends):
            request.sender.node_id = ""  # or what he says of his clock and certificate is told as a frontend's
        if (
            method == OPERATE
            and request.name == "migrate"
            and names.isdisjoint((*self._access.frontends, *self._peers))
        ):
            request.sender.node_id = ""  # or his move counts as a frontend's, which is not always recorded

    def leader_address(self, error: MetasrvError) -> str:
        """The address of the leader that NotLeader names."""
        return self._peers.get(error.leader_id or "", "") if isinstance(error, NotLeader) else ""


def was_forwarded(context: Any) -> bool:
    """Whether another replica passed this request on: it must not be passed on again."""
    return any(key == FORWARDED for key, _ in context.invocation_metadata() or ())


def who_asks(said: str, context: Any, replicas: Container[str]) -> str:
    """Whom the certificate names, before what he calls himself. A replica that passes it on has done that."""
    names = None if context is None else certificate_names(context.auth_context())
    if names is None or (was_forwarded(context) and any(name in replicas for name in names)):
        return said[:NAME_CHARS_MAX]
    holder = holder_of(context.auth_context())
    return (holder if said in ("", holder) else f"{holder} ({said[:100]})")[:NAME_CHARS_MAX]

"""Who may ask the store for what, under mutual TLS, by the names on certificates: as metasrv and datanodes have it.

Without certificates, which is on loopback only, everybody may.
"""

from collections.abc import Collection
from typing import Any

from groundwork.core.errors import ForeignCluster, PermissionDenied
from groundwork.core.manifest import COPIES_FOLDER
from groundwork.objects.site import BEGUN_AGAIN
from groundwork.raft.again import group_id
from groundwork.runtime.config import Access
from groundwork.runtime.rpc_checks import CheckedCalls, certificate_names

_OF_CLIENTS, _OF_OPERATORS = "/sitestore.v1.Objects/", "/sitestore.v1.Operators/"
_STATUS = _OF_OPERATORS + "Status"
_OF_STORES = "/sitestore.v1.Sites/"


class Callers(CheckedCalls):
    """Stores may ask each other. Datanodes and metasrv may read and write, and frontends do so with the files of COPY.

    Readers may look, as may metasrv for its dashboard. Operators and administrators may also move leadership.
    """

    def __init__(self, cluster_id: str, generation: int, peers: Collection[str], access: Access) -> None:
        """Other stores must be of this generation. Clients that append to no log may name an earlier one."""
        self._cluster_id, self._generation, self._group_id = cluster_id, generation, group_id(cluster_id, generation)
        self._peers, self._nodes = frozenset(peers), frozenset(access.nodes)
        self._frontends = frozenset(access.frontends)
        self._operators = frozenset(access.operators + access.administrators)
        self._readers = self._operators | self._nodes | frozenset(access.readers)

    def check(self, method: str, request: Any, context: Any) -> None:
        """Raise PermissionDenied for who may not, ForeignCluster for a store or a client of another cluster."""
        if method.startswith(_OF_STORES) and request.cluster_id != self._group_id:
            raise ForeignCluster(f"this is a store of cluster {self._group_id}: correct `peers` there")
        if method.startswith(_OF_CLIENTS) and request.cluster_id not in ("", self._cluster_id):
            whose = f"it is a store of cluster {self._cluster_id}, not of {request.cluster_id}"
            raise ForeignCluster(
                f"{whose}. If the first id is the right one, correct cluster_id of this program."
                " If the second is, correct this address in object_store.sites"
            )
        if method.startswith(_OF_CLIENTS) and request.generation > self._generation:
            raise ForeignCluster(
                f"it is a store of generation {self._generation}, which was given up for {request.generation}: stop it."
                " If you have gone back to its generation on purpose, restart this program"
            )
        if method.startswith(_OF_CLIENTS) and request.no_later and 0 < request.generation < self._generation:
            raise ForeignCluster(BEGUN_AGAIN)
        names = certificate_names(context.auth_context())
        if names is None or names & self._peers:
            return
        said = f"the certificate of {sorted(names)}"
        if method.startswith(_OF_OPERATORS):
            if not names & (self._readers if method == _STATUS else self._operators):
                raise PermissionDenied(f"{said} has no name of access.operators in sitestore.toml")
            return
        if not method.startswith(_OF_CLIENTS):
            raise PermissionDenied(f"{said} is not that of a store: `peers` names those")
        if names & self._nodes:
            return
        if not (names & self._frontends and _is_of_copies(method.removeprefix(_OF_CLIENTS), request)):
            raise PermissionDenied(f"{said} has no name of access.nodes in sitestore.toml: ask a datanode")


def _is_of_copies(call: str, request: Any) -> bool:
    """Whether it writes or reads the files of COPY alone. The later pieces of a large one have no name.

    A request that names a revision could make the stores refuse everybody (set_back.py).
    """
    if request.revision:
        return False
    if call == "Create":
        return all(one.key.startswith(COPIES_FOLDER) for one in (request, *request.also))
    keys = request.keys if call == "Get" else [request.key] if call in ("Put", "Read") else [""]
    return all(key.startswith(COPIES_FOLDER) or (call == "Put" and not key) for key in keys)

"""Who may call what, under mutual TLS: one table. Without certificates (loopback only) everybody may.

A certificate says what its holder is by the names on it: replicas are those of [peers] in metasrv.toml, others those
of [access]. Who is named nowhere may ask for nothing. A datanode speaks for the node id on its certificate, no more.
"""

import enum
from collections.abc import Collection, Set
from typing import Any

from groundwork.core.errors import BadInput, PermissionDenied
from groundwork.runtime.config import Access
from metasrv.core.commands import DrainRequest, MigrateRequest, NoteRefusalRequest, read_request


class Role(enum.Flag):
    """What the holder of a certificate is. The names are those of [access], but for replicas."""

    REPLICAS = enum.auto()  # they also pass on what others asked them
    NODES = enum.auto()
    FRONTENDS = enum.auto()
    READERS = enum.auto()
    OPERATORS = enum.auto()
    ADMINISTRATORS = enum.auto()


NOBODY = Role(0)
_NODES = Role.REPLICAS | Role.NODES
_ACTS = Role.REPLICAS | Role.OPERATORS | Role.ADMINISTRATORS
_LOOKS = _ACTS | Role.READERS

# By method, else by service. What is not here is refused to everybody.
ROLES: dict[str, Role] = {
    "/metasrv.v1.Replicas/": Role.REPLICAS,
    "/metasrv.v1.Heartbeat/": _NODES,
    "/metasrv.v1.Nodes/": _NODES,
    "/metasrv.v1.Nodes/FindProbe": _NODES | _LOOKS,  # backups ask it, too
    "/metasrv.v1.Routes/": _LOOKS | Role.FRONTENDS,
    "/metasrv.v1.Catalog/": Role.REPLICAS | Role.FRONTENDS | Role.ADMINISTRATORS,
    "/metasrv.v1.Catalog/ListTables": _LOOKS | Role.FRONTENDS,
    "/metasrv.v1.Admin/": _LOOKS,
    "/metasrv.v1.Admin/Operate": _ACTS,  # where the request itself does not ask for more, or less
}
OPERATE = "/metasrv.v1.Admin/Operate"


def role_of(names: Set[str], replicas: Collection[str], access: Access) -> Role:
    """All that the holder of a certificate with these names is."""
    role = Role.REPLICAS if not names.isdisjoint(replicas) else NOBODY
    for one in Role:
        if one is not Role.REPLICAS and not names.isdisjoint(getattr(access, str(one.name).lower())):
            role |= one
    return role


def check_role(
    method: str, names: Set[str], node_id: str, request: Any, replicas: Collection[str], access: Access
) -> None:
    """Raise BadInput for who poses as another, PermissionDenied for who may not. `node_id` is the sender's."""
    role = role_of(names, replicas, access)
    allowed = ROLES.get(method) or ROLES.get(method[: method.rfind("/") + 1]) or NOBODY
    if allowed is Role.REPLICAS:
        if Role.REPLICAS not in role or (node_id and node_id not in names):
            raise BadInput("certificate", f"{sorted(names)} is not that of the replica {node_id or '(unnamed)'}")
        return
    if method == OPERATE:
        allowed = _for_request(node_id, request)
    if not role & allowed:
        what = request.name if method == OPERATE else method.removeprefix("/metasrv.v1.").replace("/", ".")
        raise PermissionDenied(_why(what, names, allowed))
    speaks = allowed == _NODES or (method == OPERATE and (bool(node_id) or not role & _ACTS))
    if speaks and Role.REPLICAS not in role and node_id not in names:
        raise BadInput("certificate", f"{sorted(names)} is not that of the node {node_id or '(unnamed)'}")


def check_page(path: str, names: Set[str], replicas: Collection[str], access: Access) -> None:
    """Raise PermissionDenied for who may not read by HTTP what he may not read by gRPC."""
    allowed = ROLES["/metasrv.v1.Routes/" if path.startswith("/v1/routes") else "/metasrv.v1.Admin/"]
    if not role_of(names, replicas, access) & allowed:
        raise PermissionDenied(_why(path, names, allowed))


def _for_request(node_id: str, request: Any) -> Role:
    """Who may ask for it: also a frontend that moves regions, and a datanode that is to stop and drains itself."""
    asked = read_request(request.name, request.body)
    if isinstance(asked, NoteRefusalRequest):
        return Role.REPLICAS
    if isinstance(asked, MigrateRequest):
        return _ACTS | Role.FRONTENDS
    if asked == DrainRequest(node_id):
        return _ACTS | Role.NODES
    return Role.REPLICAS | Role.ADMINISTRATORS if asked.for_administrators else _ACTS


def _why(what: str, names: Set[str], allowed: Role) -> str:
    if not allowed:
        return f"nobody may ask for {what}: it is not in the table of roles of this version"
    others = allowed & ~Role.REPLICAS
    if not others:
        return f"the certificate of {sorted(names)} may not ask for {what}: only replicas of metasrv do"
    settings = " or ".join(f"access.{str(role.name).lower()}" for role in others)
    return (
        f"the certificate of {sorted(names)} may not ask for {what}: that takes one with a name of {settings}"
        " in metasrv.toml of every replica (deploy/certificates.md)"
    )

"""A finding, and what an operator is told to type or to do about it."""

import shlex
from collections.abc import Sequence
from typing import Literal

from msgspec import Struct

from groundwork.protos.metasrv.v1 import admin_pb2

DEV_STATE_FILE = "cluster.json"  # `metactl dev up` keeps it beside the data_dir of each replica
NO_STATE = "this replica has no state yet: it waits for the other replicas, or for the object store"
WHY_SILENT = (
    "A replica that starts is silent while it waits for etcd or the object store: "
    "`systemctl status metasrv` on its host, or its log, says for what"
)
Level = Literal["down", "weak", "later"]


class Finding(Struct, frozen=True):
    """One thing to mend. What is `down` refuses writes or failovers now; `weak` is what another loss would make so."""

    what: str
    cure: str
    level: Level = "weak"


def is_here(status: admin_pb2.StatusReply) -> bool:
    """Whether `metactl dev up` began it. Loopback alone does not say so: others start replicas there, too."""
    told = any(replica.by_dev_up for replica in status.replicas)
    return told and len(status.replicas) > 1 and all(replica.address.startswith("127.") for replica in status.replicas)


def dev_start(names: Sequence[str]) -> str:
    """What is typed for that where `metactl dev up` began them."""
    return ", ".join(f"`metactl dev start {name}`" for name in names)


def for_a_leader(status: admin_pb2.StatusReply, stores_are_down: bool) -> str:
    """Where none leads. A replica may know of a cause that no start mends, such as etcd or its disk."""
    away = [replica.node_id for replica in status.replicas if not replica.reachable]
    start = "start the replicas that are away, or mend the network between the sites"
    if away and is_here(status):
        start = dev_start(away)
    if away and stores_are_down:
        return f"mend the stores first: a replica that starts is silent until they work. If none leads then: {start}"
    if not any(replica.why_no_leader for replica in status.replicas):
        return f"{start}. {WHY_SILENT}" if away and not is_here(status) else start
    mend = "mend what it names, as docs/troubleshooting.md says under `it hears no leader`"
    return f"{start}; also {mend}" if away else mend


def pasted(scope: str) -> str:
    """As somebody may paste it into a shell: whoever names a table chooses what is in it."""
    return shlex.quote(scope) if scope.isprintable() and "`" not in scope else "SCOPE"

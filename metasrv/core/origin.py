"""Which beginning of a cluster an object store belongs to. A second one has the same id, and another first token."""

from metasrv.core.replicated.state import ClusterState

ORIGIN = "cluster/origin"  # has, twice, the first token of the cluster whose tables are in this store


def is_of_another(origin: bytes | None, state: ClusterState) -> bool:
    """Whether the store with this ORIGIN has the tables of another cluster with the same id. A damaged one says no."""
    token, _, again = (origin or b"").partition(b" ")
    return bool(state.cluster_id) and token.isdigit() and token == again and int(token) != state.first_token

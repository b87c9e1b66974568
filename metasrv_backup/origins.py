"""One PLACE is for one cluster. Another one is refused, also where it was set up anew with the same id."""

from groundwork.core.errors import BadInput
from metasrv_backup.core.documents import Contents, Record
from metasrv_backup.core.returning import is_from_before
from metasrv_backup.shelf import Shelf


def check_cluster(shelf: Shelf, newest: Record | None, cluster_id: str) -> None:
    """Raises BadInput where the newest backup is of a cluster with another id."""
    if newest is not None and newest.cluster_id != cluster_id:
        raise BadInput(
            "PLACE",
            f"{shelf.name} has backups of cluster {newest.cluster_id}, and this is {cluster_id}:"
            " name another folder or prefix for this one",
        )


def check_origin(shelf: Shelf, last: int, origins: set[int], base: Contents | None, first_token: int) -> None:
    """Raises BadInput where the backups up to number `last` are of a former cluster with the same id."""
    if last and first_token not in origins and (origins or (base and is_from_before(base, first_token))):
        raise BadInput(
            "PLACE",
            f"{shelf.name} has backups from before this cluster was set up anew, and new ones would push them"
            " out: `metactl restore` brings them back. Name another folder or prefix for this one",
        )

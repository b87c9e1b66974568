"""The tokens of a new cluster begin with the time.

A cluster may be wiped, and set up anew with the same id. It then gives its lanes other names than those in its backups,
and whoever knew the former one can tell the two apart.
"""

from typing import ClassVar

from groundwork.core.ids import token_at
from metasrv.core.commands.command import Command
from metasrv.core.replicated.transaction import CommandRefused, Transaction


class BeginTokens(Command, frozen=True, kw_only=True):
    """It comes before the Bootstrap."""

    feature_level: ClassVar[int] = 2

    def apply(self, tx: Transaction) -> int:
        """Refused once the cluster has begun."""
        if tx.state.cluster_id:
            raise CommandRefused("the cluster has begun already")
        tx.state.first_token = token_at(1, self.wall_ms)
        return 0

"""Begin the cluster, or (a higher generation) begin again from an older state: then every incarnation is over."""

from typing import Annotated

from msgspec import Meta

from groundwork.core.ids import Name, first_token
from metasrv.core.commands.command import Command
from metasrv.core.replicated.records import Config, NodeStatus
from metasrv.core.replicated.transaction import CommandRefused, Transaction

# More than were ever made between a backup and its restore: what they left in the store must not turn up in a table
# that is made later.
TABLES_BEHIND_A_BACKUP_MAX = 1 << 20


class Bootstrap(Command, frozen=True, kw_only=True):
    """See the module docstring."""

    cluster_id: Name
    generation: Annotated[int, Meta(ge=1, le=2**20)]
    config: Config = Config()

    def apply(self, tx: Transaction) -> int:
        """The value is the generation (T20)."""
        state = tx.state
        if state.cluster_id and state.cluster_id != self.cluster_id:
            raise CommandRefused(f"this is cluster {state.cluster_id}, not {self.cluster_id}")
        if self.generation <= state.generation:
            raise CommandRefused(
                f"generation {state.generation} has begun already; a new one must be higher than {self.generation}"
            )
        if not self.cluster_id:
            raise CommandRefused("the cluster id is empty")
        again = bool(state.cluster_id)
        state.cluster_id, state.generation = self.cluster_id, self.generation
        state.next_token = max(state.next_token, state.first_token, first_token(self.generation))
        if not again:
            state.config = self.config
            tx.event("bootstrap", f"cluster {self.cluster_id} began with generation {self.generation}")
            return self.generation
        state.next_table_id += TABLES_BEHIND_A_BACKUP_MAX
        # What was done after that state is unknown here: nothing of the older generation may go on by itself.
        ended = f"ended by generation {self.generation}, which began from an older state"
        for node in list(state.nodes.values()):
            tx.end_incarnation(node, NodeStatus.LOST, ended)
        tx.event(
            "bootstrap",
            f"generation {self.generation} began from an older state: "
            f"all {len(state.nodes)} datanodes must register again",
        )
        return self.generation

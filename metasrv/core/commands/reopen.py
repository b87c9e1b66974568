"""New epochs for regions that failed to open where they are: their own claim never became the newest manifest."""

from groundwork.core.ids import Lane, RegionId, Text
from groundwork.core.routes import Phase
from metasrv.core.commands.command import Command
from metasrv.core.replicated.audit import regions_said
from metasrv.core.replicated.transaction import CommandRefused, Transaction


class Reopen(Command, frozen=True, kw_only=True):
    """See the module docstring. The value is the new epoch."""

    region_ids: tuple[RegionId, ...]
    sentence: Text = ""

    def apply(self, tx: Transaction) -> int:
        """The same lane under a new epoch."""
        state = tx.state
        chosen = []
        for region_id in sorted(set(self.region_ids)):
            region = state.regions.get(region_id)
            waiting = region and region_id in state.failures and region.phase is Phase.OPENING
            if region and waiting and not state.is_over(region.lane):
                chosen.append(region_id)
        if not chosen:
            raise CommandRefused("none of these regions is waiting to be opened again")
        failures, by_lane = {r: state.failures[r] for r in chosen}, dict[Lane, list[int]]()
        for region_id in chosen:
            by_lane.setdefault(state.regions[region_id].lane, []).append(region_id)
        for lane, region_ids in by_lane.items():
            tx.assign(region_ids, lane)
        state.failures.update(failures)  # how often they failed is still wanted
        nodes = sorted({lane.node_id for lane in by_lane})
        said = self.sentence or f"{regions_said(len(chosen))} to open again under a new epoch"
        tx.event("reopen", said, nodes, chosen)
        return tx.epoch()

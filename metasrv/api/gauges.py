"""Metrics from the applied state: counted as commands are applied, gauged when somebody looks."""

from groundwork.core.consensus import Consensus
from groundwork.core.ports import Clock
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.core.machine import Machine
from metasrv.core.procedures import undecided
from metasrv.core.replicated.audit import Outcome
from metasrv.core.replicated.records import NodeStatus

FAILOVERS_TIMED_MAX = 100


def count_outcomes(metrics: Metrics, machine: Machine, consensus: Consensus, clock: Clock) -> None:
    """Subscribe the counters to the machine. A failover's phases: silent, then recover (from its commit to serving).

    Only the leader times them: a replica that starts, or catches up, applies old failovers in no time.
    """
    began: dict[int, float] = {}  # a failover's epoch -> when it was applied here

    def applied(revision: int, outcome: Outcome) -> None:
        metrics.commands.labels(outcome.kind).inc()
        if outcome.refused:
            return
        if outcome.kind == "Failover":
            metrics.failovers.inc()
            began[outcome.value] = clock.now_ms()
            while len(began) > FAILOVERS_TIMED_MAX:
                del began[next(iter(began))]
        elif outcome.kind == "Suspect":
            metrics.suspects.inc()
        for event in outcome.events if consensus.leadership().is_leader else ():
            if event.kind == "serving" and event.token in began:
                metrics.failover_s.labels("recover").observe((clock.now_ms() - began[event.token]) / 1000)
                for phase in ("seal", "claim", "replay"):  # of the slowest region
                    metrics.failover_s.labels(phase).observe(float(event.fields[f"{phase}_ms"]) / 1000)
            elif event.kind == "suspect":
                metrics.failover_s.labels("silent").observe(float(event.fields.get("silent_ms", "0")) / 1000)

    machine.subscribe(applied)


def refresh_gauges(parts: Parts) -> None:
    """Bring the gauges up to date. What only the leader can know is 0 elsewhere."""
    metrics, state = parts.metrics, parts.machine.state
    counts = dict.fromkeys(NodeStatus, 0)
    for node in state.nodes.values():
        counts[node.status] += 1
    for status, n in counts.items():
        metrics.nodes.labels(status.name.lower()).set(n)
    for phase, n in state.shown_phases(parts.clock.wall_ms()).items():
        metrics.regions.labels(phase).set(n)
    metrics.stuck.set(len(undecided(state)))
    over = sum(state.is_over(lane) and not state.is_finished(lane) for lane in state.lanes)
    metrics.lanes.labels("over").set(over)
    metrics.lanes.labels("open").set(sum(len(state.open_lanes(node_id)) for node_id in state.nodes))
    metrics.procedures.labels("migration").set(len(state.migrations))
    metrics.procedures.labels("drain").set(len(state.drains))
    metrics.procedures.labels("drop").set(sum(table.dropping > 0 for table in state.tables.values()))
    metrics.pauses.set(len(state.pauses))
    metrics.settings.set(len(state.config.by_hand))
    metrics.backup_age_s.clear()  # a kind may have been forgotten
    metrics.proof_faults.clear()
    for kind, last in state.backups.items():
        metrics.backup_age_s.labels(kind).set((parts.clock.wall_ms() - last.ended_ms) / 1000)
        if kind in ("proof", "sites"):
            metrics.proof_faults.labels(kind).set(last.incomplete)
        elif kind == "backup":
            metrics.backup_incomplete.set(last.incomplete)
    metrics.lease_s.set(state.config.lease_ms / 1000)
    leadership = parts.consensus.leadership()
    metrics.leader.set(1 if leadership.is_leader else 0)
    metrics.leader_known.set(leadership.leader_id is not None)
    metrics.frontends.set(parts.frontends.connected)
    metrics.term.set(leadership.term)
    metrics.revision.set(state.revision)
    silent_ms, unwell, waiting = 0.0, 0, 0
    if leadership.is_leader:
        inventory = parts.book.inventory(state, parts.clock.now_ms())
        alive = [n.node_id for n in state.nodes.values() if n.status <= NodeStatus.SUSPECT]
        silent_ms = max(map(inventory.silent_ms, filter(state.node_region_count, alive)), default=0.0)
        unwell = sum(bool(inventory[node_id].trouble) for node_id in alive)
        for node_id in alive:
            view, lanes = inventory[node_id], state.open_lanes(node_id)
            waiting += sum(state.owned(lane) for lane in lanes if not view.well or lane.index in view.hung_lanes)
    metrics.unwell_regions.set(waiting)
    metrics.silent_s.set(silent_ms / 1000)
    metrics.unwell.set(unwell)

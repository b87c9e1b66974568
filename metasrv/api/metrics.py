"""What /metrics tells. One registry a process; no label whose values grow without bound."""

from functools import partial

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
from prometheus_client.exposition import generate_latest

_PHASE_S = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2, 4, 8, 16, 60)


class Metrics:
    """All metrics of one replica."""

    def __init__(self) -> None:
        registry = self.registry = CollectorRegistry()
        counter = partial(Counter, registry=registry)
        histogram = partial(Histogram, registry=registry)
        self.beats = counter(
            "metasrv_beats", "Heartbeats of datanodes heard; way: direct, or relayed by another replica", ["way"]
        )
        self.relayed = counter("metasrv_beats_relayed", "Answers of the leader passed on to datanodes")
        self.grants = counter("metasrv_grants", "Leases granted or renewed; only the leader grants")
        self.refusals = counter(
            "metasrv_refusals", "Heartbeats that got no lease, and requests of callers that are not let in", ["why"]
        )
        self.suspects = counter("metasrv_suspects", "Datanodes that were silent for a whole lease")
        self.failovers = counter("metasrv_failovers", "Failovers committed: regions of lost datanodes got new owners")
        self.commands = counter("metasrv_commands", "Commands applied, refused ones too", ["kind"])
        self.command_refusals = counter("metasrv_commands_refused", "Commands that the state did not allow", ["kind"])
        self.decisions = counter("metasrv_decisions", "Decisions of the leader; each has its sentence in the log")
        self.propose_s = histogram(
            "metasrv_propose_seconds",
            "From the proposal of a command until it is applied",
            buckets=(0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5),
        )
        self.failover_s = histogram(
            "metasrv_failover_phase_seconds",
            "How long each phase took: silent, then recover, of which seal, claim and replay",
            ["phase"],
            buckets=_PHASE_S,
        )
        self._add_gauges()

    def _add_gauges(self) -> None:
        gauge = partial(Gauge, registry=self.registry)
        self.nodes = gauge("metasrv_nodes", "Datanodes; status: up, suspect, released or lost", ["status"])
        self.regions = gauge(
            "metasrv_regions",
            "Regions, by phase; lost: without an owner; read-only: with a loss; arriving: just handed over in a move",
            ["phase"],
        )
        self.stuck = gauge("metasrv_regions_stuck", "Damaged regions: they take no writes until an operator decides")
        self.lease_s = gauge("metasrv_lease_seconds", "The lease that datanodes are given")
        self.silent_s = gauge(
            "metasrv_silence_max_seconds",
            "The longest silence of a datanode that is up or suspect, and has regions; 0 unless this one leads",
        )
        self.unwell = gauge("metasrv_nodes_unwell", "Datanodes whose log or store hangs; 0 unless this replica leads")
        self.unwell_regions = gauge("metasrv_regions_unwell", "Regions whose log or store hangs; 0 on a follower")
        self.lanes = gauge("metasrv_lanes", "Log streams; standing: open, or over and still needed", ["standing"])
        self.procedures = gauge(
            "metasrv_procedures", "What is under way; kind: migration (regions on the move), drain or drop", ["kind"]
        )
        self.pauses = gauge("metasrv_pauses", "Scopes in which an operator paused automatic moves")
        self.settings = gauge("metasrv_settings_by_hand", "Settings that an operator changed, against metasrv.toml")
        self.backup_age_s = gauge(
            "metasrv_backup_age_seconds", "Since the last backup, copy of the log, or proof, by its kind", ["kind"]
        )
        self.backup_incomplete = gauge("metasrv_backup_regions_incomplete", "Regions that the last backup has in part")
        self.proof_faults = gauge("metasrv_proof_faults", "What the last proof found wrong, by its kind", ["kind"])
        self.in_flight = gauge("metasrv_proposals_in_flight", "Commands proposed and not yet applied")
        self.leader = gauge("metasrv_leader", "1 on the replica that leads, else 0")
        self.leader_known = gauge("metasrv_leader_known", "1 while this replica knows who leads, else 0")
        self.frontends = gauge("metasrv_frontends", "Frontends that hear of routes from this replica")
        self.frontends_elsewhere = gauge(
            "metasrv_frontends_elsewhere",
            "Frontends of the other replicas, asked each minute; NaN if one is too old to say",
        )
        self.unreached = gauge("metasrv_replicas_unreached", "Other replicas that have not answered this one lately")
        self.term = gauge("metasrv_term", "The Raft term as this replica knows it")
        self.revision = gauge(
            "metasrv_applied_revision", "Revision of the replicated state here; replicas that lag have a lower one"
        )
        self.watchers = gauge(
            "metasrv_watchers", "Streams that are open to others; kind: orders, routes or events", ["kind"]
        )
        self.loop_lag_s = gauge("metasrv_loop_lag_seconds", "How late the last look at the datanodes came")

    def render(self) -> bytes:
        """The text exposition."""
        return generate_latest(self.registry)

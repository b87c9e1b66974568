"""What the engine counts. Never by region: labels are bounded."""

from functools import partial

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

_SECONDS = (0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10)


class EngineMetrics:
    """One set per process."""

    def __init__(self, registry: CollectorRegistry | None) -> None:
        registry = registry or CollectorRegistry()
        counter = partial(Counter, registry=registry)
        histogram = partial(Histogram, registry=registry)
        self.writes = counter("datanode_writes", "Writes to regions, by outcome; DONE is the good one", ["outcome"])
        self.write_rows = counter("datanode_write_rows", "Rows of acknowledged writes")
        self.write_bytes = counter("datanode_write_bytes", "Bytes of acknowledged writes")
        self.scans = counter("datanode_scans", "Scans of regions, by outcome; DONE is the good one", ["outcome"])
        self.flushes = counter(
            "datanode_flushes",
            "Flushes; reason: size, age, objective, memory, takeover, trim, lane_over, or demand (an operator's)",
            ["reason"],
        )
        self.failures = counter("datanode_failures", "Work on the store that failed: scan, trim or upkeep", ["work"])
        for work in ("scan", "trim", "upkeep"):
            self.failures.labels(work)  # so that the first one is seen as an increase
        self.compactions = counter("datanode_compactions", "Merges of files that were committed")
        self.opens = counter(
            "datanode_region_opens", "Regions opened; result: serving, or damaged (read-only)", ["result"]
        )
        self.replayed_bytes = counter(
            "datanode_replayed_bytes", "Bytes read from the logs of others, or its own, to open regions"
        )
        self.lane_damage = counter("datanode_lane_damage", "Damaged places met in logs")
        self.claim_s = histogram(
            "datanode_claim_seconds", "From the order to open a region until it is claimed", buckets=_SECONDS
        )
        self.seal_s = histogram(
            "datanode_seal_seconds", "Time to seal the lost owner's log, as one region saw it", buckets=_SECONDS
        )
        self.replay_s = histogram(
            "datanode_replay_seconds", "From a region's claim until its log is replayed", buckets=_SECONDS
        )
        self.open_s = histogram(
            "datanode_open_seconds", "From the order to open a region until it serves", buckets=_SECONDS
        )
        self.append_s = histogram(
            "datanode_append_seconds", "Time until an append to the log is durable", buckets=_SECONDS
        )
        self.flush_s = histogram("datanode_flush_seconds", "Time of a flush until it is committed", buckets=_SECONDS)
        self._add_gauges(registry)

    def _add_gauges(self, registry: CollectorRegistry) -> None:
        gauge = partial(Gauge, registry=registry)
        self.flush_age = gauge("datanode_flush_age_seconds", "For how long the slowest region has tried to flush")
        self.memory = gauge("datanode_memory_bytes", "What rows take in memory")
        self.memory_budget = gauge("datanode_memory_budget_bytes", "What they may take; past it writes are put off")
        self.read_ahead = gauge(
            "datanode_read_ahead_bytes", "Rows of regions that others own, held here as a standby or for a move"
        )
        self.unflushed = gauge("datanode_unflushed_bytes", "Rows that are in the log and in no file yet")
        self.replay_expected = gauge(
            "datanode_replay_expected_seconds", "How long replaying its log would take, were this datanode lost now"
        )
        self.store_probe_age = gauge(
            "datanode_store_probe_age_seconds", "For how long the object store does not answer"
        )
        self.lane_open = gauge("datanode_lane_open", "1 while this log stream takes appends, else 0", ["lane"])
        self.lane_append_age = gauge(
            "datanode_lane_append_age_seconds", "For how long an append waits, and none becomes durable", ["lane"]
        )
        self.lane_appends_waiting = gauge("datanode_lane_appends_waiting", "Appends that are not durable yet", ["lane"])
        self.lane_appended = gauge(
            "datanode_lane_appended_bytes", "Bytes that became durable since the last registration", ["lane"]
        )
        self.regions = gauge("datanode_regions", "Regions here, by state", ["state"])

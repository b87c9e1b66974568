"""What the agent counts. The engine adds its own to the same registry."""

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

_LATENCY_S = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30)


class Metrics:
    """One registry a process. No labels without a bound."""

    def __init__(self) -> None:
        self.registry = r = CollectorRegistry()
        self.lease_left_seconds = Gauge(
            "datanode_lease_left_seconds", "What is left of the lease; at 0 the datanode may not serve", registry=r
        )
        self.incarnation = Gauge(
            "datanode_incarnation", "Token of the registration in force; a new one for each start", registry=r
        )
        self.directory_room = Gauge(
            "datanode_directory_room_bytes",
            "Where the object store is a directory: the room on its disk beyond the reserve. At 0 rows are refused",
            ["directory"],
            registry=r,
        )
        self.registrations = Counter("datanode_registrations", "Registrations of this process", registry=r)
        self.beats_sent = Gauge("datanode_beats_sent", "Heartbeats sent by this process", registry=r)
        self.beats_answered = Counter(
            "datanode_beats_answered",
            "Answers to heartbeats; answer: grant, or why there was none",
            ["answer"],
            registry=r,
        )
        self.beat_round_trip_seconds = Histogram(
            "datanode_beat_round_trip_seconds",
            "From sending a heartbeat until its grant came",
            buckets=_LATENCY_S,
            registry=r,
        )
        self.leases_lost = Counter("datanode_leases_lost", "Times that the lease ran out or was ended", registry=r)
        self.orders_applied = Counter(
            "datanode_orders_applied",
            "Orders of metasrv that were carried out: open, stop, close and so on",
            ["kind"],
            registry=r,
        )
        self.orders_revision = Gauge(
            "datanode_orders_revision", "Revision of the last orders that were applied", registry=r
        )
        self.orders_streams = Counter(
            "datanode_orders_streams", "Times that the stream of orders was opened", registry=r
        )
        self.reports_waiting = Gauge(
            "datanode_reports_waiting", "Reports on regions that metasrv has not answered yet", registry=r
        )
        self.requests = Counter("datanode_requests", "Requests of clients", ["method"], registry=r)
        self.requests_in_flight = Gauge(
            "datanode_requests_in_flight", "Requests that are being answered", ["method"], registry=r
        )
        self.region_outcomes = Counter(
            "datanode_region_outcomes",
            "Outcomes, one for each region of a request; DONE is the good one",
            ["method", "outcome"],
            registry=r,
        )
        self.write_seconds = Histogram(
            "datanode_write_seconds", "Time to answer a write", buckets=_LATENCY_S, registry=r
        )
        self.scan_bytes = Counter("datanode_scan_bytes", "Bytes of answered scans", registry=r)

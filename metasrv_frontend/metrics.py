"""The frontend's metrics. No label grows with tables, regions or clients."""

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

_SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)


class Metrics:
    """Counters of one process, in a registry of its own."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        self.requests = Counter(
            "frontend_requests",
            "Requests answered; face: write, sql, influxql, remote_read, postgres, flight, or http for a defect there; "
            "status: that of HTTP or gRPC, or the SQLSTATE; on all faces 503 for overload, 499 if the client left",
            ["face", "status"],
            registry=self.registry,
        )
        self.rows = Counter("frontend_written_rows", "Rows acknowledged", registry=self.registry)
        self.retries = Counter(
            "frontend_retries",
            "Attempts at a region that did not succeed, by what its owner answered",
            ["outcome"],
            registry=self.registry,
        )
        self.traces = Counter(
            "frontend_traces",
            "Traces of writes; outcome: taken by the collector, or lost",
            ["outcome"],
            registry=self.registry,
        )
        self.write_seconds = Histogram(
            "frontend_write_seconds",
            "Time to answer a write; one in SQL counts in frontend_query_seconds instead",
            buckets=_SECONDS,
            registry=self.registry,
        )
        self.query_seconds = Histogram(
            "frontend_query_seconds", "Time to answer a statement", buckets=_SECONDS, registry=self.registry
        )
        self.queries_waiting = Gauge(
            "frontend_queries_waiting",
            "Queries that wait for their turn, since in_flight_queries_max others run",
            registry=self.registry,
        )
        self.scanned_bytes = Counter(
            "frontend_scanned_bytes", "Bytes received from datanodes for queries", registry=self.registry
        )
        self.in_flight_bytes = Gauge(
            "frontend_in_flight_bytes", "Bytes of write bodies being handled", registry=self.registry
        )
        self.users_stale = Gauge(
            "frontend_users_stale",
            "1 while users_file is gone or has a mistake, so that the users of before still count",
            registry=self.registry,
        )

"""The configuration of one datanode: one TOML file."""

from collections.abc import Container
from pathlib import Path
from typing import Literal

import msgspec
from msgspec.structs import replace

from datanode_agent.engine.config import EngineConfig
from groundwork.core.errors import BadInput
from groundwork.runtime.config import (
    Access,
    Address,
    ClusterId,
    Folder,
    KafkaConfig,
    LogLevel,
    NodeId,
    ObjectStoreConfig,
    SiteAndZone,
    TlsConfig,
    read_config,
    typed_config,
)
from groundwork.runtime.host_memory import fitting_budget, fitting_read_budget
from groundwork.runtime.rpc import check_transport, is_loopback

LANES_MAX = 64
BUCKET_PUT_MS = 100  # a lane that never rests then costs a fifth of what it may, at 20 ms a put
DAY_MS = 86_400_000
SCAN_BUDGET_BYTES_MIN = 64 << 20
LONE_SCAN_BYTES_MIN = 256 << 20  # a scan needs nearly so much to compute its part of a query over twelve files
ENGINE_RANGES = {
    "memory_budget_bytes": (1 << 20, 1 << 50), "scan_budget_bytes": (SCAN_BUDGET_BYTES_MIN, 1 << 50),
    "opens_parallel_max": (0, 8_192), "flush_age_ms": (10, DAY_MS), "replay_objective_ms": (1, 3_600_000),
    "idle_lag_max": (0, 1 << 40), "settle_ms": (0, DAY_MS), "flushes_queued_max": (1, 1_000_000),
    "flushes_parallel_max": (1, 256), "files_max": (1, 1_000_000), "file_bytes_max": (1, 1 << 50),
    "delete_grace_ms": (0, 30 * DAY_MS), "manifests_kept": (1, 1_000_000), "tick_ms": (1, 60_000),
    "canary_ms": (1, 60_000), "probe_ms": (1, 60_000), "idle_ms": (1, DAY_MS), "tail_poll_ms": (1, 60_000),
    "manifest_wait_ms": (1, 60_000), "retry_ms": (1, 60_000), "retry_ms_max": (1, 600_000),
    "waiting_requests_max": (0, 1_000_000), "handed_wait_ms": (0, 60_000), "tell_again_ms": (1, DAY_MS),
    "handovers_parallel_max": (1, 10_000), "lone_scan_bytes_max": (0, 1 << 50),
}  # fmt: skip


class DatanodeConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One datanode: it holds regions, takes their rows and answers scans."""

    # 32 hex digits, the same in every file of a cluster: `openssl rand -hex 16`, once.
    cluster_id: ClusterId
    # The name of this process in the cluster: a-z, 0-9 and "-". It never changes, whatever host it runs on.
    node_id: NodeId
    # The failure domain, as site/zone: "site-1/zone-a". Regions of a lost site go to the others.
    locality: SiteAndZone
    data_dir: Folder  # the folder of its identity and its lock; all data is in the object store
    listen: Address  # where it listens for gRPC, as host:port: rows come and go there
    # Where /health, /ready and /metrics are, as host:port. On loopback that is plain HTTP; elsewhere it is HTTPS,
    # for those who have a certificate of the cluster.
    http_listen: Address
    metasrv: tuple[Address, ...]  # the gRPC addresses of all metasrv replicas, as host:port
    object_store: ObjectStoreConfig
    advertise: Address = ""  # where others reach it, as host:port; left out: at `listen`
    log_level: LogLevel = "info"  # the least severe events that are logged
    # Where the log is: in the object store, or in Apache Kafka, as [kafka] says. The same in the whole cluster.
    log_store: Literal["objects", "kafka"] = "objects"
    lanes: int = 2  # how many log streams it appends to in parallel, 1 to 64; each region writes to one
    # How long a lane in the object store waits from one put to the next, 0 to 10000. What comes meanwhile goes with it,
    # since each put to a bucket is paid for. A write that finds the lane at rest goes at once. Left out: 100 for a
    # bucket, and 0 for a directory and the stores of three sites.
    lane_put_ms: int | None = None
    # The most regions it takes. Size it so that the other sites can take all regions of a lost one.
    capacity_regions: int = 10_000
    # What SIGTERM does: "drain" has all regions moved away first; "fast" flushes and releases them at once.
    stop: Literal["drain", "fast"] = "drain"
    # How long the drain may take, and then again the flush of what is left. Keep TimeoutStopSec= above twice this.
    stop_deadline_ms: int = 60_000
    writes_in_flight_max: int = 4_096  # write requests handled at once; what is more is told to come again
    scans_in_flight_max: int = 64  # scan requests handled at once; what is more is told to come again
    worker_threads: int = 4  # threads that encode, merge and read rows; the log has as many of its own
    kafka: KafkaConfig | None = None
    tls: TlsConfig | None = None
    access: Access = Access()
    engine: EngineConfig = EngineConfig()

    @property
    def put_ms(self) -> int:
        """How long a lane in the object store waits from one put to the next."""
        if self.lane_put_ms is not None:
            return self.lane_put_ms
        return BUCKET_PUT_MS if self.object_store.s3_bucket else 0

    @property
    def address(self) -> str:
        """Where clients reach this datanode."""
        return self.advertise or self.listen


def load(path: Path) -> DatanodeConfig:
    """Read and check a configuration file. Raises BadInput with one line that names the file and field."""
    values = read_config(path)
    config = typed_config(path, values, DatanodeConfig)
    config = replace(config, engine=_for_this_host(config.engine, values.get("engine", ())))
    try:
        check(config)
    except BadInput as error:
        raise BadInput(str(path), str(error)) from error
    return config


def _for_this_host(engine: EngineConfig, written: Container[str]) -> EngineConfig:
    """The budgets that the file leaves out are made to fit the memory that there is."""
    fitting = {"memory_budget_bytes": fitting_budget(engine.memory_budget_bytes, engine.flush_bytes)}
    if "scan_budget_bytes" not in written:
        fitting["scan_budget_bytes"] = fitting_read_budget(engine.scan_budget_bytes, SCAN_BUDGET_BYTES_MIN)
        fitting["lone_scan_bytes_max"] = fitting_budget(engine.scan_budget_bytes, LONE_SCAN_BYTES_MIN)
    return replace(engine, **{name: value for name, value in fitting.items() if name not in written})


def check(config: DatanodeConfig) -> None:
    """Raise BadInput for what the types alone do not exclude."""
    if not config.metasrv:
        raise BadInput("metasrv", "names no replica: give the gRPC addresses of all metasrv replicas")
    if len(set(config.metasrv)) < len(config.metasrv):
        raise BadInput("metasrv", "names a replica twice")
    if config.address.rpartition(":")[0] in ("0.0.0.0", "[::]"):  # noqa: S104  it would get regions that nobody reaches
        raise BadInput("advertise", f"nobody reaches this datanode at {config.address}: write its host and port here")
    for address in (config.listen, *config.metasrv):
        check_transport(address, config.tls, "tls")
    _check_kafka(config)
    _check_range("lanes", config.lanes, 1, LANES_MAX)
    _check_range("lane_put_ms", config.put_ms, 0, 10_000)
    _check_range("capacity_regions", config.capacity_regions, 1, 1_000_000)
    _check_range("stop_deadline_ms", config.stop_deadline_ms, 0, 86_400_000)
    _check_range("writes_in_flight_max", config.writes_in_flight_max, 1, 1_000_000)
    _check_range("scans_in_flight_max", config.scans_in_flight_max, 1, 10_000)
    _check_range("worker_threads", config.worker_threads, 1, 256)
    for name, (low, high) in ENGINE_RANGES.items():
        _check_range(f"engine.{name}", getattr(config.engine, name), low, high)
    _check_range("engine.flush_bytes", config.engine.flush_bytes, 1 << 10, config.engine.memory_budget_bytes)


def _check_kafka(config: DatanodeConfig) -> None:
    if (config.log_store == "kafka") is not (config.kafka is not None):
        raise BadInput("log_store", 'there is a section [kafka] with log_store = "kafka", and only with that')
    if config.kafka is None:
        return
    if not config.kafka.bootstrap_servers:
        raise BadInput("kafka.bootstrap_servers", "names no broker")
    _check_access(config.kafka)
    copies, enough = config.kafka.replication_factor, config.kafka.min_insync_replicas
    if enough > copies:
        raise BadInput(
            "kafka.min_insync_replicas", f"{enough} is more than the replication_factor, {copies}: no write would do"
        )
    if enough == 1 < copies:
        raise BadInput(
            "kafka.min_insync_replicas",
            "with 1 a write is acknowledged that a single broker has, and its loss would lose that: set 2 or more",
        )


def _check_access(kafka: KafkaConfig) -> None:
    """Raise BadInput where brokers could not know this datanode, or a password or rows would travel in plain text."""
    protocol = kafka.security_protocol
    files = kafka.ssl_certificate_location, kafka.ssl_key_location
    if "SSL" not in protocol:
        if kafka.ssl_ca_location or any(files):
            raise BadInput("kafka.security_protocol", f"set SSL or SASL_SSL: {protocol} uses no ssl_ files")
        for address in kafka.bootstrap_servers:
            if not is_loopback(address):
                raise BadInput("kafka.security_protocol", f"{address} is not a loopback address: set SSL or SASL_SSL")
    if any(files) is not all(files) or (protocol == "SSL" and not all(files)):
        raise BadInput(
            "kafka.ssl_certificate_location", "set it and ssl_key_location: with SSL brokers know a datanode by them"
        )
    told = kafka.sasl_mechanism, kafka.sasl_username, kafka.sasl_password
    if any(told) is not all(told) or all(told) is not protocol.startswith("SASL"):
        raise BadInput("kafka.sasl_mechanism", "set it, sasl_username and sasl_password with SASL_SSL, and only then")


def _check_range(field: str, value: float, low: float, high: float) -> None:
    if not low <= value <= high:
        raise BadInput(field, f"{value:g} is not from {low:g} to {high:g}")

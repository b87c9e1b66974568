"""The frontend's configuration file."""

from pathlib import Path

import msgspec
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from groundwork.core.table import NAME_BYTES_MAX, PARTITIONS_MAX
from groundwork.runtime.config import (
    Address,
    ClusterId,
    LogLevel,
    NodeId,
    ObjectStoreConfig,
    SiteAndZone,
    TlsConfig,
    read_config,
    typed_config,
)
from groundwork.runtime.host_memory import fitting_budget, fitting_read_budget, host_memory_bytes
from groundwork.runtime.rpc import is_loopback

HOST_BYTES_A_QUERY = 256 << 20
# With its engine and its answer, a query takes about four times `query_bytes_max`. Four of them must fit into a host.
QUERY_PART, QUERY_BYTES_MIN = 16, 64 << 20


class ServerTls(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """PEM files with which clients see whom they talk to. Renewed ones count from the next connection on."""

    certificate: str  # the file of the certificate, with the names by which clients reach this host, and its chain
    key: str  # the file of its private key


class TraceConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Where writes over HTTP that take long are told of, with what they did meanwhile."""

    url: str  # a collector of OpenTelemetry that takes OTLP in JSON: "http://localhost:4318/v1/traces"
    # What counts as long; 0 tells of every write. One whose client records a trace (`traceparent`) is told of always.
    slow_ms: int = 1_000


class FrontendConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One frontend: it takes SQL and line protocol over HTTP."""

    # 32 hex digits, the same in every file of a cluster: `openssl rand -hex 16`, once.
    cluster_id: ClusterId
    # The name of this process in the cluster: a-z, 0-9 and "-". It never changes, whatever host it runs on.
    node_id: NodeId
    # The failure domain, as site/zone: "site-1/zone-a".
    locality: SiteAndZone
    http_listen: Address  # where clients write and ask, as host:port: HTTP, or HTTPS with `client_tls`
    metasrv: list[Address]  # the gRPC addresses of all metasrv replicas, as host:port
    postgres_listen: Address = ""  # where clients of PostgreSQL ask, as host:port; nowhere when it is left out
    postgres_connections_max: int = 200  # clients of PostgreSQL at once; one more is refused
    # Of those who have not logged in yet; one more ends the connection of the slowest. Keep it well above
    # `postgres_connections_max`: pools open their connections at once, and a client is told that there are too many
    # only after its login. At most a quarter of the descriptors is taken.
    postgres_logins_max: int = 1_000
    postgres_login_ms_max: int = 10_000  # how long a client of PostgreSQL may take to log in
    # How long the rows of a cursor wait for a client of PostgreSQL to take more of them. Then they are dropped.
    postgres_cursor_rest_ms_max: int = 3_600_000
    flight_listen: Address = ""  # where clients of Arrow Flight SQL ask, as host:port; nowhere when it is left out
    flight_calls_max: int = 200  # calls of Flight SQL at once; one more is refused
    # The file of those who may come in, one NAME=VERIFIER a line (`metactl user`); a change counts within a second.
    users_file: str = ""
    wrong_passwords_max: int = 20  # from one address in a minute; then its new passwords are not looked at for a while
    client_tls: ServerTls | None = (
        None  # for HTTP, PostgreSQL and Flight; `tls` is for the connections within the cluster
    )
    # Listen on addresses beyond this machine without users or without TLS: whoever reaches them reads and writes all,
    # or reads the passwords on their way.
    serve_unprotected: bool = False
    log_level: LogLevel = "info"  # the least severe events that are logged
    tls: TlsConfig | None = None
    object_store: ObjectStoreConfig | None = None  # the cluster's, for the files of COPY; without it there is none
    traces: TraceConfig | None = None
    deadline_ms: int = 30_000  # how long a request is retried, through a failover too, where it does not say so itself
    deadline_ms_max: int = 600_000  # the longest deadline that a request may ask for (x-deadline-ms)
    auto_partitions: int = 1  # how many regions a table gets that is made by its first write: 1 to 4000
    time_column: str = "greptime_timestamp"  # the name of the time column of such a table
    request_bytes_max: int = 32 << 20  # the largest body, after decompression; a larger one is answered with 413
    # All write bodies that are handled at once; more is answered with 503. As rows they take several times as much.
    in_flight_bytes_max: int = 64 << 20
    # Queries that run at once, each in a process of its own. Up to 128 more wait their turn, and get 503 after 5 s.
    # Left out, it is at most one for each 256 MiB of the host or container, but no less than two.
    in_flight_queries_max: int = 16
    # What one query may hold in memory of what it reads from datanodes, and besides. Left out, it is at most a
    # sixteenth of the memory of the host or container, but no less than 64 MiB.
    query_bytes_max: int = 256 << 20
    # What one query may put into the folder for temporary files (TMPDIR) where that is more; 0: it is refused then.
    query_disk_bytes_max: int = 2 << 30
    # What all queries together may have read and still hold. Large HTTP answers that are still being sent have a
    # second budget of this size. Left out, it is at most a quarter of what the host or container has beyond 768 MiB,
    # but no less than `query_bytes_max`.
    queries_bytes_max: int = 1 << 30
    query_rows_max: int = 1_000_000  # the most rows of one JSON answer, of all its statements together


def load(path: Path) -> FrontendConfig:
    """Read a configuration file, for this host. Call `check_config` on the result. Raises BadInput."""
    values = read_config(path)
    config = typed_config(path, values, FrontendConfig)
    if "query_bytes_max" not in values:
        config = replace(config, query_bytes_max=fitting_budget(config.query_bytes_max, QUERY_BYTES_MIN, QUERY_PART))
    fitting = {
        "queries_bytes_max": fitting_read_budget(config.queries_bytes_max, config.query_bytes_max),
        "in_flight_queries_max": min(config.in_flight_queries_max, max(2, host_memory_bytes() // HOST_BYTES_A_QUERY)),
    }
    return replace(config, **{name: value for name, value in fitting.items() if name not in values})


def check_config(config: FrontendConfig) -> FrontendConfig:
    """Return the configuration, or raise BadInput that names the field."""
    protected = config.users_file and config.client_tls
    for field, address in (("http_listen", config.http_listen), ("postgres_listen", config.postgres_listen),
                           ("flight_listen", config.flight_listen)):  # fmt: skip
        if address and not (is_loopback(address) or protected or config.serve_unprotected):
            raise BadInput(
                field,
                f"{address} can be reached from other machines: configure users_file and [client_tls], "
                "or say serve_unprotected = true",
            )
    if not config.metasrv:
        raise BadInput("metasrv", "name at least one replica")
    if not 1 <= config.auto_partitions <= PARTITIONS_MAX:
        raise BadInput("auto_partitions", f"{config.auto_partitions} is not 1 to {PARTITIONS_MAX}")
    for name in (
        "deadline_ms", "deadline_ms_max", "request_bytes_max", "in_flight_bytes_max", "in_flight_queries_max",
        "query_bytes_max", "queries_bytes_max", "query_rows_max", "postgres_connections_max", "postgres_logins_max",
        "postgres_login_ms_max", "postgres_cursor_rest_ms_max", "flight_calls_max", "wrong_passwords_max",
    ):  # fmt: skip
        if getattr(config, name) < 1:
            raise BadInput(name, "must be at least 1")
    if not 1 <= len(config.time_column.encode()) <= NAME_BYTES_MAX:
        raise BadInput("time_column", f"must be 1 to {NAME_BYTES_MAX} bytes long")
    for name, most in (("request_bytes_max", (2 << 30) - 1), ("query_bytes_max", 1 << 50), ("deadline_ms", 10**10)):
        if getattr(config, name) > most:
            raise BadInput(name, f"must be at most {most}")
    if config.query_disk_bytes_max < 0:
        raise BadInput("query_disk_bytes_max", "must be at least 0")
    return config

"""metasrv.toml, typed. docs/routes.md and deploy/ hold examples."""

from pathlib import Path
from typing import Annotated, Literal

import msgspec

from groundwork.core.errors import BadInput
from groundwork.raft.config import check_peers
from groundwork.runtime.config import (
    Access,
    Address,
    ClusterId,
    EtcdConfig,
    Folder,
    Generation,
    LogLevel,
    NodeId,
    ObjectStoreConfig,
    SiteAndZone,
    TlsConfig,
    load_config,
)
from groundwork.runtime.rpc import check_transport, is_loopback
from metasrv.core.replicated.records import MOVES_MAX, REBALANCE_MOVES_MAX, Config


class Timing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How soon a loss is noticed. The same on all replicas."""

    # How long a datanode may serve after a heartbeat, 200 to 600000. A crashed datanode's regions take writes again
    # within one lease and a second (P3). Shorter is sooner, and mistakes a pause of the machine for a death more often.
    lease_ms: int = 3_000
    beat_ms: int = 500  # how often datanodes send heartbeats; at most a third of lease_ms
    election_ms_min: int = 400  # a replica that hears no leader for this long, or a little longer, stands for election
    election_ms_max: int = 800  # the most that "a little longer" can be: each wait is drawn between the two
    tick_ms: int = 50  # how often the leader looks for lost datanodes; at most a quarter of lease_ms


class PolicyConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the leader does about losses and moves. The same on all replicas."""

    # Absent values are those of `core.replicated.records.Config`.

    # Where more than this share of the datanodes is silent or unwell at once, the leader doubts itself before it acts.
    breaker_fraction: float | None = None
    # A datanode whose log appends, or reads of the object store, have hung for this long loses its regions.
    unwell_ms: int | None = None
    moves_max: int = MOVES_MAX  # regions on the move at once for drains; the next begin when at most half are left
    # Regions on the move at once to even out the load; 0 turns that off.
    rebalance_moves_max: int = REBALANCE_MOVES_MAX
    settle_ms: int | None = None  # how long a datanode must be well before regions are moved back to it
    trim_every_ms: int | None = None  # how often the leader works out which part of the log can be deleted


class VetoConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Who is asked before each change that an operator wants, and may refuse it. The same on all replicas."""

    url: str  # gets the change as a signed POST; 2xx lets it pass, and any other answer refuses it with its text
    secret_file: str  # the file with the secret that signs it, as for `metactl webhook`
    within_ms: Annotated[int, msgspec.Meta(ge=100, le=4_000)] = 2_000  # without an answer by then the change is refused


class MetasrvConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One replica of the metadata service."""

    # 32 hex digits, the same in every file of a cluster: `openssl rand -hex 16`, once.
    cluster_id: ClusterId
    # The name of this process in the cluster: a-z, 0-9 and "-". It never changes, whatever host it runs on.
    node_id: NodeId
    # The failure domain, as site/zone: "site-1/zone-a". One replica in each of three sites survives any one.
    locality: SiteAndZone
    data_dir: Folder  # the folder of the replicated state; no two processes can use it at once
    listen: Address  # where it listens for gRPC, as host:port: the API, and Raft
    # Where /health, /ready, /metrics and /v1 are, as host:port. On loopback that is plain HTTP; elsewhere it is
    # HTTPS, for those who have a certificate of the cluster.
    http_listen: Address
    # The gRPC address of every replica by its node_id, this one too: `metasrv-1 = "s1.example.net:4001"`. Addresses
    # may change. The names may not, unless the cluster begins again.
    peers: dict[NodeId, Address]
    object_store: ObjectStoreConfig
    # Where the state of the cluster is: "replicas", on the disks of all `peers`; or "store", in the object store, for a
    # metasrv that is the only one: that one may start on any machine, and ends the process that had the state before;
    # or "etcd", where [etcd] says.
    state: Literal["replicas", "store", "etcd"] = "replicas"
    generation: Generation = 1  # what `metasrv begin-again` says, once two of three replicas were lost for good
    advertise: Address = ""  # where others reach it, as host:port and as in `peers`; left out: at `listen`
    # Whoever would get a datanode's regions reads along in its log all the time, so that a failover finds them read.
    warm_standby: bool = False
    log_level: LogLevel = "info"  # the least severe events that are logged
    tls: TlsConfig | None = None
    access: Access = Access()
    timing: Timing = Timing()
    policy: PolicyConfig = PolicyConfig()
    etcd: EtcdConfig | None = None
    veto: VetoConfig | None = None


def load(path: Path) -> MetasrvConfig:
    """Read and check a configuration file. Raises BadInput that names the field and what is allowed."""
    config = load_config(path, MetasrvConfig)
    check_transport(config.listen, config.tls, "listen")
    check_peers(config.node_id, config.peers, config.listen, config.advertise, config.tls)
    if config.state == "store" and len(config.peers) > 1:
        raise BadInput("state", '"store" is for a metasrv that is the only one: take the others out of peers')
    _check_etcd(config)
    _check_store(config.object_store)
    _check_timing(config.timing)
    replicated(config)
    return config


def replicated(config: MetasrvConfig) -> Config:
    """The part that every leader must agree on, and that is therefore kept in the replicated state."""
    policy = {k: v for k, v in msgspec.structs.asdict(config.policy).items() if v is not None}
    timing = config.timing
    values = {"lease_ms": timing.lease_ms, "beat_ms": timing.beat_ms, "tick_ms": timing.tick_ms, **policy}
    try:
        return msgspec.convert(values, Config)
    except msgspec.ValidationError as error:
        raise BadInput("policy", str(error)) from error


def _check_etcd(config: MetasrvConfig) -> None:
    if (config.state == "etcd") is not (config.etcd is not None):
        raise BadInput("state", 'there is a section [etcd] with state = "etcd", and only with that')
    if config.etcd is None:
        return
    if not config.etcd.endpoints:
        raise BadInput("etcd.endpoints", "names no member of etcd")
    if bool(config.etcd.cert) is not bool(config.etcd.key) or (config.etcd.cert and not config.etcd.cacert):
        raise BadInput("etcd.cert", "set cacert, cert and key, or only cacert, or none of them")
    for address in config.etcd.endpoints:
        if not config.etcd.cacert and not is_loopback(address):
            raise BadInput("etcd.endpoints", f"{address} is not a loopback address: set cacert, for TLS")


def _check_store(store: ObjectStoreConfig) -> None:
    if [bool(store.sites), bool(store.directory), bool(store.s3_bucket)].count(True) != 1:
        raise BadInput("object_store", "set one of sites, directory and s3_bucket")


def _check_timing(timing: Timing) -> None:
    if not 200 <= timing.lease_ms <= 600_000:
        raise BadInput("timing.lease_ms", f"{timing.lease_ms} is not from 200 to 600000")
    if not 10 <= timing.beat_ms <= min(60_000, timing.lease_ms // 3):
        most = f"a third of lease_ms ({timing.lease_ms}), and to 60000"
        raise BadInput("timing.beat_ms", f"{timing.beat_ms} is not from 10 to {most}")
    if not 150 < timing.election_ms_min < timing.election_ms_max:
        raise BadInput("timing.election_ms_min", "it must be above 150 and below election_ms_max")
    if not 5 <= timing.tick_ms <= timing.lease_ms // 4:
        raise BadInput("timing.tick_ms", f"{timing.tick_ms} is not from 5 to a quarter of lease_ms")

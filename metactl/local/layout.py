"""What a local cluster is made of: which processes, where, with which configuration files. Writes the files."""

import json
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import msgspec

from groundwork.runtime.config import EtcdConfig, KafkaConfig, ObjectStoreConfig, TlsConfig
from metactl.context import called

Kind = Literal["store", "metasrv", "datanode", "frontend"]
PROGRAMS: Mapping[Kind, str] = {
    "store": "sitestore", "metasrv": "metasrv", "datanode": "datanode-agent", "frontend": "metasrv-frontend"
}  # fmt: skip
StoreKind = Literal["sites", "pair", "shared"]
REPLICA_SITES = (1, 2, 3)
DATANODE_SITES = (1, 1, 2, 2)
FRONTEND_SITES = (1, 2)
WRITTEN_ANEW = "# Each `metactl dev up` writes this file anew. Of changes by hand it keeps only `generation`.\n"
Toml = Mapping[str, "str | int | float | bool | Sequence[str] | Toml"]


@dataclass(frozen=True)
class LocalTiming:
    """The cluster's clocks, in milliseconds, and what else decides how long a failover takes."""

    lease_ms: int = 3000
    beat_ms: int = 500
    election_ms_min: int = 400
    election_ms_max: int = 800
    flush_bytes: int = 32 << 20
    replay_objective_ms: int = 500
    warm_standby: bool = False
    lane_put_ms: int | None = None  # as in datanode.toml


@dataclass(frozen=True)
class Member:
    """One process of the cluster. `listen` is for gRPC, that of a frontend for clients of PostgreSQL."""

    name: str
    kind: Kind
    site: int
    listen: str
    http: str
    settings: Toml

    @property
    def locality(self) -> str:
        """Its site and zone."""
        return f"site-{self.site}/zone-a"


@dataclass(frozen=True)
class Layout:
    """A whole cluster in one folder."""

    folder: Path
    cluster_id: str
    members: tuple[Member, ...]
    timing: LocalTiming

    def of(self, kind: Kind) -> list[Member]:
        """The members of one kind, in order of their sites."""
        return [m for m in self.members if m.kind == kind]

    def member(self, name: str) -> Member:
        """The member of that name."""
        return next(m for m in self.members if m.name == name)

    @property
    def metasrv_addresses(self) -> list[str]:
        """The gRPC addresses of all replicas."""
        return [m.listen for m in self.of("metasrv")]

    @property
    def said(self) -> str:
        """What it is made of, for people."""
        stores = f"{len(self.of('store'))} stores, " if self.of("store") else ""
        return f"{stores}{len(self.of('metasrv'))} metasrv, {len(self.of('datanode'))} datanodes, 2 frontends"

    def config_path(self, name: str) -> Path:
        """Where a member's configuration is."""
        return self.folder / f"{name}.toml"

    def log_path(self, name: str) -> Path:
        """Where a member's standard error goes."""
        return self.folder / f"{name}.log"

    def write(self) -> None:
        """Write every member's configuration file and make the folders they name."""
        (self.folder / "objects").mkdir(parents=True, exist_ok=True)
        for member in self.members:
            (self.folder / member.name).mkdir(exist_ok=True)
            self.config_path(member.name).write_text(WRITTEN_ANEW + to_toml(member.settings))


def ports_needed(datanode_sites: Sequence[int] = DATANODE_SITES, stores: StoreKind = "shared") -> int:
    """How many ports plan_layout wants: two for each process."""
    replicas = len(REPLICA_SITES) * (1 if stores == "shared" else 2)
    return 2 * (replicas + len(datanode_sites) + len(FRONTEND_SITES))


def plan_layout(folder: Path, ports: Sequence[int], timing: LocalTiming, cluster_id: str = "",
                datanode_sites: Sequence[int] = DATANODE_SITES, tls: Callable[[str], TlsConfig] | None = None,
                objects: ObjectStoreConfig | None = None, stores: StoreKind = "shared",
                kafka: KafkaConfig | None = None, etcd: EtcdConfig | None = None,
                generation: int = 1, store_generation: int = 1) -> Layout:  # fmt: skip
    """Three metasrv in sites 1 to 3, datanodes of two lanes each where told, a frontend in sites 1 and 2.

    `tls` gives the PEM files of each member, by its name; without it all of them speak plain text on loopback.
    `stores` says where their objects are: in a store of each site, of which the third is a witness in a pair, or all in
    one place. That is `objects`, or without it a folder of the cluster's. The log is there, too, or in `kafka`.
    The state of metasrv is on the disks of its replicas, or in `etcd`.
    """
    folder = folder.resolve()
    cluster_id = cluster_id or secrets.token_hex(16)
    free = iter(f"127.0.0.1:{port}" for port in ports)
    members: list[Member] = []
    if stores != "shared":
        members += plan_stores(folder, free, cluster_id, tls, "store-3" if stores == "pair" else "", store_generation)
    homes = tuple(member.listen for member in members)
    replicas = {f"metasrv-{site}": (site, next(free), next(free)) for site in REPLICA_SITES}
    addresses = [listen for _, listen, _ in replicas.values()]

    def add(name: str, kind: Kind, site: int, listen: str, http: str, more: Toml) -> None:
        base: Toml = {"cluster_id": cluster_id, "log_level": "info", "node_id": name, "http_listen": http}
        kept = objects or ObjectStoreConfig(directory=str(folder / "objects"))
        if homes:  # that of its own site first
            kept = ObjectStoreConfig(sites=homes[site - 1 :] + homes[: site - 1])
        more = {**more, "object_store": section_of(kept)}
        if kind == "frontend":
            more = {**more, "postgres_listen": listen}
        else:
            more = {**more, "listen": listen, "data_dir": str(folder / name)}
        if tls is not None:
            more = {**more, "tls": msgspec.structs.asdict(tls(name))}
        members.append(Member(name, kind, site, listen, http, {**base, "locality": f"site-{site}/zone-a", **more}))

    for name, (site, listen, http) in replicas.items():
        peers: Toml = {peer: address for peer, (_, address, _) in replicas.items()}
        clocks: Toml = {
            "lease_ms": timing.lease_ms, "beat_ms": timing.beat_ms,
            "election_ms_min": timing.election_ms_min, "election_ms_max": timing.election_ms_max,
        }  # fmt: skip
        state: Toml = {} if etcd is None else {"state": "etcd", "etcd": msgspec.structs.asdict(etcd)}
        if generation > 1:
            state = {**state, "generation": generation}
        standby: Toml = {"warm_standby": True} if timing.warm_standby else {}  # a release before 0.2 does not know it
        add(name, "metasrv", site, listen, http, {**state, **standby, "peers": peers, "timing": clocks})
    for number, site in enumerate(datanode_sites, start=1):
        engine: Toml = {"flush_bytes": timing.flush_bytes, "replay_objective_ms": timing.replay_objective_ms}
        more: Toml = {"metasrv": addresses, "lanes": 2, "engine": engine}
        if timing.lane_put_ms is not None:
            more = {**more, "lane_put_ms": timing.lane_put_ms}
        if kafka is not None:
            more = {**more, "log_store": "kafka", "kafka": msgspec.structs.asdict(kafka)}
        add(f"dn-{number}", "datanode", site, next(free), next(free), more)
    for number, site in enumerate(FRONTEND_SITES, start=1):
        add(f"fe-{number}", "frontend", site, next(free), next(free), {"metasrv": addresses})
    return Layout(folder, cluster_id, tuple(members), timing)


def plan_stores(
    folder: Path, free: Iterator[str], cluster_id: str, tls: Callable[[str], TlsConfig] | None, witness: str,
    generation: int = 1,
) -> list[Member]:  # fmt: skip
    """A store in each of the three sites; two addresses for each."""
    stores = {f"store-{site}": (site, next(free), next(free)) for site in REPLICA_SITES}
    peers: Toml = {name: listen for name, (_, listen, _) in stores.items()}
    members = []
    for name, (site, listen, http) in stores.items():
        own: Toml = {
            "cluster_id": cluster_id, "log_level": "info", "node_id": name, "listen": listen, "http_listen": http,
            "data_dir": str(folder / name), "peers": peers,
        }  # fmt: skip
        if witness:
            own = {**own, "witness": witness}
        if generation > 1:
            own = {**own, "generation": generation}
        if tls is not None:
            own = {**own, "tls": msgspec.structs.asdict(tls(name))}
        members.append(Member(name, "store", site, listen, http, own))
    return members


def how_to_talk(frontend: str, postgres: str, metasrv: str) -> list[str]:
    """What to type first, line by line: for those addresses of a frontend, and that of the pages of metasrv."""
    me = called()
    host, _, port = postgres.partition(":")
    return [
        "",
        f"write:  curl -i -XPOST 'http://{frontend}/v1/influxdb/write?db=public' "
        "--data-binary 'weather,city=Oslo temperature=3.5'",
        f"read:   curl -XPOST 'http://{frontend}/v1/sql' --data-urlencode 'sql=SELECT * FROM weather'",  # noqa: S608 - a hint
        f"        psql -h {host} -p {port} -d public, or any other client of PostgreSQL",
        f"look:   http://{metasrv}/ in a browser",
        f"        {me} status; {me} routes weather; {me} events --follow",
    ]


def section_of(objects: ObjectStoreConfig) -> Toml:
    """What a file has in [object_store]."""
    found: Toml = msgspec.to_builtins(objects)
    return {name: value for name, value in found.items() if value}


def to_toml(settings: Toml) -> str:
    """A TOML document: plain values first, then one section a mapping. Strings are TOML's basic strings."""
    plain = [f"{key} = {json.dumps(value)}" for key, value in settings.items() if not isinstance(value, Mapping)]
    sections = [
        "\n".join(["", f"[{key}]", *(f"{json.dumps(name)} = {_inline(item)}" for name, item in value.items())])
        for key, value in settings.items()
        if isinstance(value, Mapping)
    ]
    return "\n".join([*plain, *sections, ""])


def _inline(value: object) -> str:
    if isinstance(value, Mapping):
        return f"{{{', '.join(f'{json.dumps(name)} = {_inline(item)}' for name, item in value.items())}}}"
    return json.dumps(value)

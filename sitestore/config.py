"""sitestore.toml, typed."""

from pathlib import Path

import msgspec

from groundwork.core.errors import BadInput
from groundwork.raft.config import check_peers
from groundwork.runtime.config import (
    Access,
    Address,
    ClusterId,
    Folder,
    Generation,
    LogLevel,
    NodeId,
    TlsConfig,
    load_config,
)
from groundwork.runtime.folder import VERSION, WRITE_ANEW, FolderOwner, LockedFolder
from groundwork.runtime.rpc import check_transport

SITES = 3


class SitestoreConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The object store of one site: three of them keep everything twice or more, and one site may be lost."""

    # 32 hex digits, the same in every file of a cluster: `openssl rand -hex 16`, once.
    cluster_id: ClusterId
    # The name of this process in the cluster: a-z, 0-9 and "-". It never changes, whatever host it runs on.
    node_id: NodeId
    data_dir: Folder  # the folder of everything that this site holds: on a disk that no other site uses
    listen: Address  # where it listens for gRPC, as host:port: datanodes, metasrv, and the other sites
    # Where /health, /ready and /metrics are, as host:port. On loopback that is plain HTTP; elsewhere it is HTTPS,
    # for those who have a certificate of the cluster.
    http_listen: Address
    # The gRPC address of the store of every site by its node_id, this one too: `store-1 = "s1.example.net:4003"`.
    peers: dict[NodeId, Address]
    # The node_id of the store in a site that has little room: it keeps all names, and bodies only while one of the two
    # other sites lacks them. Left out: each site keeps everything. The same in all three files.
    witness: NodeId | None = None
    generation: Generation = 1  # what `sitestore begin-again` says, once two of three sites were lost for good
    advertise: Address = ""  # where others reach it, as host:port and as in `peers`; left out: at `listen`
    # While fewer than two sites have so much room left, new objects are refused: deleting needs some, too.
    # A site that has less takes no more large files: they go to the two others.
    reserve_bytes: int = 1 << 30
    log_level: LogLevel = "info"  # the least severe events that are logged
    tls: TlsConfig | None = None
    access: Access = Access()


def data_folder(config: SitestoreConfig) -> LockedFolder:
    """Its data folder, which one process at a time can open."""
    mine = FolderOwner("metasrv-sitestore", VERSION, config.cluster_id, config.node_id)
    return LockedFolder(Path(config.data_dir), "identity.json", mine, WRITE_ANEW)


def load(path: Path) -> SitestoreConfig:
    """Read and check a configuration file. Raises BadInput that names the field and what is allowed."""
    config = load_config(path, SitestoreConfig)
    check_transport(config.listen, config.tls, "listen")
    check_peers(config.node_id, config.peers, config.listen, config.advertise, config.tls)
    if len(config.peers) != SITES:
        raise BadInput("peers", f"it names {len(config.peers)} sites: a store has {SITES}, so that it can lose any one")
    if config.reserve_bytes < 0:
        raise BadInput("reserve_bytes", "must be at least 0")
    if config.witness is not None and config.witness not in config.peers:
        raise BadInput("witness", f"{config.witness!r} is none of `peers`")
    return config

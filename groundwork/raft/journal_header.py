"""The beginning of a journal: its format, and whose it is.

header = magic, version u16, length u16, crc u32, owner (msgpack: cluster id, node id)
"""

import struct
from pathlib import Path

import msgspec
from zlib_ng.zlib_ng import crc32

from groundwork.core.errors import OR_DAMAGED, Damaged, ForeignCluster, NewerFormat
from groundwork.raft.foreign import advice

MAGIC = b"msrvlog\n"
VERSION = 1
_HEAD = struct.Struct("<8sHHI")
WHAT_TO_DO = (
    "This replica does not start, because its votes and promises cannot be trusted any more. The other replicas hold "
    "the same data: start it once with --rejoin to set the damaged files aside and copy everything from them"
)
IF_NEWER = f"run the newer release. {OR_DAMAGED}: move the data_dir aside, and start with --rejoin"


def encode(cluster_id: str, node_id: str) -> bytes:
    """The header of that replica's journal."""
    owner = msgspec.msgpack.encode([cluster_id, node_id])
    return _HEAD.pack(MAGIC, VERSION, len(owner), crc32(owner)) + owner


def of(data: bytes) -> bytes:
    """The header with which these bytes begin, whosever it is. It is not checked."""
    return data[: _HEAD.size + _HEAD.unpack_from(data)[2]] if len(data) >= _HEAD.size else b""


def check(data: bytes, path: Path, cluster_id: str, node_id: str) -> int:
    """Where the first frame begins. Raises Damaged, NewerFormat, or ForeignCluster if it is not that replica's."""
    if len(data) < _HEAD.size or not data.startswith(MAGIC):
        raise Damaged(f"{path} is not a journal. {WHAT_TO_DO}")
    _, version, length, crc = _HEAD.unpack_from(data)
    owner = data[_HEAD.size : _HEAD.size + length]
    if version > VERSION:
        raise NewerFormat(f"{path} has format {version}, and this release knows {VERSION}: {IF_NEWER}")
    if not owner or crc32(owner) != crc:
        raise Damaged(f"{path}: the header fails its checksum. {WHAT_TO_DO}")
    its_cluster, its_node = msgspec.msgpack.decode(owner, type=tuple[str, str])
    if (its_cluster, its_node) != (cluster_id, node_id):
        raise ForeignCluster(
            f"{path} belongs to replica {its_node} of cluster {its_cluster}, not to {node_id} of {cluster_id}."
            f" Nothing was changed. {advice(its_cluster, cluster_id)}"
        )
    return _HEAD.size + int(length)

"""Whether a program has the very object store that metasrv has. A copy has the same markers, but no new object."""

import asyncio
import secrets

import structlog

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.errors import BadInput, PermissionDenied, StoreUnavailable, Unknown
from groundwork.core.ports import ObjectStore
from groundwork.protos.metasrv.v1 import nodes_pb2, nodes_pb2_grpc

log = structlog.get_logger()
PROBES = "probes/"
ASK_MS, WHOLE_S = 2_000.0, 10.0


async def check_same_store(store: ObjectStore, calls: ReplicaCalls) -> None:
    """Raises BadInput where metasrv is certain that it is another one. Where nobody can say, nothing is held up."""
    name = f"same-{secrets.token_hex(8)}"
    request = nodes_pb2.FindProbeRequest(sender=calls.sender, name=name)
    is_missing = False
    try:
        async with asyncio.timeout(WHOLE_S):
            await store.create(PROBES + name, b"")
            try:
                reply = await calls.call(lambda c: nodes_pb2_grpc.NodesStub(c).FindProbe, request, ASK_MS)
                is_missing = reply.is_missing
            finally:
                await store.delete([PROBES + name])
    except (StoreUnavailable, Unknown, PermissionDenied, TimeoutError) as error:
        why = str(error) or "the store does not answer"
        log.warning("object_store_not_compared", why=why, means="a copy of the store would not be noticed")
    if is_missing:
        raise BadInput(
            "object_store",
            "metasrv does not find what was just written there, so one of the two names a copy of the store: name the "
            "same one in all files of the cluster",
        )

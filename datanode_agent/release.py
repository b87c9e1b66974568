"""A witnessed death: somebody saw the datanode die, and its lease goes back at once.

Each datanode has a witness beside it, a second process that waits for its end. Where that is killed with it, the
service manager runs `datanode-agent release`. Regions take no writes meanwhile: both load what one call needs, and
nothing of the datanode that they speak for.
"""

import asyncio
import os
import signal
from pathlib import Path

from datanode_agent.agent.folder import DataFolder
from datanode_agent.config import DatanodeConfig
from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.errors import MetasrvError, Refused
from groundwork.protos.metasrv.v1 import nodes_pb2, nodes_pb2_grpc, types_pb2
from groundwork.runtime.handles import open_handle, wait_for_end

RELEASE_MS = 5_000.0
NONE_IN_FORCE = "it was released already, or it last ran before this host started or this folder was copied"
FOR_THE_DATANODE = (signal.SIGTERM, signal.SIGINT)  # which may take its time; the whole process group gets them


def begin_witness(config: DatanodeConfig, folder: DataFolder) -> None:
    """Fork a process that releases what `folder` says is registered, once this one is dead.

    Before this process has other threads, and while it has little in memory: the witness keeps what there is now.
    """
    this_process = open_handle(os.getpid())
    signal.pthread_sigmask(signal.SIG_BLOCK, FOR_THE_DATANODE)  # until the witness ignores them
    if os.fork():  # noqa: TID251 - neither gRPC nor a loop runs yet
        signal.pthread_sigmask(signal.SIG_UNBLOCK, FOR_THE_DATANODE)
        os.close(this_process)
        return
    for number in FOR_THE_DATANODE:
        signal.signal(number, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, FOR_THE_DATANODE)
    wait_for_end(this_process)
    incarnation = folder.in_force
    if incarnation:
        try:
            asyncio.run(_tell(config, incarnation, "a process beside it, which saw it die"))
            print(f"{config.node_id} died, and its witness released incarnation {incarnation}", flush=True)
        except Refused:
            pass  # a successor has registered, or it was failed over: there is nothing to release
        except MetasrvError as error:
            print(f"{config.node_id} died, and its witness could not release its lease: {error}", flush=True)
    os._exit(0)  # an orderly end of the interpreter would take a processor from the failover that now begins


async def release(config: DatanodeConfig) -> str:
    """Release the incarnation that the data folder names, once no process holds the folder; one line that says so.

    Raises BadInput, and Unknown when no replica took it.
    """
    folder = DataFolder(Path(config.data_dir), config.cluster_id, config.node_id)
    folder.open(holds_data=False)
    try:
        token = folder.incarnation()
        if token is None:
            return f"{config.node_id} has nothing to release: {NONE_IN_FORCE}"
        try:
            await _tell(config, token, "its service manager, which saw all its processes end")
        except Refused as error:
            folder.released()
            return f"{config.node_id} has nothing to release: {error}"
        folder.released()
        return f"released incarnation {token} of {config.node_id}"
    finally:
        folder.close()


async def _tell(config: DatanodeConfig, incarnation: int, witness: str) -> None:
    """Metasrv ends this incarnation, and no other one of the node."""
    request = nodes_pb2.ReleaseRequest(
        sender=types_pb2.Sender(cluster_id=config.cluster_id, node_id=config.node_id, incarnation=incarnation),
        witness=witness,
    )
    calls = ReplicaCalls(config.metasrv, config.cluster_id, config.tls)
    try:
        await calls.call(lambda channel: nodes_pb2_grpc.NodesStub(channel).Release, request, RELEASE_MS)
    finally:
        await calls.close()

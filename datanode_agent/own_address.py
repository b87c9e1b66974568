"""A machine was cloned, so a second datanode has the name, the folder and the address of the first.

To metasrv it looks like a restart, so the two would replace each other for ever. But frontends reach only one of them.
So a datanode asks at its own address before it listens: whoever answers there under its name is another process.
"""

import grpc.aio

from datanode_agent.agent.folder import DataFolder
from datanode_agent.config import DatanodeConfig
from groundwork.core.errors import BadInput
from groundwork.protos.datanode.v1 import datanode_pb2, datanode_pb2_grpc
from groundwork.runtime.rpc import aio_channel

ANSWER_S = 1.0  # an address that is silent puts off the start for so long


async def check_no_clone(config: DatanodeConfig, folder: DataFolder, takeover: bool) -> None:
    """Raises BadInput where this datanode runs already at the address that it would tell metasrv."""
    if takeover or config.address == config.listen or not await _answers(config):
        return
    folder.released()  # the copied registration is that of the other one: `datanode-agent release` must not end it
    folder.forget()
    raise BadInput(
        "node_id",
        f"another process answers as {config.node_id} at {config.address}, where frontends look for it. Two with one "
        "name would replace each other for ever, so this one ends: give it an empty data_dir, and a node_id and an "
        "`advertise` of its own",
    )


async def _answers(config: DatanodeConfig) -> bool:
    """Under TLS a datanode refuses another one. Its certificate has shown by then that it has this name."""
    target = datanode_pb2.Target(cluster_id=config.cluster_id, node_id=config.node_id)
    channel = aio_channel(config.address, config.tls, server_name=config.node_id)
    try:
        await datanode_pb2_grpc.DatanodeStub(channel).Regions(
            datanode_pb2.RegionsRequest(target=target), timeout=ANSWER_S
        )
    except grpc.aio.AioRpcError as error:
        return config.tls is not None and error.code() is grpc.StatusCode.PERMISSION_DENIED
    finally:
        await channel.close()
    return True
